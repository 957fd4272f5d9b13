-- The source's own relations. `identified`: PostgreSQL allows updates of the table while it is published.
SELECT t.*, t.oid::regclass AS name, CASE relreplident
    WHEN 'f' THEN current_setting('server_version_num')::int < 180000
        OR NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = t.oid AND attgenerated <> '')
    ELSE EXISTS (SELECT FROM ({KEYS}) AS keys WHERE indrelid = t.oid
        AND (relreplident = 'i' AND indisreplident OR relreplident = 'd' AND indisprimary)) END AS identified
FROM pg_class AS t WHERE t.oid >= 16384 AND relpersistence <> 't' AND relkind IN ('r', 'p', 'v', 'm', 'S', 'c', 'f')
AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = t.oid AND deptype = 'e')
