-- The tables that are worth comparing before `finish`, and can be. See `Large` for the columns.
--
-- The text of a key must mean the same on both sides, and reading it must run no code of users.
SELECT DISTINCT ON (t.oid) t.oid::int8, t.oid::regclass AS path, key.names, key.types, is_logged,
    pg_get_userbyid(subowner) AS receiver
FROM pg_subscription_rel JOIN pg_subscription ON pg_subscription.oid = srsubid JOIN pg_class AS t ON t.oid = srrelid
JOIN ({KEYS}) AS keys ON indrelid = t.oid, LATERAL (
    SELECT array_agg(quote_ident(attname) ORDER BY attnum) AS names, array_agg(format_type(atttypid, -1) ORDER BY attnum) AS types,
        bool_and(atttypid = ANY ('{int2,int4,int8,numeric,uuid,text,varchar,bpchar,bytea,date,timestamp,timestamptz}'::regtype[])) AS is_plain
    FROM pg_attribute WHERE attrelid = t.oid AND attnum = ANY (indkey[:indnkeyatts - 1])
) AS key, LATERAL (SELECT EXISTS (SELECT FROM pg_trigger WHERE (tgrelid, tgname) = (t.oid, 'quartet_import_log'))) AS logs (is_logged)
WHERE is_plain AND (is_logged OR pg_relation_size(t.oid) >= 1 << 20)
ORDER BY t.oid, indisprimary DESC, indexrelid
