-- The statements that give the role $1 the privileges that it lacks in this database. $2: whether it may write.
-- It loses those on the relations $3. $4 excludes DDL. The columns are those of `Change`.
WITH wanted (role, kind, objects, privilege) AS (
    SELECT quote_ident($1)::regrole, kind, objects, unnest(reading || CASE WHEN $2 THEN writing END) FROM (VALUES
        ('r', 'TABLES', '{SELECT}'::text[], '{INSERT,UPDATE,DELETE}'::text[]),
        ('S', 'SEQUENCES', '{SELECT}', '{USAGE,UPDATE}'),
        ('n', 'SCHEMAS', '{USAGE}', '{}')
    ) AS kinds (kind, objects, reading, writing)
), schemas AS (
    SELECT oid FROM pg_namespace WHERE nspname !~ '^(pg_|quartet$|information_schema$)'
), changes (statement, grants_relation, relation) AS (
    SELECT format('REVOKE ALL ON %s FROM %I CASCADE', oid::regclass, $1), false, oid FROM pg_class WHERE oid = ANY ($3::oid[])
        AND EXISTS (SELECT FROM aclexplode(relacl) WHERE grantor = relowner AND grantee = quote_ident($1)::regrole)
    UNION ALL SELECT format('ALTER DEFAULT PRIVILEGES FOR ROLE %s GRANT %s ON %s TO %s', datdba::regrole, privilege, objects, role), false, NULL
    FROM wanted, pg_database WHERE datname = current_database() AND datdba <> current_user::regrole AND NOT EXISTS (
        SELECT FROM pg_default_acl, aclexplode(defaclacl)
        WHERE (defaclrole, defaclnamespace, defaclobjtype::text, grantee, privilege_type) = (datdba, 0, kind, role, privilege))
    UNION ALL SELECT format('GRANT CONNECT ON DATABASE %I TO %s', current_database(), role), false, NULL
    FROM wanted WHERE kind = 'n' AND NOT has_database_privilege(role, current_database(), 'CONNECT')
    UNION ALL SELECT format('GRANT USAGE ON SCHEMA %s TO %s', oid::regnamespace, role), false, NULL
    FROM wanted, schemas WHERE kind = 'n' AND NOT has_schema_privilege(role, oid, 'USAGE')
    UNION ALL SELECT format('GRANT %s ON %s TO %s', string_agg(privilege, ', '), oid::regclass, role), true, oid
    FROM wanted, pg_class WHERE relnamespace IN (TABLE schemas) AND oid <> ALL ($3)
        AND NOT CASE WHEN kind = 'S' AND relkind = 'S' THEN has_sequence_privilege(role, oid, privilege)
            WHEN kind = 'r' AND relkind IN ('r', 'p', 'v', 'm', 'f') THEN has_table_privilege(role, oid, privilege) END
        -- The superuser's tables and views, such as those of extensions, may be closed even to the owner. In a database
        -- without users, initSql has made its tables as the superuser, and only the console reads them.
        AND (relowner <> current_user::regrole
            OR relkind IN ('r', 'p') AND relowner = (SELECT datdba FROM pg_database WHERE datname = current_database()))
    GROUP BY oid, role
)
SELECT statement, grants_relation, CASE WHEN to_regclass('quartet.changes') IS NULL THEN '' ELSE concat($4::text, (
    -- TRUNCATE, CLUSTER and VACUUM FULL fire no event trigger. LOCK takes no sequence, but this function locks one.
    SELECT CASE WHEN relkind IN ('r', 'p') THEN format('LOCK ONLY %s IN ACCESS SHARE MODE NOWAIT;', oid::regclass)
        WHEN relkind = 'S' THEN format('SELECT pg_sequence_last_value(%s);', oid) END
    FROM pg_class WHERE oid = relation)) END
FROM changes ORDER BY grants_relation
