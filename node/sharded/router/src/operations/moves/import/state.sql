-- The source's state. See `SourceState` for the columns.

WITH relations AS (SELECT * FROM ({RELATIONS}) AS own WHERE relkind <> 'v')
SELECT pg_current_wal_flush_lsn() - '0/0' AS position, (SELECT min(restart_lsn - '0/0') FROM {SLOTS}) AS kept_from,
    ARRAY(SELECT slot_name FROM {SLOTS}) AS slots,
    ARRAY(SELECT ARRAY[slot_name::text, active_pid::text] FROM {SLOTS} AND active_pid IN (SELECT pid FROM pg_stat_replication)) AS connected,
    ARRAY(SELECT pubname FROM pg_replication_slots JOIN pg_publication ON pubname = slot_name WHERE restart_lsn IS NOT NULL) AS published,
    md5(concat_ws(' ', pg_postmaster_start_time(),
        (SELECT array_agg(active_pid ORDER BY slot_name) FROM pg_replication_slots WHERE slot_name ~ '^{STREAMS}$'),
        (SELECT array_agg((own.xmin, member.oid) ORDER BY own.oid, member.oid)::text FROM pg_publication AS own
            LEFT JOIN pg_publication_rel AS member ON prpubid = own.oid WHERE pubname ~ '^{STREAMS}$'))) AS senders,
    EXISTS (SELECT FROM pg_stat_activity WHERE application_name = '{NAME}' AND usename = session_user) AS is_watched,
    (SELECT coalesce(sum(hashtextextended((attrelid, attnum, pg_attribute.xmin)::text COLLATE "C", 0)), 0)::text
        FROM pg_attribute JOIN relations ON oid = attrelid WHERE attnum > 0) AS columns,
    (SELECT coalesce(sum(hashtextextended((oid, relfilenode)::text COLLATE "C", 0)), 0)::text FROM relations WHERE relkind = 'r') AS files,
    pg_database_size(current_database()) AS bytes, coalesce(sum(hashtextextended(item COLLATE "C", 0)), 0)::text AS catalog
FROM (
    SELECT (oid, name, relpersistence, relreplident, identified, relrowsecurity, relforcerowsecurity, relispartition)::text FROM relations
    UNION ALL SELECT (attrelid, attnum, attname, atttypid, atttypmod, attnotnull)::text FROM pg_attribute JOIN relations ON oid = attrelid WHERE attnum > 0
    UNION ALL SELECT DISTINCT (indrelid, indkey)::text FROM pg_index JOIN relations ON oid = indrelid WHERE indisvalid AND indisunique
    UNION ALL SELECT (c.oid, conname)::text FROM pg_constraint AS c JOIN relations ON relations.oid = conrelid
    UNION ALL SELECT (oid, enumlabel)::text FROM pg_enum
) AS items (item)
