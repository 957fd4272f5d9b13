-- The functions without a search path of their own that may run when a row is stored.
WITH RECURSIVE functions AS (
    SELECT p.oid, proname, prosrc, lanname FROM pg_proc AS p JOIN pg_language ON pg_language.oid = prolang
    WHERE p.oid >= 16384 AND prokind = 'f' AND lanname NOT IN ('c', 'internal') AND pronamespace <> 'quartet'::regnamespace
    AND NOT EXISTS (SELECT FROM unnest(proconfig) AS setting WHERE setting ^@ 'search_path=')
), used (oid, indexed) AS (
    SELECT refobjid, classid = 'pg_class'::regclass FROM pg_depend WHERE refclassid = 'pg_proc'::regclass
    AND classid = ANY ('{pg_class,pg_constraint,pg_attrdef,pg_statistic_ext,pg_operator,pg_amproc,pg_proc}'::regclass[])
    UNION SELECT called.oid, indexed FROM used JOIN functions AS caller USING (oid)
    JOIN functions AS called ON caller.lanname = 'sql' AND strpos(lower(caller.prosrc), lower(called.proname)) > 0
)
-- A function with a setting is not inlined, and a session that has seen an index in that form would not use it afterwards.
-- `inlined.sql` checks such functions.
SELECT oid, oid::regprocedure FROM used JOIN functions USING (oid) GROUP BY oid HAVING NOT bool_or(indexed AND lanname = 'sql')
