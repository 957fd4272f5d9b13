-- What each actor may do with each object, however it got the right. It continues a WITH that defines `roles`.
-- See `Rights` for the columns.
actors AS (
    -- A level gets its privileges some seconds after a table is created.
    SELECT roles.*, rolsuper OR rolbypassrls AS bypasses, ARRAY(
        SELECT unnest(privileges::text[]) FROM pg_auth_members, (VALUES ('readOnly:', '{USAGE,SELECT}'), ('readWrite:', '{USAGE,SELECT,INSERT,UPDATE,DELETE}'))
            AS levels (prefix, privileges) WHERE member = roles.oid AND pg_get_userbyid(roleid) ^@ prefix
    ) AS of_level FROM roles JOIN pg_roles USING (oid)
    -- SET ROLE also gives a user the attributes of a role, such as BYPASSRLS.
    WHERE is_actor OR EXISTS (SELECT FROM roles AS users WHERE users.is_user AND NOT users.was_superuser AND pg_has_role(users.oid, roles.oid, 'MEMBER'))
), schemas AS (
    SELECT oid FROM pg_namespace WHERE nspname !~ '^(pg_|quartet$|information_schema$)'
), relations AS (
    SELECT *, EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (pg_class.tableoid, oid, 'e')) AS is_extension
    FROM pg_class WHERE relnamespace IN (TABLE schemas) AND relkind IN ('r', 'p', 'v', 'm', 'f', 'S')
)
SELECT name AS actor, kind, object, array_remove(rights, NULL) AS rights, guards_rows FROM actors, LATERAL (
    SELECT 'table', relations.oid::regclass::text, ARRAY(
        SELECT privilege FROM unnest('{SELECT,INSERT,UPDATE,DELETE,TRUNCATE,REFERENCES,TRIGGER}'::text[]) AS privilege
        WHERE has_table_privilege(actors.oid, relations.oid, privilege) OR privilege = ANY (of_level) AND NOT is_extension
    ) || CASE WHEN NOT is_extension AND pg_has_role(actors.oid, relowner, 'USAGE') THEN 'ownership' END, true
    FROM relations WHERE relkind <> 'S'
    UNION ALL SELECT 'column', format('%s.%I', attrelid::regclass, attname), ARRAY(
        SELECT privilege FROM unnest('{SELECT,INSERT,UPDATE}'::text[]) AS privilege WHERE has_column_privilege(actors.oid, attrelid, attnum, privilege)
    ), true FROM pg_attribute JOIN relations ON relations.oid = attrelid WHERE attacl IS NOT NULL AND NOT attisdropped
    UNION ALL SELECT 'sequence', relations.oid::regclass::text, ARRAY(
        SELECT privilege FROM unnest('{SELECT,USAGE,UPDATE}'::text[]) AS privilege WHERE has_sequence_privilege(actors.oid, relations.oid, privilege)
    ), false FROM relations WHERE relkind = 'S'
    UNION ALL SELECT 'function', pg_proc.oid::regprocedure::text,
        ARRAY[CASE WHEN has_function_privilege(actors.oid, pg_proc.oid, 'EXECUTE') THEN 'EXECUTE' END], prosecdef
    FROM pg_proc WHERE pronamespace IN (TABLE schemas)
    AND (proacl IS NOT NULL OR NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (pg_proc.tableoid, pg_proc.oid, 'e')))
    UNION ALL SELECT 'schema', schemas.oid::regnamespace::text,
        ARRAY[CASE WHEN has_schema_privilege(actors.oid, schemas.oid, privilege) OR privilege = ANY (of_level) THEN privilege END], privilege = 'USAGE'
    FROM schemas, unnest('{USAGE,CREATE}'::text[]) AS privilege
    UNION ALL SELECT 'database', here, ARRAY(
        SELECT privilege FROM unnest('{CONNECT,CREATE,TEMPORARY}'::text[]) AS privilege WHERE has_database_privilege(actors.oid, current_database(), privilege)
    ), false FROM database WHERE is_user
    UNION ALL SELECT 'role', groups.name, ARRAY[CASE WHEN pg_has_role(actors.oid, groups.oid, 'MEMBER') THEN 'membership' END], true
    FROM (SELECT oid, name FROM roles WHERE NOT is_merged UNION ALL SELECT oid, rolname FROM pg_roles WHERE rolname ~ '^pg_(?!database_owner)') AS groups
    WHERE is_user
    UNION ALL SELECT 'rows', relations.oid::regclass::text,
        CASE WHEN bypasses OR NOT relforcerowsecurity AND pg_has_role(actors.oid, relowner, 'USAGE') THEN '{all rows}' ELSE ARRAY(
            SELECT format('the policy %I', polname) FROM pg_policy WHERE polrelid = relations.oid
            AND EXISTS (SELECT FROM unnest(polroles) AS role WHERE CASE role WHEN 0 THEN true ELSE pg_has_role(actors.oid, role, 'USAGE') END)
        ) END, true
    FROM relations WHERE relrowsecurity AND (of_level <> '{}' OR has_any_column_privilege(actors.oid, relations.oid, 'SELECT, INSERT, UPDATE')
        OR has_table_privilege(actors.oid, relations.oid, 'DELETE'))
) AS objects (kind, object, rights, guards_rows)
