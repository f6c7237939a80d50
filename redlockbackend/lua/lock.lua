-- A lock on one node: the two rounds that acquire it, and its release. Redis runs one script at a time. So a
-- node grants a lock to one owner at a time, each number that it accepts is larger than all numbers before, and
-- the lock cannot pass to another owner between a comparison and a removal.
--
-- layout.go describes the keys. Durations are in milliseconds. Numbers stay text where they can, since
-- formatting one costs as much as a command.

-- acquire is the first round. It takes the lock if it is free, and votes on the number for its fencing token.
-- serverKey is given only with a quarantine.
--
-- proposal       the number that the client proposes
-- client         empty unless the owner wants a place in the queue after a refusal
-- ticket         for that place; 0 for a new one, which is the counter
-- yields         1 if the owner leaves a free lock to a waiter that is ahead of it
-- tombstoneLife  0 unless an earlier request of this owner may still arrive
--
-- reply  accepted, counter                     lock acquired; the number is the new counter
--        granted, counter                      lock acquired, but accept must find another number
--        held, counter, PTTL, key, metadata    the rival <owner>.<try> has the lock; PTTL < 0 if it never expires
--        held, counter, 50, owner, ''          the lock is left to this waiter; ask again in 50 ms
--        dead, counter                         this try was released, or a later try came first
--        quarantine, ms, began                 the node grants nothing yet; began is 1 if that is new
--        conflict, key                         the key contains data of another program
local function acquire(KEYS, ARGV)
  local lockKey, clockKey, tombstoneKey, queueKey, serverKey = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
  local owner, try, proposal, ttl, metadata = ARGV[1], ARGV[2], ARGV[3], ARGV[4], ARGV[5]
  local client, ticket, yields = ARGV[6], ARGV[7], ARGV[8] == '1'
  local quarantineLength, tombstoneLife = ARGV[9], ARGV[10]

  local time = redis.call('TIME')
  local clock = tonumber(time[1]) * 100000 + math.floor(tonumber(time[2]) / 10) -- in the unit of numbers
  local now, since = math.floor(clock / 100), time[1] .. string.sub('00000' .. time[2], -6, -4)

  -- The counter is at least the clock - 2 s. So a node that has lost its data refuses old numbers,
  -- and a client whose clock is slow learns a better one. Beyond the clock + 2 s, only the counter + 1
  -- is accepted. So a client whose clock is fast cannot move the numbers into the future, as it could
  -- step by step with a tolerance relative to the counter.
  local tolerance, counter, proposed = 200000, readCounter(clockKey), tonumber(proposal)
  if not counter then
    return {'conflict', clockKey}
  end
  counter = math.max(counter, clock - tolerance)
  local accepts = proposed > counter and (proposed <= clock + tolerance or proposed == counter + 1)
  local number = accepts and proposal or '0'

  -- vote returns the reply after the lock was written.
  local function vote()
    if not accepts then
      return {'granted', decimal(counter)}
    end
    redis.call('SET', clockKey, proposal)
    return {'accepted', proposal}
  end

  -- A tombstone, a quarantine or an earlier waiter can keep the owner from a free lock.
  local tombstone = redis.call('GET', tombstoneKey)
  if tombstone and tonumber(tombstone) >= tonumber(try) then
    return {'dead', decimal(counter)}
  end
  local wait, began = 0, false
  if serverKey then -- even if the lock is held, so that the quarantine is over when it is released
    wait, began = quarantine(serverKey, tonumber(quarantineLength), now, true)
  end
  if began then
    return {'quarantine', wait, 1}
  end
  ticket = ticket == '0' and counter or tonumber(ticket)
  local queues = yields and redis.call('PTTL', queueKey) ~= -2 and Queues()
  local queue = queues and queues.read(queueKey, owner)
  local ahead = queue and queues.waiterAhead(queue, 1, owner, ticket)

  -- The free lock. A node without memory refuses this write, but can still name the holder below.
  local set
  if wait == 0 and not ahead then
    set = redis.pcall('SET', lockKey, lockValue(owner, try, number, since, ttl, metadata), 'NX', 'PX', ttl)
    if set and set.ok then
      return vote()
    end
  end

  -- refuse gives a waiter its place, and returns the reply for a lock that goes to a rival.
  local function refuse(rival, left, rivalMetadata)
    if client ~= '' then
      queues = queues or Queues()
      queues.join(queueKey, queue or queues.read(queueKey, owner), owner, ticket, client, now)
    end
    if tombstoneLife ~= '0' then
      redis.call('SET', tombstoneKey, try, 'PX', tombstoneLife)
    else -- changes nothing, but fails on a server that may have been replaced, and have old data
      redis.call('PEXPIRE', tombstoneKey, tombstone and redis.call('PTTL', tombstoneKey) or 1)
    end
    return {'held', decimal(counter), left, rival, rivalMetadata}
  end

  local value = redis.call('GET', lockKey)
  if not value then -- set is an error, or the write was not tried
    return set or ahead and refuse(ahead, 50, '') or {'quarantine', wait, 0}
  end
  local holder, heldTry, heldNumber, heldSince, heldMetadata =
    string.match(value, '^dl1 (%S+)%.(%d+) (%d+) (%d+) %d+ (.*)$')
  local left = redis.call('PTTL', lockKey)
  if not holder then
    return {'conflict', lockKey}
  elseif holder ~= owner then
    return refuse(holder .. '.' .. heldTry, left, heldMetadata)
  elseif tonumber(heldTry) > tonumber(try) then
    return {'dead', decimal(counter)}
  elseif wait > 0 then
    return {'quarantine', wait, 0}
  end

  -- The owner has the lock already. A later try replaces an earlier one. A repeated try keeps the
  -- number that was accepted for it, and never shortens its expiry.
  local expiry, voted = ttl, false
  if heldTry == try then
    since, expiry, voted = heldSince, decimal(math.max(tonumber(ttl), left)), heldNumber ~= '0'
  end
  redis.call('SET', lockKey, lockValue(owner, try, voted and heldNumber or number, since, ttl, metadata), 'PX', expiry)
  return voted and {heldNumber == proposal and 'accepted' or 'granted', decimal(counter)} or vote()
end

-- accept is the second round. It votes on a number that the client has computed from the counters of a
-- majority, and leaves the expiry of the lock as it is. It does not compare the number with the node's clock:
--
--   - The number may be ahead of the clock, since it is the counter of some node + 1. If it were refused, one
--     node whose counter is ahead would block the bucket.
--   - The number may be behind the clock - 2 s, since the clock has moved on after the first round. That round
--     has checked the limit: the number is larger than the counter that this node reported then. If the node
--     has lost its data since, it has also lost the lock, and refuses.
--
-- reply  accepted, counter  the number is the new counter
--        behind, counter    the number is not larger than the counter
--        lost, counter      this try does not have the lock, or no longer has it
--        conflict, key      the key contains data of another program
local function accept(KEYS, ARGV)
  local lockKey, clockKey = KEYS[1], KEYS[2]
  local owner, try, number = ARGV[1], ARGV[2], ARGV[3]

  local counter = readCounter(clockKey)
  if not counter then
    return {'conflict', clockKey}
  end
  local holder, accepted, since, ttl, metadata =
    string.match(redis.call('GET', lockKey) or '', '^dl1 (%S+) (%d+) (%d+) (%d+) (.*)$')
  if holder ~= owner .. '.' .. try then
    return {'lost', decimal(counter)}
  elseif accepted == number then
    return {'accepted', number}
  elseif tonumber(number) <= counter then
    return {'behind', decimal(counter)}
  end
  redis.call('SET', clockKey, number)
  redis.call('SET', lockKey, lockValue(owner, try, number, since, ttl, metadata), 'KEEPTTL')
  return {'accepted', number}
end

-- release removes the lock if it belongs to this try, or to an earlier try of the same owner. Then it wakes the
-- first waiter, or all of them. It keeps the tombstone of a later try. It ignores an error of PUBLISH, since
-- waiters then only learn of the release later. queueKey is given only if the owner leaves the queue, or with
-- wakesOne.
--
-- hints          the channel that wakes all waiters
-- tombstoneLife  0 unless an earlier request of this owner may still arrive
-- gateSuffix     "*" if waiters should ask this node first, otherwise empty
-- inboxes        with queueKey: the channel of an inbox, without the client
-- wakesOne       with queueKey: 1 if it is enough to wake the first waiter
--
-- reply  1 if the lock was removed, otherwise 0
local function release(KEYS, ARGV)
  local lockKey, tombstoneKey, queueKey = KEYS[1], KEYS[2], KEYS[3]
  local owner, try, name, hints, tombstoneLife = ARGV[1], ARGV[2], ARGV[3], ARGV[4], ARGV[5]
  local gateSuffix, inboxes, wakesOne = ARGV[6], ARGV[7], ARGV[8] == '1'

  if tombstoneLife ~= '0' and tonumber(redis.call('GET', tombstoneKey) or -1) <= tonumber(try) then
    redis.call('DEL', tombstoneKey) -- a full node allows this first write, and then the next
    redis.call('SET', tombstoneKey, try, 'PX', tombstoneLife)
  end
  local value = redis.call('GET', lockKey)
  local holder, heldTry = string.match(value or '', '^dl1 (%S+)%.(%d+) ')
  local removed = holder == owner and tonumber(heldTry) <= tonumber(try)
  if removed then
    redis.call('DEL', lockKey)
  end

  local queues, queue, place
  if queueKey then
    queues = Queues()
    queue, place = queues.read(queueKey, owner)
  end
  local passesTurn = place == 1 and not value -- the first waiter gives up
  if removed and queue and wakesOne and queues.allHaveInboxes(hints, inboxes) then
    passesTurn = true
  elseif removed then -- without a turn for the first waiter, which would then always win
    redis.pcall('PUBLISH', hints, owner .. '.' .. try .. gateSuffix .. ' ' .. name)
  end
  if passesTurn and queue ~= '' then
    queues.write(queueKey, queues.wakeFirst(queue, inboxes, name))
  elseif place then
    queues.write(queueKey, queue)
  end
  return removed and 1 or 0
end
