-- Renews a lock if the owner still has it.
--
-- KEYS[1]  lock key
-- KEYS[2]  optional: the leases of takeover.lua
-- ARGV[1]  owner
-- ARGV[2]  TTL in milliseconds
-- ARGV[3]  with KEYS[2]: length of a quarantine in milliseconds
-- reply    1  renewed
--          0  the owner does not have the lock: the key does not exist, belongs to
--             another owner, or contains a string that is not a lock
--
-- The script never creates the key or shortens its expiry. A renewal always writes, so
-- that a later WAIT makes replicas confirm it. The script uses only keys that exist, so it
-- works while their slot moves to another shard of a Cluster, unless only one of two has moved.
local owner = string.match(redis.call('GET', KEYS[1]) or '', '^dl1 (%S+) ')
if owner ~= ARGV[1] then
  return onReplica(KEYS[1]) or 0
end
local ttl, left = tonumber(ARGV[2]), redis.call('PTTL', KEYS[1])
local time = KEYS[2] and redis.call('TIME')
local renewed = redis.call('PEXPIRE', KEYS[1], math.max(ttl, left)) -- a full server allows this first write
if time then
  recordLease(KEYS[2], ARGV[3], owner, time[1] * 1000 + math.floor(time[2] / 1000) + ttl)
end
return renewed
