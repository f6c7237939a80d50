-- Begins the quarantine of a bucket if the server may have lost writes.
--
-- KEYS[1]  the bucket's record; see quarantine.lua
-- reply    1 if the quarantine has begun now, otherwise 0
local time = redis.call('TIME')
local _, began = quarantine(KEYS[1], 0, time[1] * 1000 + math.floor(time[2] / 1000), true)
return began and 1 or 0
