-- Removes a sharer, or its place in the queue, and notifies the waiters that may enter then. After those
-- for sharers.lua, the keys, arguments and reply are those of release in lock.lua.
--
-- Needs before it:
--   redisnode/copies.lua      restored
--   redisbackend/queue.lua    Queue
--   redisbackend/sharers.lua  unlimited, Sharers
--
-- KEYS  records, expiries, places, order, lock, clock, tombstone, [leases, record, [hash, due]]
-- ARGV  publish, me, late; the others are not used
local records, expiries, publish = KEYS[1], KEYS[2], ARGV[1]
local places, order, lock, tombstone, leases, hash, due = KEYS[3], KEYS[4], KEYS[5], KEYS[7], KEYS[8], KEYS[10], KEYS[11]
local me, late = ARGV[2], ARGV[3]
if late == 'withdrawn' then
  return 0
end
Queue(places, order).leave(me) -- the first write must be one that a full server allows
if leases then
  redis.pcall('ZREM', leases, me)
end
local sharers = Sharers{
  lock = lock, records = records, expiries = expiries, places = places, order = order, publish = publish, copies = restored(lock, hash, due),
}
local mine = sharers.number(me)
if mine then
  sharers.remove(me)
end
if late ~= '0' then
  redis.call('SET', tombstone, '1', 'PX', late)
end
if not (mine and sharers.limit == unlimited) then -- only the last reader makes room
  sharers.wake(true)
end
return mine and 1 or 0
