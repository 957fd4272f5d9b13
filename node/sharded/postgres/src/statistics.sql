-- The metrics of PostgreSQL: name, help, labels as names and values, and the value. Counters end with `_total`.
WITH databases AS (
    SELECT *, ARRAY['database', datname::text] AS label
    FROM pg_database JOIN pg_stat_database USING (datname) WHERE NOT datistemplate
), clients AS (
    SELECT * FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()
), streams AS (
    SELECT * FROM pg_replication_slots WHERE slot_type = 'logical' AND slot_name !~ '^(quartet|pg)_' AND NOT pg_is_in_recovery()
), metrics (name, help, labels, value) AS (
    SELECT name, help, label || more, value FROM databases, LATERAL (VALUES
        ('postgres_database_size_bytes', 'Size of the database', '{}'::text[], pg_database_size(oid)::float8),
        ('postgres_transactions_total', 'Transactions that have ended', '{result,commit}', xact_commit),
        ('postgres_transactions_total', 'Transactions that have ended', '{result,rollback}', xact_rollback),
        ('postgres_rows_total', 'Rows that were changed', '{operation,insert}', tup_inserted),
        ('postgres_rows_total', 'Rows that were changed', '{operation,update}', tup_updated),
        ('postgres_rows_total', 'Rows that were changed', '{operation,delete}', tup_deleted),
        ('postgres_blocks_total', 'Blocks that were read', '{source,buffers}', blks_hit),
        ('postgres_blocks_total', 'Blocks that were read', '{source,files}', blks_read),
        ('postgres_deadlocks_total', 'Deadlocks within the instance', '{}', deadlocks),
        ('postgres_temporary_bytes_total', 'Data that queries wrote to temporary files', '{}', temp_bytes)
    ) AS each (name, help, more, value)
    UNION ALL
    SELECT 'postgres_checksum_failures_total', 'Pages that were read with a wrong checksum',
        ARRAY['database', coalesce(datname::text, '')], checksum_failures
    FROM pg_stat_database
    UNION ALL
    SELECT name, help, labels, value FROM pg_stat_checkpointer, LATERAL (VALUES
        ('postgres_checkpoints_total', 'Checkpoints', '{trigger,timed}'::text[], num_timed::float8),
        ('postgres_checkpoints_total', 'Checkpoints', '{trigger,requested}', num_requested),
        ('postgres_checkpoint_seconds_total', 'Time that checkpoints took', '{phase,write}', write_time / 1000),
        ('postgres_checkpoint_seconds_total', 'Time that checkpoints took', '{phase,sync}', sync_time / 1000)
    ) AS each (name, help, labels, value)
    UNION ALL
    SELECT 'postgres_connections', 'Open connections', label || ARRAY['state', replace(kind, ' ', '_')],
        (SELECT count(*) FROM clients WHERE clients.datid = oid AND split_part(state, ' (', 1) = kind)
    FROM databases, unnest('{active,idle,idle in transaction}'::text[]) AS kind
    UNION ALL
    SELECT name, help, '{}', coalesce(value, 0) FROM (VALUES
        ('postgres_connections_max', 'The parameter max_connections', current_setting('max_connections')::float8),
        ('postgres_apply_delay_seconds', 'How long a replica waits before it applies a commit',
            (SELECT setting::float8 / 1000 FROM pg_settings WHERE name = 'recovery_min_apply_delay')),
        ('postgres_lock_waits', 'Sessions that wait for a lock', (SELECT count(*) FROM clients WHERE wait_event_type = 'Lock')),
        ('postgres_longest_lock_wait_seconds', 'The longest current wait for a lock',
            (SELECT extract(epoch FROM clock_timestamp() - min(waitstart)) FROM pg_locks WHERE NOT granted)),
        ('postgres_oldest_transaction_seconds', 'Age of the oldest open or prepared transaction', extract(epoch FROM
            clock_timestamp() - least((SELECT min(xact_start) FROM clients), (SELECT min(prepared) FROM pg_prepared_xacts)))),
        ('postgres_transaction_id_age', 'Age of the oldest unfrozen transaction ID. Writes stop near 2.1 billion',
            (SELECT max(age(datfrozenxid)) FROM pg_database)),
        ('postgres_multixact_id_age', 'Age of the oldest multixact ID', (SELECT max(mxid_age(datminmxid)) FROM pg_database)),
        ('postgres_wal_size_bytes', 'Size of the WAL on the volume', (SELECT sum(size) FROM pg_ls_waldir())),
        ('postgres_slots_retained_bytes', 'WAL that is kept for the slowest change stream',
            (SELECT max(pg_current_wal_lsn() - restart_lsn) FROM streams)),
        ('postgres_slots_limit_bytes', 'A slot that needs more WAL is lost', pg_size_bytes(current_setting('max_slot_wal_keep_size'))),
        ('postgres_slots_lost', 'Change streams that cannot continue', (SELECT count(*) FROM streams WHERE wal_status = 'lost'))
    ) AS each (name, help, value)
)
SELECT name, help, labels, value::float8 FROM metrics WHERE value IS NOT NULL
