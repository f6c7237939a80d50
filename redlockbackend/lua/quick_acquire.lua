-- The usual case of acquire.lua: the node is open, nobody holds the lock or waits for it, and the number is close to the
-- node's time. This block does what that script would do then. In any other case it writes nothing, and that script follows.
-- Its keys and arguments are those of acquire.lua. For merged, see redisconn.Mergeable.
--
-- Needs before it:
--   redlockbackend/scripts.go  merged
--   redisnode/quick.lua        isOpen, copyIsNew
do
  local call = redis.call
  local lock, clockKey, tombstone, queue, record, hash, due = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5], KEYS[6], KEYS[7]
  local proposal, ttl, yields, chosen, blind = ARGV[3], ARGV[4], ARGV[8] == '1', ARGV[10], ARGV[11] == '1'
  local counter = call('GET', clockKey) or not merged and '0'
  if not counter then -- only a call that was routed alone creates the clock, so this may be the wrong server
    return nil
  end
  if not (blind or call('GET', lock) or call('GET', tombstone) or yields and redis.pcall('PTTL', queue) ~= -2) then
    local time, proposed = call('TIME'), tonumber(proposal)
    local since = time[1] .. string.sub('00000' .. time[2], -6, -4)
    local ms = tonumber(since)
    local accepts = string.find(counter, '^%d+$') and proposed > tonumber(counter) and math.abs(proposed / 100 - ms) < 1000
    local runID = accepts and record and isOpen(record, ms, chosen ~= '0' and chosen, hash)
    local value = 'dl1 ' .. ARGV[1] .. '.' .. ARGV[2] .. ' ' .. proposal .. ' ' .. since .. ' ' .. ttl .. ' ' .. ARGV[5]
    if accepts and (runID or not record) and (not hash or copyIsNew(hash, due, lock, ms))
      and redis.pcall('SET', lock, value, 'PX', ttl).ok then
      call('SET', clockKey, proposal)
      if hash then
        local expiry = string.format('%.0f', ms + ttl)
        call('HSET', hash, lock, expiry .. ' ' .. value)
        call('ZADD', due, expiry, lock)
      end
      return {'accepted', proposal}, runID
    end
  end
end

