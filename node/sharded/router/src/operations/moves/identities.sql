-- The replica identity of each table, and what depends on it. See `Identity` for the columns.
WITH keys AS NOT MATERIALIZED ({KEYS})
SELECT t.oid::int8, t.oid::regclass AS path, relreplident AS kind,
    (SELECT indexrelid::int8 FROM pg_index WHERE indrelid = t.oid AND indisreplident) AS index,
    ARRAY(SELECT attname FROM keys JOIN pg_attribute ON attrelid = indrelid AND attnum = ANY (indkey[:indnkeyatts - 1])
        WHERE indrelid = t.oid AND (indisreplident OR indisprimary AND relreplident = 'd')) AS key_columns,
    (SELECT min(indexrelid::int8) FROM keys WHERE indrelid = t.oid) AS any_key,
    -- The bits are those of FOR EACH ROW, BEFORE and UPDATE.
    (SELECT max(tgname::text COLLATE "C") FROM pg_trigger WHERE tgrelid = t.oid AND tgtype & 19 = 19) AS last_trigger,
    published.*
FROM pg_class AS t, LATERAL (
    SELECT max(pubname::text) FILTER (WHERE prattrs IS NOT NULL) AS column_list, count(prqual) > 0 AS has_row_filter
    FROM pg_publication_rel JOIN pg_publication ON pg_publication.oid = prpubid
    WHERE (pubupdate OR pubdelete) AND prrelid = ANY (t.oid || ARRAY(SELECT pg_partition_ancestors(t.oid)::oid))
) AS published
WHERE t.oid >= 16384 AND relkind = 'r'
