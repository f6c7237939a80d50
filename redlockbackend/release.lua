-- Removes a lock from this node if it belongs to this try, or to an earlier try of the same
-- owner. Then it announces the release.
--
-- KEYS[1]  lock key
-- KEYS[2]  the owner's tombstone
-- ARGV[1]  owner
-- ARGV[2]  try
-- ARGV[3]  lifetime of a tombstone in milliseconds if an earlier request of this owner may
--          still arrive, otherwise 0
-- ARGV[4]  channel for the releases of the bucket
-- ARGV[5]  name of the lock
-- ARGV[6]  "*" if waiters should ask this node first, otherwise empty
-- reply    1 if the lock was removed, 0 if the owner did not have it
--
-- Redis runs a script atomically, so the lock cannot pass to another owner between the
-- comparison and the removal. The tombstone of a later try is not replaced. If the user may
-- not PUBLISH, waiters only learn of the release later, so that error is ignored.
local try = tonumber(ARGV[2])
if ARGV[3] ~= '0' and tonumber(redis.call('GET', KEYS[2]) or -1) <= try then
  redis.call('SET', KEYS[2], ARGV[2], 'PX', ARGV[3])
end
local owner, t = string.match(redis.call('GET', KEYS[1]) or '', '^dl1 (%S+)%.(%d+) ')
if owner ~= ARGV[1] or tonumber(t) > try then
  return 0
end
redis.call('DEL', KEYS[1])
redis.pcall('PUBLISH', ARGV[4], ARGV[1] .. '.' .. ARGV[2] .. ARGV[6] .. ' ' .. ARGV[5])
return 1
