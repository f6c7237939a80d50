-- Reads the holders of a shared lock, and changes nothing unless keys were evicted. sharers.lua describes the keys.
--
-- Needs before it:
--   redisconn/replica.lua     onReplica
--   redisnode/copies.lua      restored
--   redisbackend/sharers.lua  Sharers
--
-- KEYS  records, expiries, lock, [hash, due]
-- ARGV  publish, which is not used
--
-- reply  the number of holders, and {record, milliseconds left} for each; the record is the lock key if the others are void
local records, expiries, lock, hash, due = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
local refusal = onReplica(lock)
if refusal then
  return refusal
end
local copies = restored(lock, hash, due)
if copies then
  redis.call('ZREM', expiries, '') -- changes nothing, but lets a full server go on
  Sharers{lock = lock, records = records, expiries = expiries, copies = copies}
end
local value = redis.call('GET', lock)
if not value or redis.call('HGET', records, string.match(value, '^dl1 (%S+) ') or '') ~= value then
  return value and {1, {value, redis.call('PTTL', lock)}} or {0}
end
local live, last = {}, redis.call('ZRANGE', expiries, '-1', '-1', 'WITHSCORES')[2] or 0
local time = last - redis.call('PTTL', lock) -- on the clock of the scores
local owners = redis.call('ZRANGE', expiries, string.format('%.0f', time), '+inf', 'BYSCORE', 'WITHSCORES')
for i = 1, #owners, 2 do
  local record = redis.call('HGET', records, owners[i])
  live[#live + 1] = record and {record, owners[i + 1] - time} or nil
end
table.insert(live, 1, #live)
return live
