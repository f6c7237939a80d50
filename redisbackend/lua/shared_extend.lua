-- Renews a shared lock if the owner still has it. After those for sharers.lua, the keys, arguments and
-- reply are those of extend.lua. It uses only keys that exist while the lock is held.
local records, expiries, lock, leases = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local me, ttl, length = ARGV[2], ARGV[3], ARGV[4]
redis.call('ZREM', expiries, '') -- changes nothing, but fails on a replica, and lets a full server go on
local sharers = Sharers{lock = lock, records = records, expiries = expiries}
if not sharers.number(me) then
  return 0
end
sharers.extend(me, ttl)
if leases then
  recordLease(leases, length, me, ms() + ttl)
end
return 1
