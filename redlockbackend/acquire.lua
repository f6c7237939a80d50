-- First round: acquires the lock on this node if it is free, and votes on the number that the
-- client proposes for it.
--
-- KEYS[1]  lock key
-- KEYS[2]  the bucket's clock: the largest number accepted in it
-- KEYS[3]  the owner's tombstone
-- KEYS[4]  the queue
-- KEYS[5]  optional: the record for quarantine.lua
-- ARGV[1]  owner
-- ARGV[2]  try: increases with each try of the same owner
-- ARGV[3]  number proposed, from the client's clock
-- ARGV[4]  TTL in milliseconds
-- ARGV[5]  metadata, stored for people
-- ARGV[6]  lifetime of a tombstone in milliseconds if an earlier request of this owner may
--          still arrive, otherwise 0
-- ARGV[7]  the client, if the owner wants a place in the queue after a refusal; otherwise empty
-- ARGV[8]  ticket for that place; 0 for a new one, which is the counter
-- ARGV[9]  1 if the owner leaves a free lock to a waiter that is ahead of it, otherwise 0
-- ARGV[10] with KEYS[5]: length of a quarantine in milliseconds
-- ARGV[11] optional: a replication ID for quarantine.lua
--
-- Replies:
--   accepted, counter                      lock acquired; the number is the new counter
--   granted, counter                       lock acquired, but the number was not accepted
--   held, counter, PTTL, owner, metadata   another owner has the lock; PTTL in milliseconds,
--                                          negative if the lock has no expiry
--   held, counter, 50, owner, ''           the lock is left to this waiter; ask again in 50 ms
--   dead, counter                          this try was released, or a later try came first
--   quarantine, ms, began                  the node grants nothing yet; began is 1 if that is new
--   conflict, key                          the key contains data of another program
--
-- Redis runs a script atomically. So a node grants a lock to one owner at a time, and each
-- number that it accepts is larger than all numbers before. That keeps the numbers in order.
--
-- A node's counter is at least its clock - 2 s. So a node that has lost its data refuses old
-- numbers, and a client whose clock is slow learns a better number. A number that is more
-- than 2 s ahead of the node's clock is accepted only if it is the counter + 1. So a client
-- whose clock is fast cannot move the numbers of a bucket into the future. If the node does
-- not accept the number, it still grants the lock, and the second round (accept.lua) finds
-- another number.
--
-- A later try of the same owner replaces an earlier one, as if the earlier one had been
-- released. Repeating a try never shortens its expiry.
--
-- Numbers stay text where they can, since formatting one costs as much as a command.
local owner, try, number = ARGV[1], tonumber(ARGV[2]), tonumber(ARGV[3])

local seen = string.match(redis.call('GET', KEYS[2]) or '0', '^%d+$')
local counter = tonumber(seen)
if not counter or counter >= 2 ^ 53 then
  return {'conflict', KEYS[2]}
end
local time = redis.call('TIME')
local sec, usec = tonumber(time[1]), tonumber(time[2])
local now = sec * 100000 + math.floor(usec / 10)
if counter < now - 200000 then
  counter = now - 200000
  seen = string.format('%.0f', counter)
end

local tombstone = redis.call('GET', KEYS[3])
if tombstone and tonumber(tombstone) >= try then
  return {'dead', seen}
end

local ms = sec * 1000 + math.floor(usec / 1000)
local wait, began = 0, false
if KEYS[5] then -- even if the lock is held, so that the quarantine is over when it is released
  wait, began = quarantine(KEYS[5], ARGV[10], ms, true, ARGV[11])
  if began then
    return {'quarantine', wait, 1}
  end
end

local accepted, expiry = '0', ARGV[4]
local since = time[1] .. string.sub('00000' .. time[2], -6, -4)
local refusal
local value = redis.call('GET', KEYS[1])
if value then
  local o, t, n, s, metadata = string.match(value, '^dl1 (%S+)%.(%d+) (%d+) (%d+) %d+ (.*)$')
  if not o then
    return {'conflict', KEYS[1]}
  end
  local left = redis.call('PTTL', KEYS[1])
  if o ~= owner then
    refusal = {'held', seen, left, o, metadata}
  elseif tonumber(t) > try then
    return {'dead', seen}
  elseif tonumber(t) == try then
    accepted, since, expiry = n, s, math.max(tonumber(expiry), left)
  end
end
if refusal and ARGV[7] ~= '' or not value and ARGV[9] == '1' then
  local queue = readQueue(KEYS[4], owner)
  if queue and (refusal or queue ~= '') then
    local longer, at = insert(queue, owner, ARGV[8] == '0' and seen or ARGV[8], ARGV[7], ms)
    refusal = refusal or at > 1 and {'held', seen, 50, string.match(queue, '^%S+'), ''}
    if refusal and at <= maxQueue then
      writeQueue(KEYS[4], longer)
    end
  end
end
if refusal then
  if ARGV[6] ~= '0' then
    redis.call('SET', KEYS[3], ARGV[2], 'PX', ARGV[6])
  else -- changes nothing, but fails on a server that may have been replaced, and have old data
    redis.call('PEXPIRE', KEYS[3], tombstone and redis.call('PTTL', KEYS[3]) or 1)
  end
  return refusal
end
if wait > 0 then
  return {'quarantine', wait, 0}
end

if accepted == '0' and number > counter and (number <= now + 200000 or number == counter + 1) then
  redis.call('SET', KEYS[2], ARGV[3])
  accepted, seen = ARGV[3], ARGV[3]
end
local record = 'dl1 ' .. owner .. '.' .. ARGV[2] .. ' ' .. accepted .. ' ' .. since .. ' ' .. ARGV[4] .. ' ' .. ARGV[5]
redis.call('SET', KEYS[1], record, 'PX', expiry)
return {accepted == ARGV[3] and 'accepted' or 'granted', seen}
