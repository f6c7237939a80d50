-- The copies that protect locks and marks from eviction.
--
-- Needs before it:
--   redisnode/time.lua  ms

-- Copies returns the copies of locks and marks on a server that may evict keys, or nil if it has none. Each script
-- first restores a missing key from its copy, and then goes on as on any other server.
--
-- hash  has no expiry, so the volatile policies never evict it. look.lua creates it, with the field ''.
-- due   sorted set of its other fields, by the time in milliseconds at which they expire
--
-- docs/wire.md describes the fields.
local function Copies(hash, due)
  local state, policy = string.match(hash and redis.call('HGET', hash, '') or '', '^(%a+) (.*)$')
  if not state then
    return nil
  end
  local copies = {policy = policy, lossy = state == 'lossy'}

  -- read returns the content of a field and its expiry, unless that has passed.
  local function read(field)
    local expiry, content = string.match(redis.call('HGET', hash, field) or '', '^(%d+) (.*)$')
    if expiry and tonumber(expiry) > ms() then
      return content, tonumber(expiry)
    end
  end

  function copies.remove(field)
    redis.call('HDEL', hash, field)
    redis.call('ZREM', due, field)
  end

  -- removeExpired removes up to n fields that have expired.
  function copies.removeExpired(n)
    local first = redis.call('ZRANGE', due, '0', n - 1, 'WITHSCORES')
    for i = 1, #first, 2 do
      if tonumber(first[i + 1]) > ms() then
        break
      end
      copies.remove(first[i])
    end
  end

  -- write removes more expired fields than it adds. Once the server has stopped evicting, it lets the hash run empty.
  local function write(field, content, expiry)
    if policy == 'noeviction' then
      return copies.remove(field)
    end
    expiry = string.format('%.0f', expiry)
    redis.call('HSET', hash, field, expiry .. ' ' .. content)
    redis.call('ZADD', due, expiry, field)
    copies.removeExpired(2)
  end

  -- save copies a key that the script has just given this ttl.
  function copies.save(key, ttl)
    write(key, redis.call('GET', key), ms() + ttl)
  end

  -- The copy of a shared lock only says "shared". Its holders are grouped by the first character of their owners, so that
  -- a script can find them all without reading the whole hash, and change one without writing all.
  local function readGroup(lock, initial)
    local field, group = '{' .. initial .. lock, {}
    for owner, sharer in pairs(cjson.decode(read(field) or '{}')) do
      group[owner] = tonumber(sharer.expiry) > ms() and sharer or nil
    end
    return group, field
  end

  -- sharers returns the holders of a shared lock: owner -> {record, expiry}.
  function copies.sharers(lock)
    local all = {}
    if read(lock) == 'shared' then
      for initial in string.gmatch('-0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ_abcdefghijklmnopqrstuvwxyz', '.') do
        for owner, sharer in pairs((readGroup(lock, initial))) do
          all[owner] = sharer
        end
      end
    end
    return all
  end

  -- saveSharer keeps a holder's record for at least ttl. Without a record, it removes the holder.
  function copies.saveSharer(lock, owner, record, ttl)
    local group, field = readGroup(lock, string.sub(owner, 1, 1))
    local expiry = record and math.max(ms() + 1 + ttl, tonumber(group[owner] and group[owner].expiry or 0))
    group[owner] = record and {record = record, expiry = string.format('%.0f', expiry)} or nil
    if not next(group) then
      return copies.remove(field)
    end
    local _, last = read(lock)
    last = math.max(last or 0, expiry or 0)
    write(field, cjson.encode(group), last)
    write(lock, 'shared', last)
  end

  -- restore brings an evicted key back.
  function copies.restore(key)
    if redis.call('PTTL', key) ~= -2 then
      return
    end
    local value, expiry = read(key)
    if value == 'shared' then -- the key has the record that expires last
      value, expiry = nil, 0
      for _, sharer in pairs(copies.sharers(key)) do
        if tonumber(sharer.expiry) > expiry then
          value, expiry = sharer.record, tonumber(sharer.expiry)
        end
      end
    end
    if value then
      redis.call('DEL', key) -- a full server allows this first write, and then the next
      redis.call('SET', key, value, 'PX', string.format('%.0f', expiry - ms()))
    end
  end

  return copies
end

-- restored is Copies for a script that needs this key.
local function restored(key, hash, due)
  local copies = hash and Copies(hash, due)
  if copies then
    copies.restore(key)
  end
  return copies
end

