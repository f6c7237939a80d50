-- Gives a lock back to this node, after a majority of the nodes has renewed it. Does nothing
-- if another owner has the lock here. Replies 1 if the owner has the lock now, otherwise 0.
--
-- Needs before it:
--   redisnode/time.lua         ms
--   redisnode/copies.lua       restored
--   redlockbackend/format.lua  decimal, lockValue, readCounter
--
-- KEYS  lockKey, clockKey, tombstoneKey, [hash, due]
-- ARGV  owner, try, number, ttl, metadata, left
--
-- A refill that arrives late cannot bring a released lock back, since the release has left a
-- tombstone. The script raises the bucket's clock to the lock's number, so that a node that
-- has lost its data refuses older numbers.
local lockKey, clockKey, tombstoneKey, hash, due = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
local owner, try, number, ttl, metadata = ARGV[1], ARGV[2], ARGV[3], ARGV[4], ARGV[5]
local left = ARGV[6] -- of the TTL, in milliseconds

if tonumber(redis.call('GET', tombstoneKey) or -1) >= tonumber(try) then
  return 0
end
local copies, since = restored(lockKey, hash, due), decimal(ms())
if not redis.call('SET', lockKey, lockValue(owner, try, number, since, ttl, metadata), 'NX', 'PX', left) then
  return string.match(redis.call('GET', lockKey), '^dl1 (%S+) ') == owner .. '.' .. try and 1 or 0
end
if copies then
  copies.save(lockKey, left)
end
local counter = readCounter(clockKey)
if counter and counter < tonumber(number) then
  redis.call('SET', clockKey, number)
end
return 1
