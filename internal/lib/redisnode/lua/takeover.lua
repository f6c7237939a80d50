-- A part of the scripts that grant or renew locks. redisbackend/quarantine.go gives the reason.
--
-- leases  sorted set: the owners that have not released the lock, by the time at which they expire
-- length  of a quarantine
--
-- All times are in milliseconds.

-- recordLease adds an owner to leases. expiry must not be later than that of the lock, so the caller
-- reads the clock before it writes the lock.
local function recordLease(leases, length, owner, expiry)
  redis.call('ZADD', leases, 'GT', string.format('%.0f', expiry), owner)
  redis.call('PEXPIRE', leases, length)
end

-- takeover returns nil if no owner that has expired here can still hold the lock on a newer primary.
-- Otherwise it returns the reply {'takeover', the longest time for which it refuses, the number
-- of replicas that could tell}.
--
-- overlap  how long an old primary may answer after a promotion
-- free     whether the lock has no holder here
--
-- The first call after an expiry adds the member "~<replication offset>", which sorts after the owner.
-- A replica that acknowledges a later offset has still followed this server after the expiry.
local replication -- the reply to INFO, which cannot change during a script
local function takeover(leases, overlap, now, free)
  if redis.call('PTTL', leases) == -2 then
    return nil
  end
  local expired = redis.call('ZRANGE', leases, '-inf', string.format('%.0f', now), 'BYSCORE', 'WITHSCORES')
  local expiry, asked -- of the last owner, and the offset after it
  for i = 1, #expired, 2 do
    asked = string.match(expired[i], '^~(%d+)$')
    if not asked then
      expiry = expired[i + 1]
    end
  end
  local left = expiry and tonumber(expiry) + overlap - now or 0
  replication = replication or left > 0 and redis.call('INFO', 'replication')
  if left > 0 and not string.find(replication, 'repl_backlog_active:0', 1, true) then -- 0: it has had no replica
    if not asked then
      asked = string.match(replication, 'master_repl_offset:(%d+)') or '0'
      redis.call('ZADD', leases, expiry, '~' .. asked)
    end
    local replicas, behind = 0, false
    for offset in string.gmatch(replication, 'state=online,offset=(%d+)') do
      replicas, behind = replicas + 1, behind or tonumber(offset) <= tonumber(asked)
    end
    if replicas == 0 or behind then
      return {'takeover', left, replicas}
    end
  end

  if free then -- a client without this script releases locks, but leaves their records
    redis.call('DEL', leases)
    return nil
  end
  for i = 1, #expired, 2 do
    redis.call('ZREM', leases, expired[i])
  end
  return nil
end

