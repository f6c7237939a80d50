-- Marks the name of a lock as done, if the owner still has the lock.
--
-- Needs before it:
--   redisconn/replica.lua  onReplica
--   redisnode/copies.lua   restored
--
-- KEYS  lock, done, [hash, due]
-- ARGV  owner, keep
--
-- hash, due  the keys of copies.lua
-- keep       how long to keep the mark, in milliseconds
-- reply      1  marked
--            0  the owner does not have the lock: the key does not exist, belongs to
--               another owner, or contains a string that is not a lock
--
-- The mark has the content of the lock key, so people can see who has done the work.
local lock, done, hash, due, owner, keep = KEYS[1], KEYS[2], KEYS[3], KEYS[4], ARGV[1], ARGV[2]
local copies = restored(lock, hash, due)
local value = redis.call('GET', lock) or ''
if string.match(value, '^dl1 (%S+) ') ~= owner then
  return onReplica(lock) or 0
end
redis.call('PEXPIRE', done, keep) -- a full server allows this first write, and then the next
redis.call('SET', done, value, 'PX', keep)
if copies then
  copies.save(done, keep)
end
return 1
