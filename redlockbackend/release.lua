-- Removes a lock from this node if it belongs to this try, or to an earlier try of the same
-- owner. Then it wakes the first waiter, or all of them.
--
-- KEYS[1]  lock key
-- KEYS[2]  the owner's tombstone
-- KEYS[3]  optional: the queue, which the owner leaves
-- ARGV[1]  owner
-- ARGV[2]  try
-- ARGV[3]  lifetime of a tombstone in milliseconds if an earlier request of this owner may
--          still arrive, otherwise 0
-- ARGV[4]  channel for the releases of the bucket
-- ARGV[5]  name of the lock
-- ARGV[6]  "*" if waiters should ask this node first after it has woken them all, otherwise empty
-- ARGV[7]  with KEYS[3]: the channel of an inbox, without the client
-- ARGV[8]  with KEYS[3]: 1 if it is enough to wake the first waiter, otherwise 0
-- reply    1 if the lock was removed, 0 if the owner did not have it
--
-- Redis runs a script atomically, so the lock cannot pass to another owner between the
-- comparison and the removal. The tombstone of a later try is not replaced. If the user may
-- not PUBLISH, waiters only learn of the release later, so that error is ignored.
local try = tonumber(ARGV[2])
if ARGV[3] ~= '0' and tonumber(redis.call('GET', KEYS[2]) or -1) <= try then
  redis.call('SET', KEYS[2], ARGV[2], 'PX', ARGV[3])
end
local value = redis.call('GET', KEYS[1])
local owner, t = string.match(value or '', '^dl1 (%S+)%.(%d+) ')
local removed = owner == ARGV[1] and tonumber(t) <= try
if removed then
  redis.call('DEL', KEYS[1])
end

local queue, at
if KEYS[3] then
  queue, at = readQueue(KEYS[3], ARGV[1])
end

-- A subscriber without an inbox knows nothing of the queue, and would starve behind it.
local wakeAll = removed
if removed and queue and ARGV[8] == '1' then
  local n = redis.pcall('PUBSUB', 'NUMSUB', ARGV[4], ARGV[7])
  wakeAll = not n[2] or n[2] > n[4]
end
if wakeAll then
  redis.pcall('PUBLISH', ARGV[4], ARGV[1] .. '.' .. ARGV[2] .. ARGV[6] .. ' ' .. ARGV[5])
end

if queue then
  -- A first waiter that gives up passes its turn on.
  local wakeOne = queue ~= '' and (removed and not wakeAll or at == 1 and not value)
  if wakeOne then
    queue = wakeFirst(queue, ARGV[7], ARGV[5])
  end
  if wakeOne or at then
    writeQueue(KEYS[3], queue)
  end
end
return removed and 1 or 0
