-- The tables that are worth comparing before `finish`, and can be. See `Large` for the columns.
SELECT DISTINCT ON (srrelid) srrelid::int8 AS oid, srrelid::regclass AS path, bytes, names, types, is_logged,
    pg_get_userbyid(subowner) AS receiver
FROM pg_subscription_rel JOIN pg_subscription ON pg_subscription.oid = srsubid JOIN ({PLAIN_KEYS}) AS keys ON indrelid = srrelid,
    -- This includes large values, which are stored apart from their rows.
    pg_table_size(srrelid) AS bytes,
    LATERAL (SELECT EXISTS (SELECT FROM pg_trigger WHERE (tgrelid, tgname) = (srrelid, 'quartet_import_log'))) AS logs (is_logged)
WHERE is_logged OR bytes >= 1 << 20
ORDER BY srrelid, indisprimary DESC, indexrelid
