-- The server's clock.
--
-- Needs nothing before it.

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

-- ms returns the time of now in milliseconds, as a number.
local function ms()
  return tonumber(string.sub(now(), 1, -4))
end

