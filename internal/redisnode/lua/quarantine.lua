-- The check that comes before each grant. look.lua writes the record that it reads, and quarantine.go gives the reasons.
-- Times are in milliseconds.
--
-- Needs before it:
--   redisnode/time.lua  ms

-- Terms reads the arguments of Guard.AppendTerms, which begin at an index.
local function Terms(args, at)
  return {
    chosen = args[at] ~= '0' and tonumber(args[at] or ''), -- the length that the user has chosen, if any
    blind = args[at + 1] == '1', -- scripts may not call INFO, so the client checks the server's ID
    bare = args[at + 2] == '1', -- the user may not keep copies
  }
end

-- replicationHas reports whether the reply to INFO replication contains a text. It cannot change during a script.
local replication
local function replicationHas(text)
  replication = replication or redis.call('INFO', 'replication')
  return string.find(replication, text, 1, true)
end

-- readRecord returns the fields of a record, as docs/wire.md describes them.
local function readRecord(record)
  return string.match(redis.call('GET', record) or '', '^(%S+) (%d+) (%d+) ([01]) (%a+) (%S+)$')
end

-- quarantine returns nil if the server may grant locks, and otherwise the reply {'quarantine', time left, cause}. The
-- cause "unchecked" asks the client for a look. copies says whether the caller honours the copies of evicted locks.
local open -- a record that has passed; merged calls share it
local function quarantine(record, terms, copies)
  if open == record then
    return nil
  end
  local id, opens, seen, keepsCopies, cause = readRecord(record)
  local time = ms()
  if not id or tonumber(seen) > time or keepsCopies == '1' and not (copies or terms.bare)
    or not terms.blind and (not replicationHas('master_replid:' .. id) or replicationHas('role:slave')) then
    return {'quarantine', 0, 'unchecked'}
  end
  local left = (terms.chosen and seen + terms.chosen or tonumber(opens)) - time
  if left > 0 then
    return {'quarantine', left, cause}
  end
  open = record
  return nil
end

