-- now returns the server's time in microseconds, as text: Lua would print a number with too few digits.
-- All calls in one run of a script get the same time.
local time
local function now()
  if not time then
    local t = redis.call('TIME')
    time = t[1] .. string.sub('00000' .. t[2], -6)
  end
  return time
end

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

-- ms returns the time of now in milliseconds, as a number.
local function ms()
  return tonumber(string.sub(now(), 1, -4))
end
