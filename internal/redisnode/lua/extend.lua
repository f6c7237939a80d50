-- Renews a lock if the owner still has it.
--
-- Needs before it:
--   redisconn/replica.lua  onReplica
--   redisnode/copies.lua   restored
--   redisnode/renewal.lua  Renewal
--
-- KEYS  lock, [hash, due], [leases]
-- ARGV  me, ttl, [asksPolicy, terms]
--
-- hash, due   the keys of copies.lua
-- leases      the key of takeover.lua
-- me          the owner, or "#" and the number of an exclusive lock
-- ttl         in milliseconds
-- asksPolicy  1 if the client wants the reply 2
-- terms       the arguments of Terms in quarantine.lua
--
-- reply  1  renewed
--        2  renewed, but the lock needs a copy; see renewal.lua
--        0  the owner does not have the lock: the key does not exist, belongs to
--           another owner, or contains a string that is not a lock
--
-- The script never shortens the key's expiry, and creates the key only from a copy. A renewal always writes, so
-- that a later WAIT makes replicas confirm it.
local lock, me, ttl = KEYS[1], ARGV[1], tonumber(ARGV[2])
local renewal = Renewal(1, 2)
local copies = restored(lock, renewal.hash, renewal.due)
local owner, number = string.match(redis.call('GET', lock) or '', '^dl1 (%S+) (%d*)')
if owner ~= me and not (owner and me == '#' .. number and not string.find(owner, '~', 1, true)) then
  return onReplica(lock) or 0
end
local left = redis.call('PTTL', lock)
redis.call('PEXPIRE', lock, math.max(ttl, left)) -- a full server allows this first write
if copies then
  copies.save(lock, math.max(ttl, left))
end
return renewal.finish(owner, ttl >= left and ttl, copies)
