-- Reads the holders of a shared lock, and changes nothing. It follows sharers.lua.
--
-- KEYS[1]  lock key
-- reply    the records of the sharers; or only the content of the lock key, if they are void; or none
local value = redis.call('GET', KEYS[1])
if not value or redis.call('HGET', records, string.match(value, '^dl1 (%S+) ') or '') ~= value then
  return {value or nil}
end
local live = {}
for _, owner in ipairs(redis.call('ZRANGE', expiries, string.format('%.0f', ms()), '+inf', 'BYSCORE')) do
  live[#live + 1] = redis.call('HGET', records, owner) or nil
end
return live
