-- The formats of numbers and values, for the scripts that write a lock.
--
-- Needs nothing before it.

-- decimal returns the digits of a whole number. Lua's own conversion may give 1e+14 or 5.0.
local function decimal(number)
  return string.format('%.0f', number)
end

-- lockValue returns the content of a lock key; see redisnode.Value. All arguments are text.
local function lockValue(owner, try, number, since, ttl, metadata)
  return 'dl1 ' .. owner .. '.' .. try .. ' ' .. number .. ' ' .. since .. ' ' .. ttl .. ' ' .. metadata
end

-- readCounter returns the largest number that was accepted in a bucket, or false for foreign data.
local function readCounter(clockKey)
  local text = redis.call('GET', clockKey) or '0'
  local counter = string.find(text, '^%d+$') and tonumber(text)
  return counter and counter < 2 ^ 53 and counter or false
end
