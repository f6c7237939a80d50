-- Second round: votes on a number that the client has computed from the counters of a
-- majority.
--
-- KEYS[1]  lock key
-- KEYS[2]  the bucket's clock: the largest number accepted in it
-- ARGV[1]  owner
-- ARGV[2]  try
-- ARGV[3]  number proposed
--
-- Replies:
--   accepted, counter   the number is the new counter
--   behind, counter     the number is not larger than the counter
--   lost, counter       this try does not have the lock, or no longer has it
--   conflict, key       the key contains data of another program
--
-- This round does not compare the number with the node's clock:
--
--   - The number may be ahead of the clock, since it is the counter of some node + 1. If it
--     were refused, one node whose counter is ahead would block the bucket.
--   - The number may be behind the clock - 2 s, since the clock has moved on after the first
--     round. The first round has checked that limit: the number is larger than the counter
--     that this node reported then. If the node has lost its data since, it has also lost
--     the lock, and refuses.
--
-- The expiry of the lock does not change.
local number = tonumber(ARGV[3])
local counter = tonumber(string.match(redis.call('GET', KEYS[2]) or '0', '^%d+$'))
if not counter or counter >= 2 ^ 53 then
  return {'conflict', KEYS[2]}
end
local me, accepted, rest = string.match(redis.call('GET', KEYS[1]) or '', '^dl1 (%S+) (%d+) (.*)$')
if me ~= ARGV[1] .. '.' .. ARGV[2] then
  return {'lost', string.format('%.0f', counter)}
end
if accepted == ARGV[3] then
  return {'accepted', ARGV[3]}
end
if number <= counter then
  return {'behind', string.format('%.0f', counter)}
end
redis.call('SET', KEYS[2], ARGV[3])
redis.call('SET', KEYS[1], table.concat({'dl1', me, ARGV[3], rest}, ' '), 'KEEPTTL')
return {'accepted', ARGV[3]}
