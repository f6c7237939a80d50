-- The first part of the scripts that can answer without a write.
--
-- Needs nothing before it.
--
-- onReplica returns nil on a primary that takes writes. Any other server may have been replaced, so its data may
-- be old, and its answer means nothing. onReplica then returns the server's error. A replica says READONLY, which
-- makes go-redis connect anew. An old primary that is not yet demoted says NOREPLICAS, or MISCONF if its disk has
-- failed too.
--
-- The write changes nothing, since its condition fails. A full server passes, since Redis checks its memory last.
local function onReplica(key)
  local reply = redis.pcall('SET', key, '', redis.call('PTTL', key) == -2 and 'XX' or 'NX', 'PX', 1)
  return reply and reply.err and not string.find(reply.err, 'OOM command not allowed', 1, true) and reply or nil
end

