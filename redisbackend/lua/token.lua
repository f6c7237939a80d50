-- nextToken returns the number for a fencing token, and a value for the lock key that has this number.
-- It returns nil if the clock key has foreign data. last is the content of that key, if the caller has read it.
--
-- The number is the server's time in units of 10 µs, or the last number + 1 if that is larger. A counter
-- alone would start again after a loss of data.
local function nextToken(clock, owner, ttl, metadata, last)
  last = last or redis.call('GET', clock) or '0'
  last = string.find(last, '^%d+$') and tonumber(last)
  if not last or last >= 2 ^ 53 then
    return nil
  end
  local number, since = string.sub(now(), 1, -2), string.sub(now(), 1, -4)
  if last >= tonumber(number) then
    number = string.format('%.0f', last + 1)
  end
  redis.call('SET', clock, number)
  return number, 'dl1 ' .. owner .. ' ' .. number .. ' ' .. since .. ' ' .. ttl .. ' ' .. metadata
end

