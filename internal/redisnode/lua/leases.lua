-- Records the holders of a lock beyond their expiry, in the sorted set leases. takeover.lua reads that set.
-- terms is a result of Terms in quarantine.lua.
--
-- Needs before it:
--   redisnode/script.go       defaultLength, overlap
--   redisnode/quarantine.lua  replicationHas

-- solitude returns nil if a replica is connected, and otherwise a member for leases that changes when one has come.
local function solitude()
  local stats = replicationHas('connected_slaves:0') and redis.call('INFO', 'stats') or ''
  local full, partial = string.match(stats, 'sync_full:(%d+).-sync_partial_ok:(%d+)')
  return full and '=' .. full .. '.' .. partial
end

-- recordLease adds an owner to leases. expiry must not be later than that of the lock, so the caller reads the clock
-- before it writes the lock. If no replica can have copied the first lease, as after a backup, the set says so.
local function recordLease(leases, terms, owner, expiry)
  if terms.blind or not terms.chosen and not replicationHas('repl_backlog_active:1') then -- it has had no replica
    return
  end
  local alone = not terms.chosen and replicationHas('connected_slaves:0') and redis.call('PTTL', leases) == -2 and solitude()
  if alone then
    redis.call('ZADD', leases, '+inf', alone)
  end
  redis.call('ZADD', leases, string.format('%.0f', expiry), owner)
  redis.call('PEXPIRE', leases, string.format('%.0f', 2 * (terms.chosen or defaultLength + overlap)))
end

