-- The last part of a script from Mergeable. It makes one call, or several that merge.go has merged. call is the
-- function that Mergeable was given.
--
-- Needs before it:
--   redisconn/merge.go  call
--
-- KEYS   those of each call in turn
-- ARGV   those of a single call; for several, "merged calls", their number, and those of each in turn
-- reply  that of a single call; for several, "merged" and the reply of each
--
-- The reply "alone" makes the client repeat a call by itself. That has two reasons:
--
-- * The call has failed. Its error must not hide the other replies, and go-redis reacts to errors
--   such as READONLY only if they are the whole reply.
-- * The call has returned nil, since it may have come to the wrong server.
local KEYS, ARGV = KEYS, ARGV
if ARGV[1] ~= 'merged calls' then
  return call(KEYS, ARGV, false)
end
local calls = tonumber(ARGV[2])
local keysPerCall, argsPerCall = #KEYS / calls, (#ARGV - 2) / calls
local keys, args, replies = {}, {}, {'merged'}
for i = 0, calls - 1 do
  for k = 1, keysPerCall do
    keys[k] = KEYS[i * keysPerCall + k]
  end
  for a = 1, argsPerCall do
    args[a] = ARGV[2 + i * argsPerCall + a]
  end
  local ok, reply = pcall(call, keys, args, true)
  replies[i + 2] = ok and not (type(reply) == 'table' and reply.err) and reply or 'alone'
end
return replies
