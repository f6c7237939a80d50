-- Acquires a lock if it is free and no other waiter is first. Otherwise a waiter joins the
-- queue, or keeps its place there. The keys are in queue.lua.
--
-- ARGV[1]  owner
-- ARGV[2]  TTL in milliseconds
-- ARGV[3]  lifetime of a tombstone in milliseconds; 0 if no earlier copy of this
--          request can arrive later; "withdrawn" if the client no longer wants the lock
-- ARGV[4]  metadata, stored for people
-- ARGV[5]  "<life> <poll> <client>" for the place; empty if the owner does not wait
-- reply    number            the owner now has the lock, or had it already
--          held, ms, data    another owner has the lock, or is first: the time until its lock
--                            or place expires (0 if never), and the holder's metadata
--          dead              this owner was refused before, or has released the lock
--          conflict, key     the key contains foreign data
--
-- Redis runs one script at a time, so only one owner gets the lock, and its number is
-- larger than those of all earlier owners.
local me, ttl, late, metadata, waiter = unpack(ARGV)
if late == 'withdrawn' or redis.call('GET', tombstone) then
  return {'dead'}
end

local left, holder
local value = redis.call('GET', lock)
if value then
  local owner, number, data = string.match(value, '^dl1 (%S+) (%d+) %d+ %d+ (.*)$')
  if not owner then
    return {'conflict', lock}
  end
  left, holder = redis.call('PTTL', lock), data
  if owner == me then -- a reply or a message was lost
    redis.call('PEXPIRE', lock, math.max(tonumber(ttl), left))
    return number
  end
else
  local owner, place = first()
  if not owner or owner == me then
    if owner then
      leave(me)
    end
    return grant(me, ttl, metadata) or {'conflict', clock}
  end
  left, holder = remaining(place), ''
end

if waiter ~= '' then
  local joined = redis.call('ZADD', queue, 'NX', now(), me) == 1
  redis.call('HSET', places, me, now() .. ' ' .. waiter .. ' ' .. ttl .. ' ' .. metadata)
  redis.call('PEXPIRE', queue, '3000') -- the longest life of a place
  redis.call('PEXPIRE', places, '3000')
  if not joined then
    -- Check one place. Otherwise dead waiters would pile up behind a leader that stays for months.
    local other = redis.call('HRANDFIELD', places, '1', 'WITHVALUES')
    if remaining(other[2]) <= 0 then
      leave(other[1])
    end
  end
elseif late ~= '0' then
  -- The owner gives up. An earlier copy of its request must not acquire the lock later.
  redis.call('SET', tombstone, '1', 'PX', late)
end
return {'held', left < 0 and 0 or math.max(left, 1), holder}
