-- Describes one materialized view. See `View` for the columns.
WITH RECURSIVE uses (class, id) AS (
    SELECT 'pg_class'::regclass::oid, {VIEW}::regclass::oid
    UNION SELECT next.* FROM uses, LATERAL (
        SELECT refclassid, refobjid FROM pg_depend WHERE (classid, objid) = (class, id)
        UNION ALL SELECT tableoid, oid FROM pg_rewrite WHERE class = 'pg_class'::regclass AND ev_class = id
        UNION ALL SELECT tableoid, oid FROM pg_policy WHERE class = 'pg_class'::regclass AND polrelid = id
    ) AS next
)
SELECT oid::int8, oid::regclass AS path, pg_get_userbyid(relowner) AS owner, EXISTS (
    SELECT FROM uses JOIN pg_proc ON class = 'pg_proc'::regclass AND pg_proc.oid = id JOIN pg_language ON pg_language.oid = prolang
    WHERE lanname NOT IN ('c', 'internal') AND prosqlbody IS NULL
    AND NOT EXISTS (SELECT FROM unnest(proconfig) AS setting WHERE setting ^@ 'search_path=')
) AS uses_search_path
FROM pg_class WHERE oid = {VIEW}::regclass
