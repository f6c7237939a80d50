-- The exclusive lock: its token, acquire and release. Redis runs one script at a time. So only one owner gets
-- the lock, its number is larger than those of all earlier owners, and the lock cannot pass to another owner
-- between a comparison and a removal.
--
-- Needs before it:
--   redisnode/time.lua        now
--   redisnode/quarantine.lua  Terms
--   redisbackend/guard.lua    Guard
--   redisbackend/queue.lua    Queue
--   redisbackend/refuse.lua   refuse
--
-- layout.go describes the keys. order is that of the queue. leases and record are given only with a quarantine,
-- and hash and due only if locks need copies. terms are the arguments of Terms in quarantine.lua.
-- merged says that other calls share this run of the script; see redisconn.Mergeable.

-- nextToken returns the number for a fencing token, and a value for the lock key that has this number.
-- It returns nil if the clock key has foreign data. last is the content of that key, if the caller has read it.
--
-- The number is the server's time in units of 10 µs, or the last number + 1 if that is larger. A counter
-- alone would start again after a loss of data.
local function nextToken(clock, owner, ttl, metadata, last)
  last = last or redis.call('GET', clock) or '0'
  last = string.find(last, '^%d+$') and tonumber(last)
  if not last or last >= 2 ^ 53 then
    return nil
  end
  local number, since = string.sub(now(), 1, -2), string.sub(now(), 1, -4)
  if last >= tonumber(number) then
    number = string.format('%.0f', last + 1)
  end
  redis.call('SET', clock, number)
  return number, 'dl1 ' .. owner .. ' ' .. number .. ' ' .. since .. ' ' .. ttl .. ' ' .. metadata
end

-- acquire takes a lock if it is free and no other waiter is first.
--
-- KEYS  places, order, lock, clock, tombstone, [leases, record, [hash, due]]
-- ARGV  me, ttl, late, metadata, waiter, [unsubscribed, [terms]]
--
-- me            the owner
-- ttl           in milliseconds
-- late          lifetime of a tombstone in milliseconds; 0 if no earlier copy of this request can arrive
--               later; "withdrawn" if the client no longer wants the lock
-- metadata      stored for people
-- waiter        "<life> <poll> <client>" for a place in the queue; empty if the owner does not wait
-- unsubscribed  1 if the waiter gets no notifications
--
-- reply  number         the owner now has the lock, or had it already
--        dead           this owner was refused before, or has released the lock
--        conflict, key  the key contains foreign data
--        or one of those in refuse.lua
local function acquire(KEYS, ARGV, merged)
  local places, order, lock, clock, tombstone = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
  local me, ttl, late, metadata, waiter = ARGV[1], ARGV[2], ARGV[3], ARGV[4], ARGV[5]
  local leases, record, hash, due, unsubscribed = KEYS[6], KEYS[7], KEYS[8], KEYS[9], ARGV[6]

  local last = merged and redis.call('GET', clock)
  if merged and not last then -- only a call that was routed alone creates the clock, so this may be the wrong server
    return nil
  end
  if late == 'withdrawn' or redis.call('GET', tombstone) then
    return {'dead'}
  end
  local guard = Guard{lock = lock, leases = leases, record = record, hash = hash, due = due, terms = Terms(ARGV, 7)}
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
        guard.granted(me, ttl)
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
        guard.granted(me, ttl)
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

-- release removes an owner's lock or its place in the queue, and wakes the first waiter.
--
-- KEYS  those of acquire
-- ARGV  me, late, sharded, [terms]
--
-- me       the owner
-- late     lifetime of a tombstone in milliseconds; 0 if no other request of the owner can arrive later;
--          "withdrawn" if the client does not wait for the reply
-- sharded  1 in a Cluster with sharded channels, which have their own commands
--
-- reply  1  released
--        0  the owner does not have the lock: the key does not exist, belongs to another owner, or
--           contains a string that is not a lock
local function release(KEYS, ARGV, merged)
  local places, order, lock, clock, tombstone = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
  local me, late, sharded = ARGV[1], ARGV[2], ARGV[3] == '1'
  local leases, record, hash, due = KEYS[6], KEYS[7], KEYS[8], KEYS[9]

  if late == 'withdrawn' then
    return 0
  end
  local guard = Guard{lock = lock, leases = leases, record = record, hash = hash, due = due, terms = Terms(ARGV, 4)}
  local value = redis.call('GET', lock)
  local mine = string.match(value or '', '^dl1 (%S+) ') == me

  -- A removal is the first write, since the server checks its memory limit only before that one, and
  -- allows removals.
  if leases and not mine then -- even after the expiry, since the owner has stopped
    redis.pcall('ZREM', leases, me)
  end
  if mine then
    redis.call('DEL', lock, leases or lock)
    if guard and guard.copies then
      guard.copies.remove(lock)
    end
  elseif merged then -- the lock may be on another server
    return nil
  else
    Queue(places, order).leave(me)
  end
  if late ~= '0' then
    redis.call('SET', tombstone, '1', 'PX', late)
  end

  local free = mine or not value
  local mayEnter = free or string.find(value, '^dl1 %S+~') -- sharers may have waited only for this owner
  local queue = mayEnter and redis.call('PTTL', order) ~= -2 and Queue(places, order)
  local first = queue and queue.first()
  if not first then
    return mine and 1 or 0
  end

  -- Hand the lock over if the waiter is almost surely alive: it has polled in the last 100 ms, and its
  -- client listens. Any other waiter must ask for the lock. So a dead waiter blocks the others until its
  -- place expires, and not for a TTL. The reply to PUBLISH would not tell who listens: it leaves out
  -- the subscribers on replicas.
  local inbox = queue.message(first)
  local listeners = redis.pcall('PUBSUB', sharded and 'SHARDNUMSUB' or 'NUMSUB', inbox)[2] or 0
  local number, grant
  if free and first.age < 100 and listeners > 0 and (not guard or guard.allowsHandOver(first)) then
    number, grant = nextToken(clock, first.owner, first.ttl, first.metadata)
  end
  if number then
    redis.call('SET', lock, grant, 'NX', 'PX', first.ttl)
    queue.leave(first.owner)
    if guard then
      guard.granted(first.owner, first.ttl)
    end
  end
  -- The message comes last, since it cannot be taken back.
  redis.pcall(sharded and 'SPUBLISH' or 'PUBLISH', queue.message(first, number))
  return mine and 1 or 0
end
