-- The first part of the scripts that use the queue. A call has these keys:
--
-- places     hash: owner -> "<seen> <life> <poll> <client> <ttl> <metadata>"
-- queue      sorted set of the waiters' owners, by time of arrival
-- lock
-- clock      the last number of a lock in the bucket
-- tombstone  of the caller
-- record     for quarantine.lua; only with a quarantine
-- leases     for takeover.lua; only with a quarantine

local sharers -- nil, unless sharers.lua follows

-- now returns the server's time in microseconds, as text: Lua would print a number with
-- too few digits.
local time
local function now()
  if not time then
    local t = redis.call('TIME')
    time = t[1] .. string.sub('00000', #t[2]) .. t[2]
  end
  return time
end

local function ms()
  return tonumber(string.sub(now(), 1, -4))
end

-- grant gives a free lock to an owner and returns its number, or nil if the clock key has
-- foreign data. The number is the server's time in units of 10 µs, or the last number + 1 if
-- that is larger. A counter alone would start again after a loss of data. last is the content
-- of the clock key, if the caller has read it. The second result is the value for the lock key; if
-- lock is nil, the caller stores that.
local function grant(lock, clock, owner, ttl, metadata, last)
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
  local value = 'dl1 ' .. owner .. ' ' .. number .. ' ' .. since .. ' ' .. ttl .. ' ' .. metadata
  if lock then
    redis.call('SET', lock, value, 'PX', ttl)
  end
  return number, value
end

-- waiters returns the functions for a queue. Lua creates functions anew in each run of a script,
-- and a lock without waiters should not pay for that.
local function waiters(places, queue)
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

  return remaining, leave, first
end

