-- Removes the mark of an owner. So a request that arrives late leaves a newer mark alone.
--
-- Needs before it:
--   redisconn/replica.lua  onReplica
--   redisnode/copies.lua   restored
--
-- KEYS  key, [hash, due]
-- ARGV  owner
--
-- key        the done key
-- hash, due  the keys of copies.lua
-- reply      1  removed
--            0  the key does not exist, or is not the owner's mark
local key, hash, due, owner = KEYS[1], KEYS[2], KEYS[3], ARGV[1]
local copies = restored(key, hash, due)
if string.match(redis.call('GET', key) or '', '^dl1 (%S+) ') ~= owner then
  return onReplica(key) or 0
end
if copies then
  copies.remove(key)
end
return redis.call('DEL', key)
