-- Adds the copies of other buckets to the first one; see gather.go. One run visits at most limit copies.
--
-- Needs before it:
--   redisnode/gather.go   limit
--   redisnode/time.lua    ms
--   redisnode/copies.lua  Copies
--
-- KEYS  hash, due, and then these two keys of each other bucket
-- ARGV  tool, doomed, skipped
--
-- hash, due  the keys of copies.lua in the first bucket
-- tool       1 for an operator's command
-- doomed     a key whose original copy is to be deleted, or ''; there is then only one other bucket
-- skipped    how many copies of the next bucket an earlier script has passed over
-- reply      {the number of buckets that are finished, skipped for the next script}
local hash, due, tool, doomed, skipped = KEYS[1], KEYS[2], ARGV[1] == '1', ARGV[2], tonumber(ARGV[3])

-- taken is added to the score of an original. So those that are still to be taken come first.
local taken = 1e15

local evicts = not string.find(redis.call('INFO', 'memory'), 'maxmemory_policy:noeviction', 1, true)

local function expiryOf(copy)
  return tonumber(string.match(copy or '', '^%d+') or 0)
end

local function exists(key)
  return type(redis.pcall('GET', key)) == 'string'
end

local function delete(field, fromHash, fromDue)
  redis.call('HDEL', fromHash, field)
  redis.call('ZREM', fromDue, field)
end

local function take(field, fromHash, fromDue)
  local copy = redis.call('HGET', fromHash, field)
  local expiry = expiryOf(copy)
  redis.call('ZREM', fromDue, field) -- a full server allows this first write, and then the next
  redis.call('ZADD', fromDue, string.format('%.0f', taken + expiry), field)
  if expiry <= expiryOf(redis.call('HGET', hash, field)) then
    return
  end
  if not redis.call('HGET', hash, '') then
    redis.call('HSET', hash, '', 'complete unknown') -- the next look fills in the policy
  end
  redis.call('HSET', hash, field, copy)
  redis.call('ZADD', due, string.format('%.0f', expiry), field)
end

-- gather reports whether it has finished the bucket.
--
-- Clients of 0.6.0 may be running beside a tool, or where the server evicts nothing. What they release or forget would
-- come back from the first bucket. So in these cases, a copy is taken only if its key is missing.
local visited = 0
local function gather(fromHash, fromDue)
  while visited < limit do
    local field, score = unpack(redis.call('ZRANGE', fromDue, skipped, skipped, 'WITHSCORES'))
    local expired = field and tonumber(score) % taken <= ms()
    if not field or tonumber(score) >= taken and not expired then
      return true
    end
    local key = string.gsub(field, '^{.', '') -- the holders of a shared lock belong to its key
    if expired or not evicts and exists(key) then
      delete(field, fromHash, fromDue)
    elseif tool and key ~= doomed and exists(key) then
      skipped = skipped + 1
    else
      take(field, fromHash, fromDue)
    end
    visited = visited + 1
  end
end

local buckets = #KEYS / 2 - 1
for i = 1, buckets do
  if not gather(KEYS[2 * i + 1], KEYS[2 * i + 2]) then
    return {i - 1, skipped}
  end
  skipped = 0
end

local originals = doomed ~= '' and Copies(KEYS[3], KEYS[4])
if originals then
  for owner in pairs(originals.sharers(doomed)) do
    originals.remove('{' .. string.sub(owner, 1, 1) .. doomed)
  end
  originals.remove(doomed)
end
return {buckets, 0}
