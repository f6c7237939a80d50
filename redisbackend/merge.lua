-- The last part of acquire.lua and release.lua. It makes one call, or several that merge.go has merged.
--
-- KEYS   those of each call in turn; see queue.lua
-- ARGV   those of each call in turn; if there are several, their number comes last
-- reply  that of a single call; for several, "merged" and the reply of each
--
-- The reply "alone" makes the client repeat a call by itself. That has two reasons:
--
-- * The call has failed. Its error must not hide the other replies, and go-redis reacts to errors
--   such as READONLY only if they are the whole reply.
-- * A proxy may have chosen this server by the first key only. So a merged call returns nil unless
--   it finds a key of its bucket here.
if #KEYS <= 7 then
  return call(false, KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5], KEYS[6], KEYS[7], unpack(ARGV))
end
local KEYS, ARGV, calls = KEYS, ARGV, tonumber(ARGV[#ARGV])
local keys, args = #KEYS / calls, (#ARGV - 1) / calls
local replies = {'merged'}
for i = 0, calls - 1 do
  local k, a = i * keys, i * args
  local ok, reply = pcall(call, true, KEYS[k + 1], KEYS[k + 2], KEYS[k + 3], KEYS[k + 4], KEYS[k + 5],
    keys == 7 and KEYS[k + 6], keys == 7 and KEYS[k + 7], unpack(ARGV, a + 1, a + args))
  replies[i + 2] = ok and reply or 'alone'
end
return replies
