-- Guard returns the checks of a quarantine for one lock. quarantine.lua and takeover.lua in package redisnode
-- have the rules. A check returns nil, or the reply that refuses the lock:
--
-- quarantine, ms, began  the server grants nothing yet; began is 1 if that is new
-- takeover, ms, n        a holder has expired, but may be using a newer primary
local function Guard(record, leases, length)
  local guard = {}

  -- quarantine checks the server, and begins a quarantine if one is due. The second result tells that.
  function guard.quarantine()
    local left, began = quarantine(record, length, ms(), true)
    return left > 0 and {'quarantine', left, began and 1 or 0} or nil, began
  end

  -- takeover checks the holders that have expired. free says that the lock has no others.
  function guard.takeover(ttl, free)
    return takeover(leases, length - ttl, ms(), free)
  end

  -- allowsHandOver makes both checks for a release, which must neither fail nor begin a quarantine.
  function guard.allowsHandOver(ttl)
    local ok, refused = pcall(function()
      return quarantine(record, length, ms(), false) > 0 or guard.takeover(ttl, true)
    end)
    return ok and not refused
  end

  -- recordLease records that an owner has the lock for ttl more milliseconds.
  function guard.recordLease(owner, ttl)
    recordLease(leases, length, owner, ms() + ttl)
  end

  return guard
end
