-- Removes an owner's lock or its place in the queue, and wakes the first waiter. Redis runs one script at a
-- time, so the lock cannot pass to another owner between the comparison and the removal.
--
-- The keys are those of acquire.lua.
--
-- me       the owner
-- late     lifetime of a tombstone in milliseconds; 0 if no other request of the owner can arrive later;
--          "withdrawn" if the client does not wait for the reply
-- publish  PUBLISH, or SPUBLISH in a Cluster
-- length   only with a quarantine: its milliseconds
--
-- reply  1  released
--        0  the owner does not have the lock: the key does not exist, belongs to another owner, or
--           contains a string that is not a lock
local function call(KEYS, ARGV, merged)
  local places, order, lock, clock, tombstone = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
  local me, late, publish = ARGV[1], ARGV[2], ARGV[3]
  local record, leases, length = KEYS[6], KEYS[7], ARGV[4]

  if late == 'withdrawn' then
    return 0
  end
  local value = redis.call('GET', lock)
  local mine = string.match(value or '', '^dl1 (%S+) ') == me

  -- A removal is the first write, since the server checks its memory limit only before that one, and
  -- allows removals.
  if leases then -- also after the expiry, since the owner has stopped
    redis.pcall('ZREM', leases, me)
  end
  if mine then
    redis.call('DEL', lock)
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
  local listeners = redis.pcall('PUBSUB', publish == 'PUBLISH' and 'NUMSUB' or 'SHARDNUMSUB', inbox)[2] or 0
  local guard = record and Guard(record, leases, length)
  local number, grant
  if free and first.age < 100 and listeners > 0 and (not guard or guard.allowsHandOver(first.ttl)) then
    number, grant = nextToken(clock, first.owner, first.ttl, first.metadata)
  end
  if number then
    redis.call('SET', lock, grant, 'NX', 'PX', first.ttl)
    queue.leave(first.owner)
    if guard then
      guard.recordLease(first.owner, first.ttl)
    end
  end
  redis.pcall(publish, queue.message(first, number)) -- last, since a message cannot be taken back
  return mine and 1 or 0
end
