-- The part that the renewals of exclusive and shared locks have in common. extend.lua describes the keys and arguments.
--
-- Needs before it:
--   redisnode/time.lua        ms
--   redisnode/quarantine.lua  Terms
--   redisnode/leases.lua      recordLease

-- Renewal reads what Guard.Extend has added after so many keys and arguments.
local function Renewal(keys, args)
  local more, asksPolicy, terms = #KEYS - keys, ARGV[args + 1] == '1', Terms(ARGV, args + 2)
  local leases = more % 2 == 1 and KEYS[#KEYS]
  local renewal = more >= 2 and {hash = KEYS[keys + 1], due = KEYS[keys + 2]} or {}
  local time = leases and ms()

  -- finish returns the reply of a renewal that has succeeded. ttl is false if the lock had more time left. The reply is
  -- 2 if the server may evict the lock, and no copy was kept. The client then looks at the record, and renews again.
  function renewal.finish(owner, ttl, copies)
    if leases and ttl then
      recordLease(leases, terms, owner, time + ttl)
    end
    local unprotected = asksPolicy and not (copies and copies.policy ~= 'noeviction')
      and not string.find(redis.call('INFO', 'memory'), 'maxmemory_policy:noeviction', 1, true)
    return unprotected and 2 or 1
  end

  return renewal
end

