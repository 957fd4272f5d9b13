-- Ends the readOnly sessions that another session waits for, if they hold or want one of Quartet's locks. Returns their users.
--
-- No privilege can prevent these locks: PostgreSQL takes them while it parses a statement, and checks when it runs it.
-- A reader needs none of them. 1903518066 is the first key of the routers' advisory locks.
WITH locks AS MATERIALIZED (
    SELECT pid, granted, mode FROM pg_locks
    WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database())
        AND (locktype = 'advisory' AND classid = 1903518066 AND objsubid = 2
            OR (SELECT relnamespace FROM pg_class WHERE oid = relation) = to_regnamespace('quartet'))
), blockers AS MATERIALIZED (
    SELECT unnest(pg_blocking_pids(pid)) AS pid FROM pg_locks WHERE NOT granted AND pid IN (SELECT pid FROM locks)
), readers AS MATERIALIZED (
    SELECT pid, usename FROM blockers JOIN pg_stat_activity USING (pid)
    WHERE pid IN (SELECT pid FROM locks WHERE mode NOT IN ('AccessShareLock', 'SIReadLock'))
        AND EXISTS (SELECT FROM pg_auth_members WHERE member = usesysid AND starts_with(pg_get_userbyid(roleid), 'readOnly:'))
)
SELECT DISTINCT usename::text FROM readers WHERE pg_terminate_backend(pid)
