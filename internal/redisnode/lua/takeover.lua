-- Keeps an expired lock closed on a primary that may have been replaced. redisbackend/takeover.go gives the reason.
--
-- Needs before it:
--   redisnode/script.go       defaultLength, overlap
--   redisnode/time.lua        ms
--   redisnode/quarantine.lua  replication, replicationHas
--   redisnode/leases.lua      solitude
--
-- leases  sorted set: the owners that have not released the lock, by the time at which they expire
-- terms   see quarantine.lua
--
-- All times are in milliseconds.

-- takeover returns nil if no owner that has expired here can still hold the lock on a newer primary.
-- Otherwise it returns the reply {'takeover', the longest time for which it refuses, the number
-- of replicas that could tell}.
--
-- ttl   that the caller wants; the rest of the pause after a promotion is the time for which an old primary may answer
-- free  whether the lock has no holder here
--
-- The first call after an expiry adds the member "~<replication offset>", which sorts after the owner.
-- A replica that acknowledges a later offset has still followed this server after the expiry.
local function takeover(leases, terms, ttl, free)
  local now, first = ms(), redis.call('ZRANGE', leases, '0', '0', 'WITHSCORES')[2]
  if not first then
    return nil
  end
  local expired = {}
  if first ~= 'inf' and tonumber(first) <= now then -- Redis 6.0 has no BYSCORE
    expired = redis.call('ZRANGE', leases, '0', '-1', 'WITHSCORES')
    while expired[#expired] == 'inf' or tonumber(expired[#expired]) > now do
      table.remove(expired)
      table.remove(expired)
    end
  end
  local expiry, asked -- of the last owner, and the offset after it
  for i = 1, #expired, 2 do
    asked = string.match(expired[i], '^~(%d+)$')
    if not asked then
      expiry = expired[i + 1]
    end
  end
  local answers = (terms.chosen or defaultLength + overlap) - math.min(tonumber(ttl), terms.chosen or defaultLength)
  local left = expiry and tonumber(expiry) + answers - now or 0
  if left > 0 and not replicationHas('repl_backlog_active:0') -- 0: it has had no replica
    and redis.call('ZRANGE', leases, '-1', '-1')[1] ~= solitude() then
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

