-- Returns the owners of a lock and of the first places in its queue.
--
-- Needs nothing before it.
--
-- KEYS[1]  lock key
-- KEYS[2]  queue
-- KEYS[3]  expiries of the sharers
-- reply    a list of owners, which may be empty
redis.call('ZREM', KEYS[2], '') -- changes nothing, but fails on a replica
local owners = redis.call('ZRANGE', KEYS[2], '0', '999')
for _, sharer in ipairs(redis.call('ZRANGE', KEYS[3], '0', '-1')) do
  owners[#owners + 1] = sharer
end
owners[#owners + 1] = string.match(redis.call('GET', KEYS[1]) or '', '^dl1 (%S+) ')
return owners
