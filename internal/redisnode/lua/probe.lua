-- Tries the commands that the scripts need, and writes the version key if there is none.
--
-- Needs nothing before it.
--
-- KEYS[1]  version key
-- KEYS[2]  a key that exists only during this script, and a channel without subscribers
-- ARGV[1]  the client's wire version; if empty, the script does not write it
-- ARGV[2]  PUBLISH, or SPUBLISH in a Cluster that has it
-- ARGV[3…] more commands, without their key
-- reply    the content of the version key, or ''; or, if commands failed, a list of
--          "command: error"
--
-- The script does not leave KEYS[2] behind. SET does nothing because of its option XX, and
-- the further commands, which may create the key, run only if DEL works. DEL comes first,
-- so that a full server passes: it checks its memory limit only before the first write of a
-- script, and allows removals. Its locks can still be inspected and removed.
local failed, unpack = {}, table.unpack or unpack
local function try(...)
  local reply = redis.pcall(...)
  if type(reply) == 'table' and reply.err then
    table.insert(failed, (...) .. ': ' .. reply.err)
  end
end
try('DEL', KEYS[2])
try('SET', KEYS[2], '', 'XX', 'PX', 1)
try('GET', KEYS[2])
try('PTTL', KEYS[2])
try('PEXPIRE', KEYS[2], 1)
try('TIME')
try(ARGV[2], KEYS[2], '')
if #failed == 0 then
  for i = 3, #ARGV do
    local words = {}
    for word in string.gmatch(ARGV[i], '%S+') do
      table.insert(words, word)
    end
    try(words[1], KEYS[2], unpack(words, 2))
    redis.call('DEL', KEYS[2])
  end
end
if #failed > 0 then
  return failed
elseif ARGV[1] ~= '' then
  redis.call('SET', KEYS[1], ARGV[1], 'NX')
end
return redis.call('GET', KEYS[1]) or ''
