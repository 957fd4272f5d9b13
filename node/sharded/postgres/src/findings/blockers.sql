-- The first blockers: the transactions that clients wait behind, and that wait for no lock themselves.
WITH RECURSIVE sessions AS MATERIALIZED (
    SELECT pid, xact_start, usename, datname, backend_type,
        -- Applications wait for advisory locks on purpose, for example to elect a leader.
        (wait_event_type = 'Lock' AND wait_event <> 'advisory') IS TRUE AS waits,
        (usename ~ '^quartet ' OR usename = current_user AND application_name ~ '^quartet') IS TRUE AS is_own,
        -- Such a statement is expected to take long. It is no fault until clients queue behind a statement that waits for it.
        (state = 'active' AND query ~* '\mconcurrently\M') IS TRUE AS is_concurrent
    FROM pg_stat_activity
), waits AS MATERIALIZED (
    -- pg_blocking_pids stops the lock manager for a moment, so it is not called while all transactions are young.
    SELECT pid AS waiter, unnest(pg_blocking_pids(pid)) AS blocker FROM sessions
    WHERE waits AND EXISTS (SELECT FROM sessions WHERE NOT waits AND xact_start < now() - interval '3 s')
), ahead (pid) AS (
    SELECT blocker FROM waits JOIN sessions AS client ON client.pid = waiter JOIN sessions AS next ON next.pid = blocker
    WHERE client.backend_type = 'client backend' AND NOT (client.is_own OR client.is_concurrent OR next.is_concurrent)
    UNION
    SELECT blocker FROM waits JOIN ahead ON pid = waiter
)
SELECT pid || ' ' || xact_start AS transaction, usename::text AS user, datname::text AS database
FROM ahead JOIN sessions USING (pid) WHERE NOT waits AND NOT is_own AND xact_start IS NOT NULL
