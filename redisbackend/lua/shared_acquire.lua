-- Acquires a shared lock. After those for sharers.lua, the keys, arguments and replies are those of
-- acquire in lock.lua. The further reply "limit, n" says that others share the lock with this other limit.
--
-- Needs before it:
--   redisnode/quarantine.lua  Terms
--   redisbackend/guard.lua    Guard
--   redisbackend/refuse.lua   refuse
--   redisbackend/sharers.lua  limitOf, Sharers
--
-- KEYS  records, expiries, places, order, lock, clock, tombstone, [leases, record, [hash, due]]
-- ARGV  publish, me, ttl, late, metadata, waiter, [unsubscribed, [terms]]
local records, expiries, publish = KEYS[1], KEYS[2], ARGV[1]
local places, order, lock, clock, tombstone = KEYS[3], KEYS[4], KEYS[5], KEYS[6], KEYS[7]
local me, ttl, late, metadata, waiter = ARGV[2], ARGV[3], ARGV[4], ARGV[5], ARGV[6]
local leases, record, hash, due, unsubscribed = KEYS[8], KEYS[9], KEYS[10], KEYS[11], ARGV[7]

if late == 'withdrawn' or redis.call('GET', tombstone) then
  return {'dead'}
end
local guard = Guard{lock = lock, leases = leases, record = record, hash = hash, due = due, terms = Terms(ARGV, 8)}
local sharers = Sharers{
  lock = lock, records = records, expiries = expiries, places = places, order = order, publish = publish, copies = guard and guard.copies,
}
local value, agreed = sharers.value, sharers.agreed(me)
if sharers.opened and not sharers.number(me) then -- the first sharer's own call will not know that it is the first
  sharers.wake(true)
end

local left, refusal
if agreed and agreed ~= limitOf(me) then
  sharers.queue.leave(me)
  refusal, waiter = {'limit', agreed}, ''
elseif sharers.limit or not value then
  left = not sharers.number(me) and sharers.wait(me)
  refusal = guard and (guard.quarantine() or not (left and value) and guard.takeover(ttl, not value))
  if not left and not refusal then
    local number = sharers.enter(clock, me, ttl, metadata)
    if number and guard then
      guard.recordLease(me, ttl)
    end
    return number or {'conflict', clock}
  end
elseif string.find(value, '^dl1 %S+ %d+ %d+ %d+ ') then -- an exclusive holder
  left = redis.call('PTTL', lock)
else
  return {'conflict', lock}
end

return refuse{
  me = me, ttl = ttl, late = late, metadata = metadata, waiter = waiter, unsubscribed = unsubscribed,
  lock = lock, tombstone = tombstone, queue = sharers.queue, guard = guard,
  refusal = refusal, value = value, shared = sharers.limit ~= nil, left = left,
}
