-- quick grants a lock that nobody holds or waits for, and that needs no copy, as acquire in lock.lua would. In any other
-- case it writes nothing, and returns nil.
local function quick(KEYS, ARGV, merged)
  local order, lock, clock, tombstone, leases, record, hash = KEYS[2], KEYS[3], KEYS[4], KEYS[5], KEYS[6], KEYS[7], KEYS[8]
  local me, ttl, late, metadata = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
  if hash or late == 'withdrawn' or redis.call('GET', lock) or redis.call('PTTL', order) ~= -2 or redis.call('GET', tombstone) then
    return nil
  end
  local terms = record and Terms(ARGV, 7)
  if record and (quarantine(record, terms, false) or needsLeases(terms) and redis.call('PTTL', leases) ~= -2) then
    return nil
  end

  local last = redis.call('GET', clock) or not merged and '0' -- see acquire
  if not last then
    return nil
  end
  local number, grant = nextToken(clock, me, ttl, metadata, last)
  if number then
    redis.call('SET', lock, grant, 'PX', ttl)
    if record then
      recordLease(leases, terms, me, ms() + ttl)
    end
  end
  return number
end

