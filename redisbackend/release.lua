-- Removes an owner's lock or its place in the queue. If the lock is free then, it goes to
-- the first waiter. merge.lua makes the calls, and queue.lua describes the keys.
--
-- me       owner
-- late     lifetime of the tombstone in milliseconds; 0 if no other request of the
--          owner can arrive later; "withdrawn" if the client does not wait for the reply
-- publish  PUBLISH, or SPUBLISH in a Cluster
-- length   optional: of a quarantine, in milliseconds; further arguments are ignored
-- reply    1  released
--          0  the owner does not have the lock: the key does not exist, belongs to
--             another owner, or contains a string that is not a lock
--
-- Redis runs one script at a time, so the lock cannot pass to another owner between the
-- comparison and the removal. A removal is the first write, since the server checks its
-- memory limit only before that one, and allows removals.
local function call(merged, places, queue, lock, clock, tombstone, record, leases, me, late, publish, length)
  if late == 'withdrawn' then
    return 0
  end
  local value = redis.call('GET', lock)
  local mine = string.match(value or '', '^dl1 (%S+) ') == me
  if leases then -- also after the expiry, since the owner has stopped
    redis.pcall('ZREM', leases, me)
  end
  if mine then
    redis.call('DEL', lock)
    if late == '0' and redis.call('PTTL', queue) == -2 then -- the usual case
      return 1
    end
  elseif merged then -- the lock may be on another server
    return nil
  end

  local remaining, leave, first = waiters(places, queue)

  -- trusted reports whether the server may grant the lock. An error must not fail the release.
  local function trusted(ttl)
    if not record then
      return true
    end
    local ok, refused = pcall(function()
      return quarantine(record, length, ms(), false) > 0 or takeover(leases, length - ttl, ms(), true)
    end)
    return ok and not refused
  end

  -- serve gives the lock to a waiter that is almost surely alive: it has polled in the last
  -- 100 ms, and its client listens. Any other waiter is only notified, and must ask for the
  -- lock. So a dead waiter blocks the others until its place expires, and not for a TTL.
  --
  -- A message cannot be taken back, so it comes last. The reply to PUBLISH does not say whether
  -- the waiter has got it: subscribers on replicas are not counted.
  local function serve(owner, place, free)
    local poll, client, ttl, metadata = string.match(place, '^%d+ %d+ (%d+) (%S+) (%d+) (.*)$')
    local bucket, name = string.match(lock, '^([^}]*}:)lock:(.*)$')
    local channel = bucket .. 'inbox:' .. client
    local _, age = remaining(place)
    local listeners = redis.pcall('PUBSUB', publish == 'PUBLISH' and 'NUMSUB' or 'SHARDNUMSUB', channel)[2] or 0
    local number = free and age < 100 and listeners > 0 and trusted(ttl) and grant(lock, clock, owner, ttl, metadata)
    if number then
      leave(owner)
      if leases then
        recordLease(leases, length, owner, ms() + ttl)
      end
    end
    redis.pcall(publish, channel, owner .. '.' .. poll .. ' ' .. (number or '0') .. ' ' .. name)
  end

  if not mine then
    leave(me)
  end
  if late ~= '0' then
    redis.call('SET', tombstone, '1', 'PX', late)
  end
  local free = mine or not value
  if free or string.find(value, '^dl1 %S+~') then -- sharers may have waited only for this owner
    local owner, place = first()
    if owner then
      serve(owner, place, free)
    end
  end
  return mine and 1 or 0
end

