-- Acquires a lock if it is free and no other waiter is first. Redis runs one script at a time, so only one
-- owner gets the lock, and its number is larger than those of all earlier owners.
--
-- layout.go describes the keys. record and leases are given only with a quarantine.
--
-- me            the owner
-- ttl           in milliseconds
-- late          lifetime of a tombstone in milliseconds; 0 if no earlier copy of this request can arrive
--               later; "withdrawn" if the client no longer wants the lock
-- metadata      stored for people
-- waiter        "<life> <poll> <client>" for a place in the queue; empty if the owner does not wait
-- length        of the quarantine, in milliseconds
-- unsubscribed  1 if the waiter gets no notifications
--
-- reply  number         the owner now has the lock, or had it already
--        dead           this owner was refused before, or has released the lock
--        conflict, key  the key contains foreign data
--        or one of those in refuse.lua
local function call(KEYS, ARGV, merged)
  local places, order, lock, clock, tombstone = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
  local me, ttl, late, metadata, waiter = ARGV[1], ARGV[2], ARGV[3], ARGV[4], ARGV[5]
  local record, leases, length, unsubscribed = KEYS[6], KEYS[7], ARGV[6], ARGV[7]

  local last = merged and redis.call('GET', clock)
  if merged and not last then -- only a call that was routed alone creates the clock, so this may be the wrong server
    return nil
  end
  if late == 'withdrawn' or redis.call('GET', tombstone) then
    return {'dead'}
  end
  local guard = record and Guard(record, leases, length)
  local value = redis.call('GET', lock)
  local queue, first, refusal

  if not value then
    -- The lock is free. Take it, unless a waiter or the quarantine comes first.
    queue = redis.call('PTTL', order) ~= -2 and Queue(places, order)
    first = queue and queue.first()
    refusal = guard and (guard.quarantine() or guard.takeover(ttl, true))
    if not refusal and (not first or first.owner == me) then
      if first then
        queue.leave(me)
      end
      local number, grant = nextToken(clock, me, ttl, metadata, last)
      if not number then
        return {'conflict', clock}
      end
      redis.call('SET', lock, grant, 'NX', 'PX', ttl)
      if guard then
        guard.recordLease(me, ttl)
      end
      return number
    end
  else
    -- The lock is held. The holder may be this owner, if a reply or a message was lost.
    local owner, number = string.match(value, '^dl1 (%S+) (%d+) %d+ %d+ ')
    if not owner then
      return {'conflict', lock}
    end
    if owner == me then
      refusal = guard and guard.quarantine()
      if refusal then
        return refusal
      end
      redis.call('PEXPIRE', lock, math.max(tonumber(ttl), redis.call('PTTL', lock)))
      if guard then
        guard.recordLease(me, ttl)
      end
      return number
    end
  end

  return refuse{
    me = me, ttl = ttl, late = late, metadata = metadata, waiter = waiter, unsubscribed = unsubscribed,
    lock = lock, tombstone = tombstone, queue = queue or Queue(places, order), guard = guard,
    refusal = refusal, value = value, left = first and first.left or redis.call('PTTL', lock),
  }
end
