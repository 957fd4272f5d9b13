-- The source's objects that can change without a new copy, because storing a row does not depend on them. A dump of each has
-- nothing but its `statement`. See `Definition` for the columns.
WITH relations AS ({RELATIONS}), row_functions AS (
{ROW_FUNCTIONS}
), definitions (class, id, kind, name, owner, statement) AS (
    SELECT 'pg_proc'::regclass, oid, 'ROUTINE', oid::regprocedure::text, proowner, pg_get_functiondef(oid) FROM ({FUNCTIONS}) AS own
    WHERE prokind IN ('f', 'p') AND oid NOT IN (SELECT oid FROM row_functions) AND NOT EXISTS (
        SELECT FROM pg_depend WHERE (refclassid, refobjid) = ('pg_proc'::regclass, own.oid)
        AND classid <> ALL ('{pg_rewrite,pg_trigger,pg_policy,pg_event_trigger}'::regclass[]))

    UNION ALL SELECT 'pg_class'::regclass, oid, 'VIEW', name::text, relowner,
        format('CREATE OR REPLACE VIEW %s %s AS %s', name, 'WITH (' || array_to_string(reloptions, ', ') || ')', pg_get_viewdef(oid))
    FROM relations WHERE relkind = 'v'
    AND oid NOT IN (SELECT tgrelid FROM pg_trigger UNION ALL SELECT adrelid FROM pg_attrdef
        UNION ALL SELECT ev_class FROM pg_rewrite WHERE rulename <> '_RETURN')

    -- Such a trigger does not fire for a subscription.
    UNION ALL SELECT 'pg_trigger'::regclass, own.oid, 'TRIGGER', format('%I ON %s', tgname, name), relowner, pg_get_triggerdef(own.oid)
    FROM pg_trigger AS own JOIN relations ON relations.oid = tgrelid WHERE relkind = 'r' AND tgenabled = 'O' AND tgconstraint = 0

    -- Such an index has no code of users. A unique one could refuse the rows that are still on their way.
    UNION ALL SELECT 'pg_class'::regclass, indexrelid, 'INDEX', indexrelid::regclass::text, relowner,
        regexp_replace(pg_get_indexdef(indexrelid), '^CREATE INDEX', '\& CONCURRENTLY')
    FROM pg_index JOIN relations ON oid = indrelid WHERE relkind = 'r' AND indisvalid AND NOT indisunique AND NOT indisclustered
    AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = indexrelid AND attstattarget >= 0)
    AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid) = ('pg_class'::regclass, indexrelid)
        AND refclassid = ANY ('{pg_proc,pg_operator}'::regclass[]))
)
SELECT class::oid::int8 AS catalog, id::int8 AS oid, kind, name, pg_get_userbyid(owner) AS owner, statement,
    kind IN ('TRIGGER', 'INDEX') OR kind = 'ROUTINE' AND pg_get_function_result(id) IS NOT DISTINCT FROM 'trigger' AS waits_for_copy
FROM definitions
-- The others are parts of extensions, constraints, types or partitioned objects.
WHERE NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid) = (class, id) AND deptype NOT IN ('n', 'a')) AND statement IS NOT NULL
-- A view that is created before its function could call another one of that name.
ORDER BY kind <> 'ROUTINE', id, class
