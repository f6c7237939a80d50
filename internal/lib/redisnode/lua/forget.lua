-- Removes the mark of an owner. So a request that arrives late leaves a newer mark alone.
--
-- KEYS[1]  done key
-- ARGV[1]  owner
-- reply    1  removed
--          0  the key does not exist, or is not the owner's mark
if string.match(redis.call('GET', KEYS[1]) or '', '^dl1 (%S+) ') ~= ARGV[1] then
  return onReplica(KEYS[1]) or 0
end
return redis.call('DEL', KEYS[1])
