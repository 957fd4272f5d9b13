-- The text of all code that users have stored. `decides_rows`: it can show or hide rows.
SELECT tableoid AS class, oid, concat_ws(' ', pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid)) AS code, true AS decides_rows FROM pg_policy
WHERE polrelid IN (SELECT oid FROM ({RELATIONS}) AS own)
UNION ALL SELECT 'pg_class'::regclass::oid, oid, pg_get_viewdef(oid), true FROM ({RELATIONS}) AS own WHERE relkind IN ('v', 'm')
UNION ALL SELECT tableoid, oid, pg_get_expr(adbin, adrelid), false FROM pg_attrdef WHERE adrelid IN (SELECT oid FROM ({RELATIONS}) AS own)
-- PostgreSQL does not record which functions a function calls. A policy may reach any but those of triggers.
UNION ALL SELECT 'pg_proc'::regclass::oid, oid, pg_get_functiondef(oid), prorettype NOT IN ('trigger'::regtype, 'event_trigger'::regtype)
FROM ({FUNCTIONS}) AS own WHERE prokind IN ('f', 'p')
AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_proc'::regclass AND objid = own.oid AND deptype = 'e')
