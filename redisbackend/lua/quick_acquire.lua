-- The usual case of acquire in lock.lua, which then need not be created; see quickFirst in scripts.go.
--
-- Needs before it:
--   redisnode/script.go  defaultLength, overlap
--   redisnode/quick.lua  isOpen, copyIsNew

-- quick grants a lock in the usual case: nobody holds it or waits for it, and the server is open.
-- It does what acquire in lock.lua would do then. In any other case it writes nothing, and returns nil.
-- Its keys, arguments and reply are those of acquire.
local clock -- merged calls share this
local function quick(KEYS, ARGV, merged)
  local call, find, sub = redis.call, string.find, string.sub
  local order, lock, counter, tombstone, leases = KEYS[2], KEYS[3], KEYS[4], KEYS[5], KEYS[6]
  local record, hash, due = KEYS[7], KEYS[8], KEYS[9]
  local me, ttl, late, metadata, chosen, blind = ARGV[1], ARGV[2], ARGV[3], ARGV[4], ARGV[7], ARGV[8] == '1'
  if blind or late == 'withdrawn' or call('PTTL', order) ~= -2 or call('GET', lock) or call('GET', tombstone) then
    return nil
  end
  if not clock then
    local time = call('TIME')
    clock = time[1] .. sub('00000' .. time[2], -6, -2) -- in the unit of numbers
  end
  local since = sub(clock, 1, -3)

  local open, info
  if record then
    open, info = isOpen(record, since, chosen, hash)
    if not open then
      return nil
    end
  end
  local recordsLease = record and (chosen or find(info, 'backlog_active:1', 1, true)) -- see leases.lua
  if recordsLease and (call('PTTL', leases) ~= -2 or not chosen and find(info, 'connected_slaves:0', 1, true)) then
    return nil
  end
  if hash and not copyIsNew(hash, due, lock, since) then
    return nil
  end
  local last = call('GET', counter) or not merged and '0' -- see nextToken
  if not (last and find(last, '^%d+$')) or last - clock >= 0 then
    return nil
  end

  local grant = 'dl1 ' .. me .. ' ' .. clock .. ' ' .. since .. ' ' .. ttl .. ' ' .. metadata
  local expiry = (recordsLease or hash) and string.format('%.0f', since + ttl)
  call('SET', counter, clock)
  call('SET', lock, grant, 'PX', ttl)
  if recordsLease then
    call('ZADD', leases, expiry, me)
    call('PEXPIRE', leases, string.format('%.0f', 2 * (chosen or defaultLength + overlap)))
  end
  if hash then
    call('HSET', hash, lock, expiry .. ' ' .. grant)
    call('ZADD', due, expiry, lock)
  end
  return clock
end

