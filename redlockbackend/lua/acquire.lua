-- The first round on one node. It takes the lock if it is free, and votes on the number for its fencing token.
-- Redis runs one script at a time. So a node grants a lock to one owner at a time, and each number that it
-- accepts is larger than all numbers before. It runs only if quick_acquire.lua has not replied.
--
-- Needs before it:
--   redisnode/time.lua         now, ms
--   redisnode/copies.lua       restored
--   redisnode/quarantine.lua   Terms, quarantine
--   redlockbackend/format.lua  decimal, lockValue, readCounter
--   redlockbackend/queue.lua   Queues
--
-- KEYS  lockKey, clockKey, tombstoneKey, queueKey, [record, [hash, due]]
-- ARGV  owner, try, proposal, ttl, metadata, client, ticket, yields, tombstoneLife, [terms]
--
-- layout.go describes the keys. record is given only with a quarantine, and hash and due only if locks need copies.
-- terms are the arguments of Terms in quarantine.lua. Durations are in milliseconds.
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
--        quarantine, ms, cause                 the node grants nothing yet
--        conflict, key                         the key contains data of another program
local lockKey, clockKey, tombstoneKey, queueKey = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local record, hash, due = KEYS[5], KEYS[6], KEYS[7]
local owner, try, proposal, ttl, metadata = ARGV[1], ARGV[2], ARGV[3], ARGV[4], ARGV[5]
local client, ticket, yields, tombstoneLife = ARGV[6], ARGV[7], ARGV[8] == '1', ARGV[9]

local clock, since = tonumber(string.sub(now(), 1, -2)), string.sub(now(), 1, -4) -- the first is in the unit of numbers
local copies = restored(lockKey, hash, due)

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
  if copies then
    copies.save(lockKey, ttl)
  end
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
local paused = record and quarantine(record, Terms(ARGV, 10), copies)
if paused and paused[3] == 'unchecked' then -- even if the lock is held, so that the quarantine is over when it is released
  return paused
end
ticket = ticket == '0' and counter or tonumber(ticket)
local queues = yields and redis.pcall('PTTL', queueKey) ~= -2 and Queues()
local queue = queues and queues.read(queueKey, owner)
local ahead = queue and queues.waiterAhead(queue, 1, owner, ticket)

-- The free lock. A node without memory refuses this write, but can still name the holder below.
local set
if not paused and not ahead then
  set = redis.pcall('SET', lockKey, lockValue(owner, try, number, since, ttl, metadata), 'NX', 'PX', ttl)
  if set and set.ok then
    return vote()
  end
end

-- refuse gives a waiter its place, and returns the reply for a lock that goes to a rival.
local function refuse(rival, left, rivalMetadata)
  if client ~= '' then
    queues = queues or Queues()
    queues.join(queueKey, queue or queues.read(queueKey, owner), owner, ticket, client, ms())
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
  return set or ahead and refuse(ahead, 50, '') or paused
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
elseif paused then
  return paused
end

-- The owner has the lock already. A later try replaces an earlier one. A repeated try keeps the
-- number that was accepted for it, and never shortens its expiry.
local expiry, voted = ttl, false
if heldTry == try then
  since, expiry, voted = heldSince, decimal(math.max(tonumber(ttl), left)), heldNumber ~= '0'
end
redis.call('SET', lockKey, lockValue(owner, try, voted and heldNumber or number, since, ttl, metadata), 'PX', expiry)
if not voted then
  return vote()
elseif copies then
  copies.save(lockKey, expiry)
end
return {heldNumber == proposal and 'accepted' or 'granted', decimal(counter)}
