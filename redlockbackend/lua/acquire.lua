-- First round: acquires the lock on this node if it is free, and votes on the number that the
-- client proposes for it. Redis runs a script atomically. So a node grants a lock to one owner at a
-- time, and each number that it accepts is larger than all numbers before.
--
-- Replies:
--   accepted, counter                      lock acquired; the number is the new counter
--   granted, counter                       lock acquired, but accept.lua must find another number
--   held, counter, PTTL, owner, metadata   another owner has the lock; PTTL < 0 if it never expires
--   held, counter, 50, owner, ''           the lock is left to this waiter; ask again in 50 ms
--   dead, counter                          this try was released, or a later try came first
--   quarantine, ms, began                  the node grants nothing yet; began is 1 if that is new
--   conflict, key                          the key contains data of another program
--
-- Durations are in milliseconds. Numbers stay text where they can, since formatting one costs as
-- much as a command.
local lockKey, clockKey, tombstoneKey, queueKey = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local serverKey = KEYS[5]     -- only with a quarantine
local owner, try, proposal, ttl, metadata = ARGV[1], ARGV[2], ARGV[3], ARGV[4], ARGV[5]
local client = ARGV[6]        -- empty unless the owner wants a place in the queue after a refusal
local ticket = ARGV[7]        -- for that place; 0 for a new one, which is the counter
local yields = ARGV[8] == '1' -- the owner leaves a free lock to a waiter that is ahead of it
local quarantineLength = ARGV[9]
local tombstoneLife = ARGV[10] -- 0 unless an earlier request of this owner may still arrive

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
local queue = yields and readQueue(queueKey, owner)
local ahead = queue and waiterAhead(queue, 1, owner, ticket)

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
    joinQueue(queueKey, queue or readQueue(queueKey, owner), owner, ticket, client, now)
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
  return refuse(holder, left, heldMetadata)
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
