-- Returns the number of waiters whose places have not expired. It needs only the first key.
local waiters = 0
for _, place in ipairs(redis.call('HVALS', places)) do
  if remaining(place) > 0 then
    waiters = waiters + 1
  end
end
return waiters
