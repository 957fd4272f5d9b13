-- Where a move could not keep a user's code within that user's rights, with what to do.
WITH RECURSIVE relations AS ({RELATIONS}), users AS (
    SELECT oid FROM pg_roles WHERE NOT rolsuper
), reads (view, class, object) AS (
    SELECT oid, tableoid, oid FROM pg_class WHERE relkind = 'm' AND relispopulated AND relowner NOT IN (TABLE users)
    UNION SELECT view, refclassid, refobjid FROM reads JOIN pg_rewrite ON (class, object) = ('pg_class'::regclass, ev_class)
    JOIN pg_depend ON (classid, objid) = ('pg_rewrite'::regclass, pg_rewrite.oid)
)
SELECT format('The materialized view %s belongs to the superuser, and would run code of %s. Create it again as a user.',
    view::regclass, refobjid::regrole)
FROM reads JOIN pg_shdepend ON (classid, objid, deptype) = (class, object, 'o')
WHERE dbid = (SELECT oid FROM pg_database WHERE datname = current_database()) AND refobjid IN (TABLE users)
-- If an owner's tables have row security, the roles that copy them may have to bypass all row security.
UNION SELECT format('%1$s owns tables with row security, whose code could bypass that of %2$s during a move. Revoke the '
    'privileges of %1$s on it for that time, or give the tables one owner.', other::regrole, oid::regclass)
FROM relations, (SELECT DISTINCT relowner FROM relations WHERE relrowsecurity AND relowner IN (TABLE users)) AS owners (other)
WHERE relrowsecurity AND NOT pg_has_role(other, relowner, 'USAGE')
    AND (has_any_column_privilege(other, oid, 'SELECT, INSERT, UPDATE') OR has_table_privilege(other, oid, 'DELETE'))
