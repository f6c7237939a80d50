-- Applies the quarantine, the check of a takeover and the copies to one lock.
--
-- Needs before it:
--   redisnode/time.lua        ms
--   redisnode/copies.lua      restored
--   redisnode/quarantine.lua  quarantine
--   redisnode/leases.lua      recordLease
--   redisnode/takeover.lua    takeover

-- Guard returns what protects one lock from a server that loses or evicts keys, or nil if the user has turned that off.
-- quarantine.lua, takeover.lua and copies.lua in package redisnode have the rules. Guard restores the lock key.
--
-- A check returns nil, or the reply that refuses the lock:
--
-- quarantine, ms, cause  the server grants nothing yet
-- takeover, ms, n        a holder has expired, but may be using a newer primary
local function Guard(of)
  local lock, leases, record, terms = of.lock, of.leases, of.record, of.terms
  if not record then
    return nil
  end
  local copies = restored(lock, of.hash, of.due)
  local guard = {copies = copies}

  function guard.quarantine()
    return quarantine(record, terms, copies)
  end

  -- takeover checks the holders that have expired. free says that the lock has no others.
  function guard.takeover(ttl, free)
    return not terms.blind and takeover(leases, terms, ttl, free) or nil
  end

  -- allowsHandOver makes both checks for a release, which must not fail. A waiter gets a copy only if it would remove it.
  function guard.allowsHandOver(waiter)
    local ok, refused = pcall(function()
      return guard.quarantine() or guard.takeover(waiter.ttl, true)
    end)
    return ok and not refused and not terms.blind and (not copies or waiter.keepsCopies)
  end

  -- recordLease records that an owner has the lock for ttl more milliseconds.
  function guard.recordLease(owner, ttl)
    recordLease(leases, terms, owner, ms() + ttl)
  end

  -- granted is recordLease for an exclusive lock that the script has just written. It also makes the copy.
  function guard.granted(owner, ttl)
    guard.recordLease(owner, ttl)
    if copies then
      copies.save(lock, ttl)
    end
  end

  return guard
end

