-- The newest object that users or an import have created in this database, as DROP names it.
WITH schemas AS (
    SELECT oid, nspname, nspowner FROM pg_namespace WHERE nspname !~ '^(pg_|quartet$|information_schema$)'
), objects (class, id) AS (
    SELECT classid, objid FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid IN (SELECT oid FROM schemas)
    AND deptype = 'n' AND classid <> 'pg_extension'::regclass
    UNION ALL SELECT 'pg_namespace'::regclass, oid FROM schemas WHERE nspname <> 'public' AND nspowner <> current_user::regrole
    UNION ALL SELECT tableoid, oid FROM pg_foreign_server
    UNION ALL SELECT tableoid, oid FROM pg_foreign_data_wrapper
    UNION ALL SELECT tableoid, oid FROM pg_language WHERE oid >= 16384
    UNION ALL SELECT tableoid, oid FROM pg_publication
    UNION ALL SELECT tableoid, oid FROM pg_cast WHERE oid >= 16384
)
SELECT translate(replace(type, 'statistics object', 'statistics'), '-', ' ') || ' ' || identity FROM (
    SELECT * FROM objects WHERE NOT EXISTS (
        SELECT FROM pg_depend WHERE (classid, objid, objsubid) = (class, id, 0) AND deptype IN ('e', 'i'))
    ORDER BY id DESC LIMIT 1
) AS newest, pg_identify_object(class, id, 0)
