-- Acquires a lock if it is free and no other waiter is first. Otherwise a waiter joins the
-- queue, or keeps its place there. merge.lua makes the calls, and queue.lua describes the keys.
--
-- me        owner
-- ttl       in milliseconds
-- late      lifetime of a tombstone in milliseconds; 0 if no earlier copy of this
--           request can arrive later; "withdrawn" if the client no longer wants the lock
-- metadata  stored for people
-- waiter    "<life> <poll> <client>" for the place; empty if the owner does not wait
-- length    optional: of a quarantine, in milliseconds
-- deaf      optional: 1 if the waiter gets no notifications
-- reply     number            the owner now has the lock, or had it already
--           held, ms, data    another owner has the lock, or is first: the time until its lock
--                             or place expires (0 if never), and the holder's metadata
--           held, …, ahead    for a waiter without notifications: how many wait before it, up to 100
--           quarantine, ms, began
--                             the server grants nothing yet; began is 1 if that is new
--           takeover, ms, n   a holder has expired, but may be using a newer primary; see takeover.lua
--           limit, n          the owner wants to share the lock, but others have this other limit
--           dead              this owner was refused before, or has released the lock
--           conflict, key     the key contains foreign data
--
-- Redis runs one script at a time, so only one owner gets the lock, and its number is
-- larger than those of all earlier owners. After sharers.lua, the script acquires a shared lock.
local function call(merged, places, queue, lock, clock, tombstone, record, leases, me, ttl, late, metadata, waiter, length, deaf)
  local last = merged and redis.call('GET', clock)
  if merged and not last then -- the bucket may belong to another server
    return nil
  end
  if late == 'withdrawn' or redis.call('GET', tombstone) then
    return {'dead'}
  end
  local value = redis.call('GET', lock)
  if not value and not record and not sharers and redis.call('PTTL', queue) == -2 then -- the usual case
    return grant(lock, clock, me, ttl, metadata, last) or {'conflict', clock}
  end

  local remaining, leave, first = waiters(places, queue)

  -- refusal returns the reply of a server in quarantine, or nil.
  local function refusal()
    if record then
      local left, began = quarantine(record, length, ms(), true)
      return left > 0 and {'quarantine', left, began and 1 or 0} or nil
    end
  end

  -- granted returns the reply to a grant.
  local function granted(number)
    if number and leases then
      recordLease(leases, length, me, ms() + ttl)
    end
    return number or {'conflict', clock}
  end

  local left, holder, refused
  local group = sharers and sharers(places, queue, lock)
  local agreed = group and group.agreed(me)
  if group then
    value = group.value
    if group.opened and not group.number(me) then -- the first sharer's own call will not know that it is the first
      group.wake(true)
    end
  end
  if agreed and agreed ~= limitOf(me) then
    leave(me)
    refused, waiter = {'limit', agreed}, ''
  elseif group and (group.limit or not value) then
    left = not group.number(me) and group.wait(me)
    refused = refusal() or not (left and value) and leases and takeover(leases, length - ttl, ms(), not value)
    if not left and not refused then
      return granted(group.enter(clock, me, ttl, metadata))
    end
    holder = string.match(value or '', '^dl1 %S+ %d+ %d+ %d+ (.*)$') or ''
  elseif value then
    local owner, number, data = string.match(value, '^dl1 (%S+) (%d+) %d+ %d+ (.*)$')
    if not owner then
      return {'conflict', lock}
    end
    left, holder = redis.call('PTTL', lock), data
    if owner == me then -- a reply or a message was lost
      refused = refusal()
      if not refused then
        redis.call('PEXPIRE', lock, math.max(tonumber(ttl), left))
      end
      return refused or granted(number)
    end
  else
    local owner, place = first()
    refused = refusal() or leases and takeover(leases, length - ttl, ms(), true)
    if not refused and (not owner or owner == me) then
      if owner then
        leave(me)
      end
      return granted(grant(lock, clock, me, ttl, metadata, last))
    end
    left, holder = remaining(place), ''
  end

  if waiter ~= '' then
    local joined = redis.call('ZADD', queue, 'NX', now(), me) == 1
    redis.call('HSET', places, me, now() .. ' ' .. waiter .. ' ' .. ttl .. ' ' .. metadata)
    redis.call('PEXPIRE', queue, '3000') -- the longest life of a place
    redis.call('PEXPIRE', places, '3000')
    if not joined then
      -- Check one place. Otherwise dead waiters would pile up behind a leader that stays for months.
      local other = redis.call('HRANDFIELD', places, '1', 'WITHVALUES')
      if remaining(other[2]) <= 0 then
        leave(other[1])
      end
      -- Begin a quarantine while the lock is still held, so that the two waits do not add up.
      local early = value and refusal()
      if early and early[3] == 1 then
        refused = early
      end
      -- A holder of an earlier release does not record its own lease.
      if leases and value and not (group and group.limit) then
        recordLease(leases, length, string.match(value, '^dl1 (%S+)'), ms() + redis.call('PTTL', lock))
      end
    end
  elseif late ~= '0' and not (refused and refused[1] == 'takeover') then
    -- The owner gives up. An earlier copy of its request must not acquire the lock later.
    redis.call('SET', tombstone, '1', 'PX', late)
  else
    -- A refusal counts only from a server that takes writes. Any other may have been replaced.
    redis.call('ZREM', queue, '')
  end

  local ahead
  if deaf == '1' then
    ahead = 0
    for _, owner in ipairs(redis.call('ZRANGE', queue, '0', '99')) do
      if owner == me then
        break
      end
      ahead = ahead + 1
    end
  end
  return refused or {'held', left < 0 and 0 or math.max(left, 1), holder, ahead}
end

