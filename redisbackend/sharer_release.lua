-- Removes a sharer, or its place in the queue, and notifies the waiters that may enter then. After those
-- of sharers.lua, the keys, arguments and reply are those of release.lua.
local places, queue, lock, _, tombstone, _, leases = unpack(KEYS)
local me, late = unpack(ARGV)
if late == 'withdrawn' then
  return 0
end
local _, leave = waiters(places, queue)
leave(me) -- the first write must be one that a full server allows
if leases then
  redis.pcall('ZREM', leases, me)
end
local group = sharers(places, queue, lock)
local mine = group.number(me)
if mine then
  group.remove(me)
end
if late ~= '0' then
  redis.call('SET', tombstone, '1', 'PX', late)
end
if not (mine and group.limit == unlimited) then -- only the last reader makes room
  group.wake(true)
end
return mine and 1 or 0
