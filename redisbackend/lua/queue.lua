-- The queue of a lock's waiters. wait.go describes how they get the lock.
--
-- Needs before it:
--   redisnode/time.lua  now

-- Queue returns the waiters of a lock. Lua creates functions anew in each run of a script, so they are
-- inside Queue, where a lock without waiters does not pay for them.
--
-- places  hash: owner -> "<seen> <life> <poll> <client> <ttl> <metadata>"
-- order   sorted set of these owners, by time of arrival
local function Queue(places, order)
  local queue, maxLife = {}, 3000

  -- parse returns the waiter that has a place, or nil if the place has expired or is malformed. left
  -- is the milliseconds until it expires, and age those since its last poll.
  function queue.parse(owner, place)
    local seen, life, poll, client, ttl, metadata = string.match(place or '', '^(%d+) (%d+) (%d+) (%S+) ([1-9]%d*) (.*)$')
    if not seen or #ttl > 12 then
      return nil
    end
    local age = (now() - seen) / 1000
    local left = math.ceil(math.min(tonumber(life), maxLife) - age)
    if left <= 0 then
      return nil
    end
    return {
      owner = owner, left = left, age = age, poll = poll, client = client, ttl = ttl, metadata = metadata,
      keepsCopies = string.sub(life, 1, 1) == '0', -- older clients read the same number
    }
  end

  -- find returns the waiter for an owner, or nil.
  function queue.find(owner)
    return queue.parse(owner, redis.call('HGET', places, owner))
  end

  function queue.leave(owner)
    redis.call('HDEL', places, owner)
    redis.call('ZREM', order, owner)
  end

  -- sample returns a random owner and its place, or nil.
  --
  -- Redis 6.0 has no HRANDFIELD, and the ACL rules allow no command that counts the waiters. So sample doubles
  -- a bound until it covers the queue, and picks a rank below it. That hits a waiter more often than not. The
  -- clock picks the rank, since math.random returns the same numbers in each run of a script there.
  function queue.sample()
    local field = redis.pcall('HRANDFIELD', places, '1', 'WITHVALUES')
    if field and field[1] then
      return field[1], field[2]
    end
    local bound = 1
    while redis.call('ZRANGE', order, bound, bound)[1] do
      bound = 2 * bound
    end
    local rank = tonumber(string.sub(now(), -6)) % bound
    local owner = redis.call('ZRANGE', order, rank, rank)[1]
    return owner, owner and redis.call('HGET', places, owner)
  end

  -- join gives an owner a place, or keeps its place alive. It reports whether the owner is new.
  function queue.join(owner, place)
    local new = redis.call('ZADD', order, 'NX', now(), owner) == 1
    redis.call('HSET', places, owner, now() .. ' ' .. place)
    redis.call('PEXPIRE', order, maxLife)
    redis.call('PEXPIRE', places, maxLife)
    if not new then -- check one place, or dead waiters would pile up behind a leader that stays for months
      local other, otherPlace = queue.sample()
      if other and not queue.parse(other, otherPlace) then
        queue.leave(other)
      end
    end
    return new
  end

  -- first returns the first waiter, or nil. It removes the expired places before it.
  function queue.first()
    while true do
      local owner = redis.call('ZRANGE', order, '0', '0')[1]
      local waiter = owner and queue.find(owner)
      if waiter or not owner then
        return waiter
      end
      queue.leave(owner)
    end
  end

  -- ahead counts the waiters before an owner, up to 100.
  function queue.ahead(me)
    local owners = redis.call('ZRANGE', order, '0', '99')
    for i, owner in ipairs(owners) do
      if owner == me then
        return i - 1
      end
    end
    return #owners
  end

  -- message returns the channel and the text that wake a waiter. number is that of its lock, or nil
  -- if the waiter must ask for the lock.
  function queue.message(waiter, number)
    local bucket, name = string.match(order, '^([^}]*}:)queue:(.*)$')
    return bucket .. 'inbox:' .. waiter.client, waiter.owner .. '.' .. waiter.poll .. ' ' .. (number or '0') .. ' ' .. name
  end

  -- requirePrimary changes nothing, but fails on a server that takes no writes.
  function queue.requirePrimary()
    redis.call('ZREM', order, '')
  end

  return queue
end
