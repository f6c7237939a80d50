-- read reads a lock or a mark. It is a script, since a Cluster client may send a plain GET to a replica.
--
-- Needs before it:
--   redisconn/replica.lua     onReplica
--   redisnode/copies.lua      restored
--   redisnode/quarantine.lua  readRecord
--
-- KEYS  key, [hash, due, [record]]
-- ARGV  [anyServer]
--
-- hash, due  the keys of copies.lua
-- record     given with these if the caller would run a job that has no mark
-- anyServer  1 if only a missing key needs a primary that takes writes
--
-- reply  {the content of the key, or '' if it does not exist; its PTTL}
local takesWrites -- merged calls share this
local function read(KEYS, ARGV, merged)
  local key, hash, due, record, anyServer = KEYS[1], KEYS[2], KEYS[3], KEYS[4], ARGV[1] == '1'
  if merged and redis.call('PTTL', key) == -2 then -- the key may be on another server
    return nil
  end
  if not (takesWrites or anyServer and redis.call('GET', key)) then
    local refusal = onReplica(key)
    if refusal then
      return refusal
    end
    takesWrites = true
  end
  local copies = restored(key, hash, due)
  local value = redis.call('GET', key)
  if value and record and copies and not redis.call('HGET', hash, key) then -- the mark is older than the copies
    pcall(copies.save, key, redis.call('PTTL', key))
  end
  if not value and record then
    local _, _, _, keepsCopies = readRecord(record)
    if copies and copies.lossy or not copies and keepsCopies == '1' then
      return redis.error_reply('EVICTED ' .. (copies and copies.policy or 'allkeys-*'))
    elseif not copies and not keepsCopies then
      return redis.error_reply('ERR the server has just lost keys, perhaps the mark too')
    end
  end
  return {value or '', redis.call('PTTL', key)}
end
