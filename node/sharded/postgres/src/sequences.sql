-- The next 100 sequences after the OID $1: the last of their OIDs, and the largest fraction that one has used of its range.
-- A sequence ends earlier if it fills a column of a smaller type. One that starts again has no end.
WITH batch AS MATERIALIZED (
    SELECT seqrelid, seqincrement, seqmin, seqmax FROM pg_sequence JOIN pg_class ON oid = seqrelid
    WHERE seqrelid > $1 AND NOT seqcycle AND (relpersistence = 'p' OR relpersistence = 'u' AND NOT pg_is_in_recovery())
    ORDER BY seqrelid LIMIT 100
)
SELECT max(seqrelid), max(CASE WHEN seqincrement > 0
    THEN (value - seqmin) / nullif(least(seqmax, column_max)::numeric - seqmin, 0)
    ELSE (seqmax - value) / nullif(seqmax::numeric - greatest(seqmin, -column_max), 0) END)::float8
FROM batch, CAST(pg_sequence_last_value(seqrelid) AS numeric) AS value, LATERAL (
    SELECT min(CASE atttypid WHEN 'int2'::regtype THEN 32767 WHEN 'int4'::regtype THEN 2147483647 END) AS column_max
    FROM pg_depend JOIN pg_attribute ON attrelid = refobjid AND attnum = refobjsubid
    WHERE classid = 'pg_class'::regclass AND objid = seqrelid AND refclassid = 'pg_class'::regclass
) AS owner
