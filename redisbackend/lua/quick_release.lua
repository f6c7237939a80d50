-- The usual case of release in lock.lua, which then need not be created; see quickFirst in scripts.go.
--
-- Needs nothing before it.

-- quick releases a lock that nobody waits for, as release in lock.lua would. In any other case it writes nothing,
-- and returns nil. The grant has removed the leases of all other owners.
-- Its keys, arguments and reply are those of release.
local function quick(KEYS, ARGV)
  local order, lock, leases, hash, due = KEYS[2], KEYS[3], KEYS[6], KEYS[8], KEYS[9]
  local start, late = 'dl1 ' .. ARGV[1] .. ' ', ARGV[2]
  if late ~= '0' or redis.call('PTTL', order) ~= -2 or string.sub(redis.call('GET', lock) or '', 1, #start) ~= start then
    return nil
  end
  redis.call('DEL', lock, leases or lock)
  if hash then
    redis.call('HDEL', hash, lock)
    redis.call('ZREM', due, lock)
  end
  return 1
end

