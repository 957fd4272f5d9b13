-- The functions without a search path of their own that may run when a row is stored.
WITH RECURSIVE functions AS (
    SELECT p.oid, proname, proowner, prosrc, lanname FROM pg_proc AS p JOIN pg_language ON pg_language.oid = prolang
    WHERE p.oid >= 16384 AND prokind = 'f' AND lanname NOT IN ('c', 'internal') AND pronamespace::regnamespace::text <> 'quartet'
    AND NOT EXISTS (SELECT FROM unnest(proconfig) AS setting WHERE setting ^@ 'search_path=')
), used (oid, indexed) AS (
    SELECT refobjid, classid = 'pg_class'::regclass FROM pg_depend WHERE refclassid = 'pg_proc'::regclass
    AND classid = ANY ('{pg_class,pg_constraint,pg_attrdef,pg_statistic_ext,pg_operator,pg_amproc,pg_proc}'::regclass[])
    UNION SELECT called.oid, indexed FROM used JOIN functions AS caller USING (oid)
    JOIN functions AS called ON caller.lanname = 'sql' AND strpos(lower(caller.prosrc), lower(called.proname)) > 0
), superusers AS (
    SELECT oid FROM pg_roles WHERE rolsuper
), privileged (class, id) AS (
    -- PostgreSQL computes indexes and statistics as the owner of their table.
    SELECT tableoid, oid FROM pg_class WHERE oid >= 16384 AND relkind IN ('i', 'I') AND relowner IN (TABLE superusers)
    UNION SELECT tableoid, oid FROM pg_statistic_ext WHERE stxowner IN (TABLE superusers)
    UNION SELECT next.* FROM privileged, LATERAL (
        SELECT refclassid, refobjid FROM pg_depend WHERE (classid, objid) = (class, id)
        UNION ALL SELECT class, called.oid FROM pg_proc AS caller, functions AS called
        WHERE class = 'pg_proc'::regclass AND caller.oid = id AND called.proowner IN (TABLE superusers)
        AND strpos(lower(caller.prosrc), lower(called.proname)) > 0
    ) AS next
)
SELECT oid,
    -- A function with a setting is not inlined, and a session that has seen an index in that form would not use it afterwards.
    -- `inlined.sql` checks such functions.
    bool_or(indexed AND lanname = 'sql') AS is_inlined,
    -- With the path of a user, it would run that user's code as the superuser.
    ('pg_proc'::regclass, oid) IN (TABLE privileged) AS is_privileged
FROM used JOIN functions USING (oid) GROUP BY oid
