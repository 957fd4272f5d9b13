-- One row with all that the checks need. $1 is the `blocker` of the previous row.
WITH clients AS MATERIALIZED (
    SELECT * FROM pg_stat_activity WHERE backend_type = 'client backend'
), forgotten AS MATERIALIZED (
    -- Only a router knows whether a session of its clients is idle: it may be at work on another shard.
    SELECT pid, usename, datname FROM clients
    WHERE state LIKE 'idle in transaction%' AND state_change < now() - interval '40 s'
        AND (client_addr IS NULL OR usename = current_user) AND application_name !~ '^quartet'
    UNION ALL
    SELECT 0, owner, database FROM pg_prepared_xacts WHERE prepared < now() - interval '40 s'
), blockers AS MATERIALIZED (
    SELECT unnest(pg_blocking_pids(pid)) AS pid FROM clients
    WHERE wait_event_type = 'Lock' AND wait_event <> 'advisory' AND EXISTS (SELECT FROM forgotten)
), blocker AS (
    SELECT * FROM forgotten WHERE pid = $1 OR pid IN (SELECT pid FROM blockers) ORDER BY pid LIMIT 1
), limits (name, used, reserved) AS (
    VALUES ('max_connections', (SELECT count(*) FROM clients), current_setting('superuser_reserved_connections')::int
            + coalesce(current_setting('reserved_connections', true)::int, 0)),
        ('max_prepared_transactions', (SELECT count(*) FROM pg_prepared_xacts), 0),
        ('max_wal_senders', (SELECT count(*) FROM pg_stat_replication), 0),
        ('max_replication_slots', (SELECT count(*) FROM pg_replication_slots), 0)
), used_up AS (
    SELECT name, current_setting(name) AS setting FROM limits WHERE used + reserved >= current_setting(name)::int LIMIT 1
), replicas AS (
    SELECT max(flush_lsn) AS flushed, max(replay_lsn) AS replayed,
        string_agg(DISTINCT regexp_replace(current_setting('cluster_name'), '[0-9]+$', split_part(application_name, '_', 2)), ' or ')
            AS pods
    FROM pg_stat_replication WHERE sync_priority > 0 AND usename = current_user
)
SELECT used_up.name AS used_up, used_up.setting AS used_up_setting,
    blocker.pid AS blocker, blocker.usename::text AS blocker_user, blocker.datname::text AS blocker_database,
    (pg_last_wal_receive_lsn() - '0/0')::int8 AS received, (pg_last_wal_replay_lsn() - '0/0')::int8 AS replayed,
    CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() ELSE false END AS is_paused,
    EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'startup'
        AND (wait_event_type IN ('Lock', 'BufferPin') OR wait_event LIKE 'RecoveryConflict%')) AS has_conflict,
    (SELECT min(query_start) FROM clients WHERE wait_event = 'SyncRep') AS oldest_commit,
    (replicas.flushed - '0/0')::int8 AS replicas_flushed, (replicas.replayed - '0/0')::int8 AS replicas_replayed,
    CASE WHEN pg_is_in_recovery() THEN false ELSE replicas.flushed >= pg_current_wal_flush_lsn() IS TRUE END AS is_flushed,
    replicas.pods AS replicas
FROM replicas LEFT JOIN used_up ON true LEFT JOIN blocker ON true
