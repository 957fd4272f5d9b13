-- The source's roles. See `SourceRole` for the columns.
WITH relations AS ({RELATIONS}), functions AS (
    SELECT proowner, prosecdef FROM ({FUNCTIONS}) AS own
    WHERE NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_proc'::regclass AND objid = own.oid AND deptype = 'e')
), owners (oid, is_schema) AS (
    SELECT relowner, false FROM relations UNION SELECT proowner, false FROM functions
    UNION SELECT refobjid, classid = 'pg_namespace'::regclass FROM pg_shdepend JOIN pg_database ON oid = dbid WHERE datname = current_database() AND deptype = 'o'
    AND classid IN ('pg_namespace'::regclass, 'pg_type'::regclass)
    AND NOT (classid = 'pg_namespace'::regclass AND objid IN ({TRIGGER_SCHEMAS}))
)
SELECT rolname AS name, rolsuper AS is_superuser, rolname = session_user AS is_importer,
    rolcanlogin AND has_database_privilege(oid, current_database(), 'CONNECT') AS can_log_in,
    oid = (SELECT datdba FROM pg_database WHERE datname = current_database()) AS owns_database,
    oid IN (SELECT oid FROM owners) AS owns_objects, oid IN (SELECT oid FROM owners WHERE NOT is_schema) AS owns_code,
    ARRAY(SELECT member.rolname FROM pg_roles AS member WHERE pg_roles.oid IN (SELECT oid FROM owners)
        AND pg_has_role(member.oid, pg_roles.oid, 'MEMBER')) AS members,
    (SELECT count(*) FROM relations WHERE relowner = pg_roles.oid AND relkind IN ('r', 'p')) AS tables,
    oid IN (SELECT relowner FROM relations WHERE relkind IN ('v', 'm') UNION SELECT proowner FROM functions WHERE prosecdef) AS lends_rights
FROM pg_roles WHERE rolname !~ '^pg_' ORDER BY rolname
