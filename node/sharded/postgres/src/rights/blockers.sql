-- Ends the sessions that hold up others with a lock on one of Quartet's tables, unless their users may write here.
-- Returns their users.
--
-- No privilege can prevent these locks: PostgreSQL takes them while it parses a statement, and checks when it runs it.
-- Such a user needs them only to commit, for example what a SECURITY DEFINER function has written. That gets more time.
WITH locks AS MATERIALIZED (
    SELECT pid, mode FROM pg_locks
    WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database())
        AND (SELECT relnamespace FROM pg_class WHERE oid = relation) = to_regnamespace('quartet')
), blockers AS MATERIALIZED (
    SELECT unnest(pg_blocking_pids(pid)) AS pid, waitstart FROM pg_locks WHERE NOT granted AND pid IN (SELECT pid FROM locks)
), overdue AS MATERIALIZED (
    SELECT DISTINCT pid, usename, usesysid FROM blockers JOIN pg_stat_activity USING (pid)
    WHERE pid IN (SELECT pid FROM locks WHERE mode NOT IN ('AccessShareLock', 'SIReadLock'))
        AND (backend_xid IS NULL OR pid NOT IN (SELECT pid FROM locks WHERE mode = 'RowExclusiveLock')
            OR waitstart < now() - interval '3 s')
        AND usename !~ '^quartet( |$)'
), readers AS MATERIALIZED (
    SELECT pid, usename FROM overdue
    WHERE NOT has_database_privilege(usesysid, current_database(), 'CREATE') AND NOT EXISTS (
        SELECT FROM pg_class WHERE oid >= 16384 AND relkind IN ('r', 'p', 'v') AND relpersistence <> 't'
            AND relnamespace <> to_regnamespace('quartet')
            AND (has_any_column_privilege(usesysid, oid, 'INSERT, UPDATE') OR has_table_privilege(usesysid, oid, 'DELETE')))
)
SELECT DISTINCT usename::text FROM readers WHERE pg_terminate_backend(pid)
