-- The first round on one node. It takes the lock if it is free, and votes on the number for its fencing token.
-- Redis runs one script at a time. So a node grants a lock to one owner at a time, and each number that it
-- accepts is larger than all numbers before.
--
-- layout.go describes the keys. serverKey is given only with a quarantine. Durations are in milliseconds.
-- Numbers stay text where they can, since formatting one costs as much as a command.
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
local queues = yields and redis.pcall('PTTL', queueKey) ~= -2 and Queues()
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
