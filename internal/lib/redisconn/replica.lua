-- The first part of the scripts that can answer without a write.
--
-- onReplica returns the error READONLY on a replica, and otherwise nil. A client can still be
-- connected to a primary that was demoted. Its data may be old, so its answer means nothing, and
-- only this error makes go-redis connect anew. The write's condition fails on a primary.
local function onReplica(key)
  local reply = redis.pcall('SET', key, '', redis.call('PTTL', key) == -2 and 'XX' or 'NX', 'PX', 1)
  return reply and string.find(reply.err or '', 'READONLY', 1, true) and reply or nil
end

