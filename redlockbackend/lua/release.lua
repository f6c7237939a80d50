-- Removes a lock from this node if it belongs to this try, or to an earlier try of the same
-- owner. Then it wakes the first waiter, or all of them. Replies 1 if the lock was removed, otherwise 0.
--
-- Redis runs a script atomically, so the lock cannot pass to another owner between the
-- comparison and the removal. The tombstone of a later try is not replaced. If the user may
-- not PUBLISH, waiters only learn of the release later, so that error is ignored.
local lockKey, tombstoneKey = KEYS[1], KEYS[2]
local queueKey = KEYS[3]        -- only if the owner leaves the queue
local owner, try, name = ARGV[1], ARGV[2], ARGV[3]
local hints = ARGV[4]           -- the channel that wakes all waiters
local tombstoneLife = ARGV[5]   -- in milliseconds; 0 unless an earlier request may still arrive
local gateSuffix = ARGV[6]      -- "*" if waiters should ask this node first, otherwise empty
local inboxes = ARGV[7]         -- with queueKey: the channel of an inbox, without the client
local wakesOne = ARGV[8] == '1' -- with queueKey: it is enough to wake the first waiter

if tombstoneLife ~= '0' and tonumber(redis.call('GET', tombstoneKey) or -1) <= tonumber(try) then
  redis.call('SET', tombstoneKey, try, 'PX', tombstoneLife)
end
local value = redis.call('GET', lockKey)
local holder, heldTry = string.match(value or '', '^dl1 (%S+)%.(%d+) ')
local removed = holder == owner and tonumber(heldTry) <= tonumber(try)
if removed then
  redis.call('DEL', lockKey)
end

local queue, place
if queueKey then
  queue, place = readQueue(queueKey, owner)
end
local passesTurn = place == 1 and not value -- the first waiter gives up
if removed and queue and wakesOne and allHaveInboxes(hints, inboxes) then
  passesTurn = true
elseif removed then -- without a turn for the first waiter, which would then always win
  redis.pcall('PUBLISH', hints, owner .. '.' .. try .. gateSuffix .. ' ' .. name)
end
if passesTurn and queue ~= '' then
  writeQueue(queueKey, wakeFirst(queue, inboxes, name))
elseif place then
  writeQueue(queueKey, queue)
end
return removed and 1 or 0
