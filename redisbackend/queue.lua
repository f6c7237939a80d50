-- The first part of acquire.lua, release.lua and inspect.lua: their keys and functions.
local places = KEYS[1]    -- hash: owner -> "<seen> <life> <poll> <client> <ttl> <metadata>"
local queue = KEYS[2]     -- sorted set of the waiters' owners, by time of arrival
local lock = KEYS[3]
local clock = KEYS[4]     -- the last number of a lock in the bucket
local tombstone = KEYS[5] -- of the caller
local record = KEYS[6]    -- for quarantine.lua; nil without a quarantine

-- now returns the server's time in microseconds, as text: Lua would print a number with
-- too few digits.
local time
local function now()
  if not time then
    local t = redis.call('TIME')
    time = t[1] .. string.format('%06d', t[2])
  end
  return time
end

local function milliseconds()
  return tonumber(string.sub(now(), 1, -4))
end

-- remaining returns the milliseconds until a place expires, and those since its last poll.
-- A place with which no lock could be granted has expired.
local function remaining(place)
  local seen, life, ttl = string.match(place or '', '^(%d+) (%d+) %d+ %S+ ([1-9]%d*) ')
  if not seen or #ttl > 12 then
    return 0
  end
  local age = (now() - seen) / 1000
  return math.ceil(math.min(life, 3000) - age), age
end

-- leave removes a waiter.
local function leave(owner)
  redis.call('HDEL', places, owner)
  redis.call('ZREM', queue, owner)
end

-- first returns the first waiter and its place, or nil. It removes expired places before it.
local function first()
  while true do
    local owner = redis.call('ZRANGE', queue, '0', '0')[1]
    if not owner then
      return nil
    end
    local place = redis.call('HGET', places, owner)
    if remaining(place) > 0 then
      return owner, place
    end
    leave(owner)
  end
end

-- grant gives the free lock to an owner and returns its number, or nil if the clock key has
-- foreign data. The number is the server's time in units of 10 µs, or the last number + 1 if
-- that is larger. A counter alone would start again after a loss of data.
local function grant(owner, ttl, metadata)
  local last = tonumber(string.match(redis.call('GET', clock) or '0', '^%d+$'))
  if not last or last >= 2 ^ 53 then
    return nil
  end
  local number, since = string.sub(now(), 1, -2), string.sub(now(), 1, -4)
  if last >= tonumber(number) then
    number = string.format('%.0f', last + 1)
  end
  redis.call('SET', clock, number)
  redis.call('SET', lock, 'dl1 ' .. owner .. ' ' .. number .. ' ' .. since .. ' ' .. ttl .. ' ' .. metadata, 'PX', ttl)
  return number
end

