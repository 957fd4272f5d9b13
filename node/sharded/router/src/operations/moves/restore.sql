-- What each owner needs to create its objects again, before the dump's own privileges are restored: a statement that
-- still lacks its grantee. Rows without an owner apply to all.
WITH schemas AS (
    SELECT oid::regnamespace::text AS name FROM pg_namespace WHERE nspname !~ '^(pg_|quartet$|information_schema$)'
), owned AS (
    SELECT DISTINCT refobjid AS owner, (pg_identify_object(classid, objid, 0)).schema FROM pg_shdepend
    WHERE deptype = 'o' AND dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
    -- PostgreSQL does not record what its first superuser owns. On the source of an import, that is not ours.
    UNION SELECT 10, name FROM schemas WHERE pg_get_userbyid(10) <> 'quartet'
    -- Nor does it record that for the predefined roles, to which a monitor can give its tables.
    UNION SELECT relowner, relnamespace::regnamespace::text FROM pg_class
    WHERE pg_get_userbyid(relowner) IN ('pg_read_all_stats', 'pg_signal_backend')
), closed AS (
    SELECT oid, proowner FROM pg_proc WHERE oid >= 16384 AND prosecdef AND NOT has_function_privilege('public', oid, 'EXECUTE')
), needs (owner, statement) AS (
    SELECT NULL::oid, format('GRANT USAGE ON SCHEMA %s TO', name) FROM schemas
    UNION SELECT owner, format('GRANT CREATE ON SCHEMA %s TO', name) FROM owned JOIN schemas ON name = schema
    UNION SELECT own.relowner, format('GRANT REFERENCES ON %s TO', confrelid::regclass)
    FROM pg_constraint JOIN pg_class AS own ON own.oid = conrelid JOIN pg_class AS other ON other.oid = confrelid
    WHERE own.relowner <> other.relowner
    UNION SELECT relowner, format('GRANT USAGE ON FOREIGN SERVER %I TO', srvname)
    FROM pg_foreign_table JOIN pg_class ON pg_class.oid = ftrelid JOIN pg_foreign_server ON pg_foreign_server.oid = ftserver
    UNION SELECT relowner, format('GRANT TRIGGER ON %s TO', tgrelid::regclass) FROM ({TRIGGERS}) AS triggers
    -- A new function is public. One that runs as its owner must not stay so while code of others can run.
    UNION SELECT NULL, format('REVOKE ALL ON ROUTINE %s FROM PUBLIC,', oid::regprocedure) FROM closed
    UNION SELECT owner, format('GRANT EXECUTE ON ROUTINE %s TO', oid::regprocedure) FROM closed, owned
    WHERE owner <> proowner AND has_function_privilege(owner, oid, 'EXECUTE')
)
SELECT pg_get_userbyid(owner) AS owner, statement FROM needs ORDER BY owner NULLS FIRST
