-- Returns the number of waiters whose places have not expired.
local places = KEYS[1]
local queue, count = Queue(places), 0
for _, place in ipairs(redis.call('HVALS', places)) do
  if queue.parse(nil, place) then
    count = count + 1
  end
end
return count
