-- The logged tables whose changes a subscription cannot follow, the largest first. See `Unfollowed` for the columns.
WITH relations AS ({RELATIONS}), unfollowed (name, why) AS (
    SELECT name, 'It has no replica identity, so publishing it would make its updates fail' FROM relations
    WHERE relkind = 'r' AND relpersistence = 'p' AND NOT identified
    UNION ALL SELECT name, format('It has no key, and values of its column %I cannot be compared', min(attname::text))
    FROM ({INCOMPARABLE}) AS columns JOIN relations USING (name) WHERE identified GROUP BY name
)
SELECT name AS path, why, coalesce(pg_table_size(name), 0) AS bytes,
    name NOT IN (SELECT indrelid FROM ({KEYS}) AS keys WHERE indisprimary) AS lacks_key
FROM unfollowed ORDER BY bytes DESC, name::text
