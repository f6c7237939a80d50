-- Gives a lock back to this node, after a majority of the nodes has renewed it. Does nothing
-- if another owner has the lock here.
--
-- KEYS[1]  lock key
-- KEYS[2]  the bucket's clock: the largest number accepted in it
-- KEYS[3]  the owner's tombstone
-- ARGV[1]  owner
-- ARGV[2]  try
-- ARGV[3]  number of the lock
-- ARGV[4]  time until it expires, in milliseconds
-- ARGV[5]  TTL of the lock in milliseconds
-- ARGV[6]  metadata
-- reply    1 if the owner has the lock on this node, otherwise 0
--
-- A refill that arrives late cannot bring a released lock back, since the release has left a
-- tombstone. The script raises the bucket's clock to the lock's number, so that a node that
-- has lost its data refuses older numbers.
if tonumber(redis.call('GET', KEYS[3]) or -1) >= tonumber(ARGV[2]) then
  return 0
end
local me = ARGV[1] .. '.' .. ARGV[2]
local value = redis.call('GET', KEYS[1])
if value then
  return string.match(value, '^dl1 (%S+) ') == me and 1 or 0
end
local time = redis.call('TIME')
local since = string.format('%.0f', tonumber(time[1]) * 1000 + math.floor(tonumber(time[2]) / 1000))
local record = {'dl1', me, ARGV[3], since, ARGV[5], ARGV[6]}
redis.call('SET', KEYS[1], table.concat(record, ' '), 'PX', ARGV[4])
local counter = tonumber(string.match(redis.call('GET', KEYS[2]) or '0', '^%d+$'))
if counter and counter < tonumber(ARGV[3]) then
  redis.call('SET', KEYS[2], ARGV[3])
end
return 1
