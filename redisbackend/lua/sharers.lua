-- The holders of a shared lock.
--
-- Needs before it:
--   redisnode/time.lua      time, ms
--   redisbackend/queue.lua  Queue
--   redisbackend/lock.lua   nextToken
--
-- Their scripts get two more keys and an argument before the usual ones:
--
-- records   hash: owner -> its grant, in the format of the lock key
-- expiries  sorted set of these owners, by the time at which their grants expire, in ms
-- publish   PUBLISH, or SPUBLISH in a Cluster that has it
--
-- The owner of a shared lock ends with "~<limit>". The lock key has the record that expires last. So it
-- exists for as long as any sharer holds the lock, and keeps out those who want it alone.
--
-- The lock key decides. Unless it has one of the records, they all are void. If it names a sharer without a
-- record, a release has granted it the lock, and that sharer is the only holder. Or the records were evicted, and
-- come back from their copies.

local unlimited = 2147483647

local function limitOf(owner)
  return tonumber(string.match(owner, '~([1-9]%d*)$') or '1')
end

-- Sharers removes the sharers that have expired, and returns an object for the others. Its field value
-- is the content of the lock key. limit is that of the holders, or nil unless the lock is shared. opened
-- says that this script has recorded the first of them.
--
-- The argument has the keys lock, records and expiries, and the keys places and order for Queue. Its field copies is a
-- result of Copies in redisnode/copies.lua, or nil if the server does not evict keys.
local function Sharers(of)
  local lock, records, expiries, places, order = of.lock, of.records, of.expiries, of.places, of.order
  local queue, copies = Queue(places, order), of.copies
  local self = {queue = queue}

  -- show brings the lock key up to date.
  local function show()
    local last = redis.call('ZRANGE', expiries, '-1', '-1', 'WITHSCORES')
    self.value = last[1] and redis.call('HGET', records, last[1])
    if not self.value then
      self.limit = nil
      redis.call('DEL', lock, records, expiries)
      return
    end
    self.limit = limitOf(last[1])
    redis.call('SET', lock, self.value, 'PXAT', string.format('%.0f', tonumber(last[2])))
    local life = string.format('%.0f', math.max(last[2] - ms(), 0) + 1000) -- they must outlive the lock key
    redis.call('PEXPIRE', records, life)
    redis.call('PEXPIRE', expiries, life)
  end

  -- extend keeps a sharer for at least ttl. It reports whether that is longer than before.
  local function extend(owner, ttl)
    local longer = redis.call('ZADD', expiries, 'GT', 'CH', string.format('%.0f', ms() + 1 + ttl), owner) == 1
    show()
    return longer
  end

  -- renew is extend for the caller itself, which also gets a copy. Another owner's client might never remove one.
  function self.renew(me, ttl)
    local longer = extend(me, ttl)
    if copies then
      copies.saveSharer(lock, me, redis.call('HGET', records, me), ttl)
    end
    return longer
  end

  local function drop(owner)
    redis.call('HDEL', records, owner)
    redis.call('ZREM', expiries, owner)
  end

  -- number returns the number of an owner, or nil if it is not among the sharers.
  function self.number(owner)
    return self.limit and string.match(redis.call('HGET', records, owner) or '', '^dl1 %S+ (%d+) ')
  end

  function self.remove(owner)
    drop(owner)
    show()
    if copies then
      copies.saveSharer(lock, owner, nil)
    end
    if copies and not self.value then
      copies.remove(lock)
    end
  end

  -- walk calls stop for each waiter with this limit that may enter, until it returns true. It returns nil
  -- then, or if a newcomer may enter too. Otherwise it returns the milliseconds until an obstacle expires.
  -- Readers never stand in each other's way, so walk saves looking whether they are alive.
  local function walk(limit, stop)
    local ahead, soonest, page, i = 0, math.huge, {}, 1
    while true do
      local room = limit - ahead
      if room == 0 then
        return soonest
      elseif limit < unlimited and self.limit and redis.call('ZRANGE', expiries, room - 1, room - 1)[1] then
        return math.min(soonest, redis.call('ZRANGE', expiries, '0', '0', 'WITHSCORES')[2] - ms() + 1)
      end
      if not page[i] then
        page, i = redis.call('ZRANGE', order, ahead, ahead + math.min(room, 64) - 1), 1
      end
      local owner = page[i]
      if not owner then
        return nil
      end
      i = i + 1
      local compatible = limitOf(owner) == limit
      local left = compatible and limit == unlimited and math.huge or (queue.find(owner) or {}).left
      if not left then
        queue.leave(owner)
      elseif not compatible then
        return left
      elseif stop(owner) then
        return nil
      else
        ahead, soonest = ahead + 1, math.min(soonest, left)
      end
    end
  end

  -- agreed returns the limit of the holders or, for a newcomer, of the oldest sharer that waits; or nil.
  function self.agreed(me)
    if self.limit or redis.call('HGET', places, me) then
      return self.limit
    end
    for _, owner in ipairs(redis.call('ZRANGE', order, '0', '-1')) do
      if limitOf(owner) > 1 and queue.find(owner) then
        return limitOf(owner)
      end
    end
  end

  -- wait returns nil if the owner may enter, and otherwise the time after which it should ask again.
  function self.wait(me)
    return walk(limitOf(me), function(owner) return owner == me end)
  end

  -- wake notifies the first waiter that may enter, or all. They ask for the lock themselves.
  function self.wake(all)
    local head, told = queue.first(), {}
    if not head or self.value and not self.limit then
      return
    end
    walk(self.limit or limitOf(head.owner), function(owner)
      local waiter = queue.find(owner)
      if waiter and not told[waiter.client] then
        told[waiter.client] = true
        redis.pcall(of.publish, queue.message(waiter))
      end
      return not all
    end)
  end

  -- enter gives the lock to an owner that may enter, or has it already. It returns the number, as nextToken does.
  function self.enter(clock, me, ttl, metadata)
    local number = self.number(me)
    if not number then -- otherwise a reply was lost, or a release has granted the lock
      self.opened = self.opened or not self.limit
      local record
      number, record = nextToken(clock, me, ttl, metadata)
      if not number then
        return nil
      end
      if not self.limit then
        redis.call('DEL', records, expiries)
      end
      redis.call('HSET', records, me, record)
    end
    self.renew(me, ttl)
    queue.leave(me)
    self.wake(self.opened) -- the release of an exclusive lock notifies only one
    return number
  end

  self.value = redis.call('GET', lock)
  local left = math.max(redis.call('PTTL', lock), 0)
  -- ms keeps its result in time. It must read the clock again after PTTL, so that their sum is not too small.
  time = nil
  local owner = string.match(self.value or '', '^dl1 (%S+) %d+ %d+ %d+ ') or ''
  local record = redis.call('HGET', records, owner) -- like the next call, it fails if the key has foreign data
  local last = redis.call('ZRANGE', expiries, '-1', '-1', 'WITHSCORES')[2]
  if limitOf(owner) == 1 then
    return self
  end
  self.limit = limitOf(owner)
  if record ~= self.value or not last then
    self.opened = true
    redis.call('DEL', records, expiries)
    for other, sharer in pairs(copies and copies.sharers(lock) or {}) do
      redis.call('HSET', records, other, sharer.record)
      redis.call('ZADD', expiries, sharer.expiry, other)
    end
    redis.call('HSET', records, owner, self.value)
    extend(owner, left)
    return self
  end

  -- A key that moves to another server keeps the time that it has left, whatever the clock there says.
  -- The scores must follow it.
  local skew = ms() + left - last
  if math.abs(skew) > 1 then
    local all = redis.call('ZRANGE', expiries, '0', '-1', 'WITHSCORES')
    for i = 1, #all, 2 do
      redis.call('ZADD', expiries, string.format('%.0f', all[i + 1] + skew), all[i])
    end
  end
  local expired = redis.call('ZRANGE', expiries, '-inf', string.format('(%.0f', ms()), 'BYSCORE')
  for _, sharer in ipairs(expired) do
    drop(sharer)
  end
  if expired[1] then
    show()
  end
  return self
end
