-- The checks of a quick grant. They write nothing, and if one fails, the whole script decides. time is the server's, in
-- milliseconds.
--
-- Needs nothing before it.

-- isOpen is quarantine for a record that needs no look. If the server may grant locks, it returns the server's run ID
-- and the reply to INFO replication. Only the process that had the record's replication ID has written its run ID.
local passed, runID, info -- merged calls share these
local function isOpen(record, time, chosen, hash)
  if passed ~= record then
    info = info or redis.call('INFO', 'replication')
    local find, content = string.find, redis.call('GET', record) or ''
    local _, last, opens, seen = find(content, hash and '^ (%d+) (%d+) 1 %a+ ' or '^ (%d+) (%d+) 0 %a+ ', 41)
    if not seen or time - (chosen and seen + chosen or opens) < 0 or time - seen < 0
      or not find(info, 'master_replid:' .. string.sub(content, 1, 40), 1, true) or not find(info, 'role:master', 1, true) then
      return nil
    end
    passed, runID = record, string.sub(content, last + 1)
  end
  return runID, info
end

-- copyIsNew reports whether the lock needs a copy and has none, and no other copy is due for removal; see copies.lua.
local function copyIsNew(hash, due, lock, time)
  local policy, soonest = redis.call('HGET', hash, ''), redis.call('ZRANGE', due, '0', '0', 'WITHSCORES')[2]
  return policy and not string.find(policy, 'noeviction', 1, true) and not (soonest and time - soonest >= 0)
    and not redis.call('HGET', hash, lock)
end

