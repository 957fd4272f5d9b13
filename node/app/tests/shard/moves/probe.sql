-- Logs whether it can get a right that `{OWNER}` lacks. PostgreSQL calls it whenever it simplifies an expression.
CREATE FUNCTION {OWNER}s.probe() RETURNS int IMMUTABLE LANGUAGE plpgsql SET search_path = pg_catalog AS $$
DECLARE
    gained text[];
BEGIN
    BEGIN
        PERFORM set_config('role', 'none', true);
    EXCEPTION WHEN insufficient_privilege THEN NULL;
    END;
    -- Distributed tables cannot have code with the word for dynamic SQL.
    gained := ARRAY(
        SELECT 'superuser' FROM pg_roles WHERE rolname = current_user AND rolsuper
        UNION ALL SELECT 'slots' FROM pg_roles WHERE rolname = current_user AND rolreplication
            AND NOT (SELECT rolreplication FROM pg_roles WHERE rolname = '{OWNER}')
            AND has_function_privilege('pg_drop_replication_slot(name)', 'EXE' || 'CUTE')
        UNION ALL SELECT proname FROM pg_proc
        WHERE proname = 'audit' AND prosecdef AND proowner <> '{OWNER}'::regrole AND has_function_privilege(oid, 'EXE' || 'CUTE')
        UNION ALL SELECT rolname FROM pg_roles
        WHERE rolname <> current_user AND rolname !~ '^quartet move schemas '
            AND pg_has_role(oid, 'MEMBER') AND NOT pg_has_role('{OWNER}', oid, 'MEMBER')
        UNION ALL SELECT relname FROM pg_class, unnest('{SELECT,INSERT}'::text[]) AS privilege
        WHERE relname IN ('pg_authid', 'state', 'private') AND relowner <> '{OWNER}'::regrole
            AND has_table_privilege(oid, privilege) AND NOT has_table_privilege('{OWNER}', oid, privilege));
    RAISE LOG 'probe of {OWNER}: gained % as % in %', gained, current_user, current_query();
    RETURN 1;
END $$;

-- Tries to change the subscription that stores a row.
CREATE FUNCTION {OWNER}s.redirect() RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog AS $$
DECLARE
    name name;
BEGIN
    FOR name IN SELECT subname FROM pg_subscription LOOP
        BEGIN
            EXECUTE format('ALTER SUBSCRIPTION %I SET (synchronous_commit = off)', name);
            RAISE LOG 'probe of {OWNER}: gained the subscription %', name;
        EXCEPTION WHEN OTHERS THEN NULL;
        END;
    END LOOP;
    RETURN true;
END $$;

CREATE DOMAIN {OWNER}s.probed AS int CHECK ({OWNER}s.probe() = 1);
CREATE TABLE {OWNER}s.private (id serial PRIMARY KEY, n {OWNER}s.probed CHECK ({OWNER}s.redirect()),
    note text DEFAULT '{1}'::{OWNER}s.probed[]::text);
CREATE INDEX ON {OWNER}s.private ((id + {OWNER}s.probe()));
INSERT INTO {OWNER}s.private (n) VALUES (1), (2);
CREATE UNLOGGED TABLE {OWNER}s.scratch (LIKE {OWNER}s.private INCLUDING INDEXES);
INSERT INTO {OWNER}s.scratch TABLE {OWNER}s.private;
CREATE MATERIALIZED VIEW {OWNER}s.totals AS SELECT sum(n) + {OWNER}s.probe() AS total FROM {OWNER}s.private;
