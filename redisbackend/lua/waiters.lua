-- Counts the waiters of a lock.
--
-- Needs before it:
--   redisbackend/queue.lua  Queue
--
-- KEYS  places, [lock]
-- ARGV  none

-- waiters returns the number of waiters whose places have not expired. Only a merged call needs lock.
local function waiters(KEYS, _, merged)
  local places, lock = KEYS[1], KEYS[2]
  if merged and redis.call('PTTL', lock) == -2 then -- the lock may be on another server
    return nil
  end
  local all, count = redis.call('HVALS', places), 0
  local queue = all[1] and Queue(places)
  for _, place in ipairs(all) do
    if queue.parse(nil, place) then
      count = count + 1
    end
  end
  return count
end
