-- Renews a shared lock if the owner still has it. After those of sharers.lua, the keys, arguments and
-- reply are those of extend.lua. It uses only keys that exist while the lock is held.
local lock, leases, me, ttl, length = KEYS[1], KEYS[2], ARGV[1], ARGV[2], ARGV[3]
redis.call('ZREM', expiries, '') -- changes nothing, but fails on a replica, and lets a full server go on
local group = sharers(nil, nil, lock)
if not group.number(me) then
  return 0
end
group.extend(me, ttl)
if leases then
  recordLease(leases, length, me, ms() + ttl)
end
return 1
