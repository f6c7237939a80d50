-- Begins the quarantine of a bucket if the server may have lost writes.
--
-- KEYS[1]  the bucket's record; see quarantine.lua
-- ARGV[1]  optional: the milliseconds after which a new record expires, for the claim of sweep.go
-- reply    1 if the quarantine has begun now, otherwise 0
local time = redis.call('TIME')
local _, began = quarantine(KEYS[1], 0, time[1] * 1000 + math.floor(time[2] / 1000), true)
if began and ARGV[1] then
  redis.call('PEXPIRE', KEYS[1], ARGV[1])
end
return began and 1 or 0
