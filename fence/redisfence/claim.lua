-- Raises the claim KEYS[1] to ARGV[1], unless it is higher. Claims have a fixed width and
-- are compared as text, since Lua numbers lose digits. Foreign data stays.
--
-- Needs nothing before it.
local claim = '^' .. string.rep('%d', 10) .. '%-' .. string.rep('%d', 19) .. '$'
local latest = redis.call('GET', KEYS[1])
if not latest or string.find(latest, claim) and latest < ARGV[1] then
	redis.call('SET', KEYS[1], ARGV[1])
end
return 1
