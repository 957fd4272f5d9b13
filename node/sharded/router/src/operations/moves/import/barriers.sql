-- What keeps a role of the source from using its privileges, and does not exist here. See `Barrier` for the columns.
SELECT rolname AS role, cause FROM pg_roles, unnest(ARRAY[
    CASE WHEN NOT rolcanlogin OR rolconnlimit = 0 OR rolvaliduntil < now() THEN 'cannot log in' END,
    CASE WHEN NOT has_database_privilege(oid, current_database(), 'CONNECT') THEN 'lacks CONNECT' END,
    CASE WHEN (
        SELECT split_part(setting, '=', 2)::boolean FROM pg_db_role_setting, unnest(setconfig) AS setting
        WHERE setrole = pg_roles.oid AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
        AND setting ^@ 'default_transaction_read_only=' ORDER BY setdatabase DESC LIMIT 1
    ) THEN 'has default_transaction_read_only' END
]) AS cause WHERE cause IS NOT NULL AND rolname !~ '^pg_'
