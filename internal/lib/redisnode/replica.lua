-- The first part of the scripts that can refuse without a write.
--
-- onReplica returns the error READONLY on a replica, and otherwise nil. A client can still be
-- connected to a primary that was demoted. Its data may be old, so its refusal means nothing, and
-- only this error makes go-redis connect anew. The write is invalid, so a primary ignores it.
local function onReplica(key)
  local reply = redis.pcall('PEXPIRE', key, 'never')
  return string.find(reply.err, 'READONLY', 1, true) and reply or nil
end

