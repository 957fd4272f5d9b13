-- The state of the subscriptions of this database. See `State` for the columns.
WITH own AS (
    SELECT pg_subscription.oid FROM pg_subscription JOIN pg_database ON pg_database.oid = subdbid WHERE datname = current_database()
), server (id) AS (
    -- Without a sign, as in the names of slots.
    SELECT (system_identifier + 18446744073709551616) % 18446744073709551616 FROM pg_control_system()
), workers (reached) AS (
    SELECT concat_ws(' ', relid, tuples_processed) FROM pg_stat_progress_copy
    WHERE tuples_processed > 0 AND pid IN (SELECT pid FROM pg_stat_subscription WHERE subid IN (TABLE own))
    UNION ALL SELECT concat_ws(' ', relid, received_lsn) FROM pg_stat_subscription
    WHERE subid IN (TABLE own) AND relid IS NOT NULL AND received_lsn IS NOT NULL
)
SELECT ARRAY(SELECT srrelid::regclass::text FROM pg_subscription_rel WHERE srsubstate <> 'r' ORDER BY 1) AS pending,
    EXISTS (SELECT FROM pg_subscription_rel WHERE srsubstate NOT IN ('s', 'r')) AS is_copying,
    ARRAY(SELECT format('pg_%s_sync_%s_%s', srsubid, srrelid, id) FROM pg_subscription_rel, server WHERE srsubstate = 'f') AS needed_slots,
    ARRAY(SELECT CASE WHEN relid IS NULL THEN subname::text ELSE format('pg_%s_sync_%s_%s', subid, relid, id) END
        FROM pg_stat_subscription, server WHERE subid IN (TABLE own) AND pid IS NOT NULL) AS used_slots,
    (SELECT string_agg(reached, ' ' ORDER BY reached) FROM workers) AS arrived,
    (SELECT coalesce(sum(apply_error_count + sync_error_count), 0) FROM pg_stat_subscription_stats WHERE subid IN (TABLE own)) AS errors,
    EXISTS (TABLE own EXCEPT SELECT subid FROM pg_stat_subscription WHERE relid IS NULL AND received_lsn IS NOT NULL) AS is_down
