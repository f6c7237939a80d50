-- Reads a lock or a mark for a list.
--
-- KEYS[1]  lock key or done key
-- reply    {its content, or '' if it does not exist; its PTTL}
return onReplica(KEYS[1]) or {redis.call('GET', KEYS[1]) or '', redis.call('PTTL', KEYS[1])}
