-- Renews a shared lock if the owner still has it. After those for sharers.lua, the keys, arguments and
-- reply are those of extend.lua.
--
-- Needs before it:
--   redisnode/copies.lua      restored
--   redisbackend/sharers.lua  Sharers
--   redisnode/renewal.lua     Renewal
--
-- KEYS  records, expiries, lock, [hash, due], [leases]
-- ARGV  publish, me, ttl, [asksPolicy, terms]
local records, expiries, lock, me, ttl = KEYS[1], KEYS[2], KEYS[3], ARGV[2], ARGV[3]
redis.call('ZREM', expiries, '') -- changes nothing, but fails on a replica, and lets a full server go on
local renewal = Renewal(3, 3)
local copies = restored(lock, renewal.hash, renewal.due)
local sharers = Sharers{lock = lock, records = records, expiries = expiries, copies = copies}
if not sharers.number(me) then
  return 0
end
return renewal.finish(me, sharers.renew(me, ttl) and ttl, copies)
