-- Renews a shared lock if the owner still has it. After those of sharers.lua, the keys, arguments and
-- reply are those of extend.lua. It uses only keys that exist while the lock is held.
local lock, me, ttl = KEYS[1], ARGV[1], ARGV[2]
redis.call('ZREM', expiries, '') -- changes nothing, but fails on a replica, and lets a full server go on
local group = sharers(nil, nil, lock)
if not group.number(me) then
  return 0
end
group.extend(me, ttl)
return 1
