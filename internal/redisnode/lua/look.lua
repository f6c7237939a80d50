-- Brings a record up to date. It decides whether the server may have lost a lock, and whether locks need copies.
--
-- Needs before it:
--   redisnode/script.go       defaultLength, overlap
--   redisnode/time.lua        ms
--   redisnode/copies.lua      Copies
--   redisnode/quarantine.lua  Terms, readRecord, quarantine
--   redisnode/look.go         grace, youngSeconds
--
-- KEYS  route, record, hash, due
-- ARGV  client, loopback, knownRun, told, [terms]
--
-- route     not used; a proxy sends the script to the server that has this key
-- record    the key that quarantine.lua reads
-- hash      with due, the keys of copies.lua
-- client    "holder" if it holds a lock, "recent" if it has used this address in the last minute, "upgrade" if it has
--           found a prefix that only earlier releases have used, and otherwise "idle"
-- loopback  1 if the server is on the client's machine, where holders show themselves several times a second
-- knownRun  the run ID at the client's last look, if any
-- told      lines of INFO, if the script may not ask for them
-- terms     the arguments of Terms in quarantine.lua
--
-- reply  the record, 1 if that is new, 1 if the server may evict the copies, and the result of quarantine, if it has one
local record, hash, due = KEYS[2], KEYS[3], KEYS[4]
local client, loopback, knownRun, told, terms = ARGV[1], ARGV[2] == '1', ARGV[3], ARGV[4], Terms(ARGV, 5)
local time = ms()

local sections = {}
local function info(section, name)
  sections[section] = sections[section] or terms.blind and told or redis.call('INFO', section)
  return string.match(sections[section], '\n' .. name .. ':([^\r\n]*)')
end

if info('replication', 'role') == 'slave' then
  return redis.error_reply('READONLY the server is a replica')
end
local serverID = assert(info('replication', 'master_replid'), 'INFO has no master_replid')
local id, opens, seen, keepsCopies, cause, runID = readRecord(record)
opens, seen = tonumber(opens or 0), tonumber(seen or 0)

-- closeUntil keeps the server closed for at least so long.
local function closeUntil(at, why)
  if at >= opens then
    opens, cause = math.max(at, opens), why
  end
end

-- judge handles a server that is not the one in the record. The first case that matches counts.
local function judge()
  local upgraded = client == 'upgrade' and not id
  local sameProcess = id and runID == info('server', 'run_id')
  local forkedAt = info('replication', 'second_repl_offset') -- a server that does not tell may have been promoted
  local promoted = not upgraded and (forkedAt and forkedAt ~= '-1' or not forkedAt and id and not sameProcess)
  local deleted = loopback and knownRun == info('server', 'run_id') -- as some test suites do in place of a flush
  local flushed = not upgraded and not id and (deleted or info('commandstats', 'cmdstat_flush%a+') or info('commandstats', 'cmdstat_swapdb'))
  local inUse = client == 'holder' or client == 'recent'
  local uptime = tonumber(info('server', 'uptime_in_seconds') or '')

  opens = math.min(opens, time + defaultLength + overlap) -- the clock may have been set back
  if sameProcess and not promoted then -- a first replica or a backup has changed the ID, and no write is lost
    seen = math.min(seen, time)
    return
  end

  seen = time
  if promoted then -- the old primary may go on confirming locks
    closeUntil(time + overlap + defaultLength, 'promoted')
  elseif loopback and not id and client ~= 'holder' and (flushed or not inUse) then -- a holder would come, or have come
    closeUntil((flushed or uptime < youngSeconds) and time + grace or 0, 'grace')
  elseif flushed then
    closeUntil(time + defaultLength, 'flushed')
  elseif inUse then -- even if this server is old, the address may have led to another a moment ago
    closeUntil(time + defaultLength, 'replaced')
  elseif uptime then -- it is the difference of two times in whole seconds
    closeUntil(math.min((math.floor(time / 1000) - uptime + 1) * 1000, time) + defaultLength, 'started')
  else
    closeUntil(upgraded and 0 or time + defaultLength, 'unknown')
  end
end

local policy = info('memory', 'maxmemory_policy') or 'unknown'
local evictsAll = policy ~= 'noeviction' and not string.find(policy, '^volatile')

-- keepCopies creates the hash of copies.lua if the server may evict keys, and removes it once it is needless.
-- It reports whether the hash exists.
local function keepCopies()
  local copies = Copies(hash, due)
  local lost = not copies and keepsCopies == '1'
  local unexamined = not copies or copies.policy == 'unknown' and policy ~= 'unknown' -- its writer may have had no INFO
  local mayBeLost = unexamined and evictsAll and (info('stats', 'evicted_keys') or '0') ~= '0'
  if lost or mayBeLost then -- held locks may have been evicted with the hash
    seen = time
    closeUntil(time + defaultLength, 'evicted')
  elseif copies then
    copies.removeExpired(100)
  end
  if policy == 'noeviction' and not (copies and redis.call('ZRANGE', due, '0', '0')[1]) then
    if copies then
      redis.call('DEL', hash)
    end
    return false
  end

  -- A lossy hash stops jobs until the policy changes. A server that hides its policy never shows that, so it needs a proof.
  local lossy = evictsAll and (lost or mayBeLost and policy ~= 'unknown' or copies and copies.lossy)
  if not copies or copies.policy ~= policy then
    redis.call('HDEL', hash, '') -- a full server allows this first write, and then the next
    redis.call('HSET', hash, '', (lossy and 'lossy ' or 'complete ') .. policy)
  end
  return true
end

if not id or seen > time or serverID ~= id then
  judge()
  id, runID = serverID, info('server', 'run_id') or '-'
end
if cause == 'grace' and opens > time and client == 'holder' then -- so the server is not new
  closeUntil(time + defaultLength, 'replaced')
end
if not terms.bare then
  keepsCopies = keepCopies() and '1' or '0'
end

local content = string.format('%s %.0f %.0f %s %s %s', id, opens, seen, keepsCopies or '0', cause, runID)
local changed = content ~= redis.call('GET', record)
if changed then
  redis.call('DEL', record) -- a full server allows this first write, and then the next
  redis.call('SET', record, content)
end
return {content, changed and 1 or 0, evictsAll and not terms.bare and 1 or 0, quarantine(record, terms, true)}
