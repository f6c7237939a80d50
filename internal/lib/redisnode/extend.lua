-- Renews a lock if the owner still has it.
--
-- KEYS[1]  lock key
-- ARGV[1]  owner
-- ARGV[2]  TTL in milliseconds
-- reply    1  renewed
--          0  the owner does not have the lock: the key does not exist, belongs to
--             another owner, or contains a string that is not a lock
--
-- The script never creates the key or shortens its expiry. A renewal always writes, so
-- that a later WAIT makes replicas confirm it. The script uses only one key, so it works
-- while the key's slot moves to another shard of a Cluster.
local owner = string.match(redis.call('GET', KEYS[1]) or '', '^dl1 (%S+) ')
if owner ~= ARGV[1] then
  return onReplica(KEYS[1]) or 0
end
local ttl, left = tonumber(ARGV[2]), redis.call('PTTL', KEYS[1])
return redis.call('PEXPIRE', KEYS[1], math.max(ttl, left))
