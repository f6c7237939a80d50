-- Reads a lock or a mark for a list.
--
-- key        lock key or done key
-- hash, due  optional: the keys of copies.lua
-- reply      {its content, or '' if it does not exist; its PTTL}
local key, hash, due = KEYS[1], KEYS[2], KEYS[3]
local refusal = onReplica(key)
if refusal then
  return refusal
end
restored(key, hash, due)
return {redis.call('GET', key) or '', redis.call('PTTL', key)}
