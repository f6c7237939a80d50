-- The second round on one node. It votes on a number that the client has computed from the counters of a
-- majority, and leaves the expiry of the lock as it is.
--
-- Needs before it:
--   redisnode/copies.lua       restored
--   redlockbackend/format.lua  decimal, lockValue, readCounter
--
-- KEYS  lockKey, clockKey, [hash, due]
-- ARGV  owner, try, number
--
-- hash and due are given only if locks need copies. The script does not compare the number with the node's clock:
--
--   - The number may be ahead of the clock, since it is the counter of some node + 1. If it were refused, one
--     node whose counter is ahead would block the bucket.
--   - The number may be behind the clock - 2 s, since the clock has moved on after the first round. That round
--     has checked the limit: the number is larger than the counter that this node reported then. If the node
--     has lost its data since, it has also lost the lock, and refuses.
--
-- reply  accepted, counter  the number is the new counter
--        behind, counter    the number is not larger than the counter
--        lost, counter      this try does not have the lock, or no longer has it
--        conflict, key      the key contains data of another program
local lockKey, clockKey, hash, due = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local owner, try, number = ARGV[1], ARGV[2], ARGV[3]

local counter = readCounter(clockKey)
if not counter then
  return {'conflict', clockKey}
end
local copies = restored(lockKey, hash, due)
local holder, accepted, since, ttl, metadata =
  string.match(redis.call('GET', lockKey) or '', '^dl1 (%S+) (%d+) (%d+) (%d+) (.*)$')
if holder ~= owner .. '.' .. try then
  return {'lost', decimal(counter)}
elseif accepted == number then
  return {'accepted', number}
elseif tonumber(number) <= counter then
  return {'behind', decimal(counter)}
end
redis.call('SET', clockKey, number)
redis.call('SET', lockKey, lockValue(owner, try, number, since, ttl, metadata), 'KEEPTTL')
if copies then
  copies.save(lockKey, redis.call('PTTL', lockKey))
end
return {'accepted', number}
