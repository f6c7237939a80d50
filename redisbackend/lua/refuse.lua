-- The refusal that exclusive and shared locks have in common.
--
-- Needs nothing before it.

-- refuse answers an owner that does not get the lock. A waiter joins the queue, or keeps its place there.
-- The fields of r have the names that they have in lock.lua, and also:
--
-- queue    a result of Queue in queue.lua
-- guard    a result of Guard in guard.lua
-- value    of the lock key, if it exists
-- shared   true if that is the record of a sharer, which has recorded its lease
-- left     milliseconds until the obstacle expires: the lock, or the place of the first waiter
-- refusal  the reply, if the reason is not that another owner has the lock or is first; see guard.lua
--
-- reply  held, left, metadata   left is 0 if the lock never expires, and the metadata is the holder's
--        held, …, ahead         for a waiter without notifications: how many wait before it
local function refuse(r)
  local holder, metadata = string.match(r.value or '', '^dl1 (%S+) %d+ %d+ %d+ (.*)$')
  local refusal = r.refusal

  if r.waiter ~= '' then
    local new = r.queue.join(r.me, r.waiter .. ' ' .. r.ttl .. ' ' .. r.metadata)
    if not new and r.guard and holder then
      -- Begin a quarantine while the lock is still held, so that the two waits do not add up.
      local early = r.guard.quarantine()
      refusal = early and early[3] == 'unchecked' and early or refusal
      if not r.shared then -- a holder without a quarantine does not record its own lease
        r.guard.recordLease(holder, redis.call('PTTL', r.lock))
      end
    end
  elseif r.late ~= '0' and not (refusal and (refusal[1] == 'takeover' or refusal[1] == 'quarantine')) then
    -- The owner gives up. An earlier copy of its request must not acquire the lock later. After a refusal of the
    -- guard, the owner may ask again, and would take a tombstone for a holder. Its release writes the tombstone.
    redis.call('SET', r.tombstone, '1', 'PX', r.late)
  else
    r.queue.requirePrimary() -- any other server may have been replaced, so its refusal would mean nothing
  end

  if refusal then
    return refusal
  end
  local reply = {'held', r.left < 0 and 0 or math.max(r.left, 1), metadata or ''}
  if r.unsubscribed == '1' then
    reply[4] = r.queue.ahead(r.me)
  end
  return reply
end
