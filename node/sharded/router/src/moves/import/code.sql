-- The text of all code that users have stored. `decides_rows`: it can show or hide rows by itself.
SELECT concat_ws(' ', pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid)) AS code, true AS decides_rows FROM pg_policy
WHERE polrelid IN (SELECT oid FROM ({RELATIONS}) AS own)
UNION ALL SELECT pg_get_viewdef(oid), true FROM ({RELATIONS}) AS own WHERE relkind IN ('v', 'm')
UNION ALL SELECT pg_get_expr(adbin, adrelid), false FROM pg_attrdef WHERE adrelid IN (SELECT oid FROM ({RELATIONS}) AS own)
UNION ALL SELECT pg_get_functiondef(oid), proretset OR EXISTS (SELECT FROM pg_depend
    WHERE (refclassid, refobjid) = ('pg_proc'::regclass, pg_proc.oid) AND classid IN ('pg_policy'::regclass, 'pg_rewrite'::regclass))
FROM pg_proc WHERE oid >= 16384 AND prokind IN ('f', 'p') AND NOT pg_is_other_temp_schema(pronamespace)
AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_proc'::regclass AND objid = pg_proc.oid AND deptype = 'e')
