-- PostgreSQL refuses SET UNLOGGED for a published table, and its updates if it has no replica identity. A migration may drop a key
-- and update rows in one transaction, which the watchdog cannot see. These triggers drop the import's publications within the
-- transaction of such a migration.
--
-- Only superusers and the administrators of some providers can create them. For other users, this changes nothing.
DO $create$
BEGIN
    CREATE SCHEMA "{NAME} trigger";
    CREATE FUNCTION "{NAME} trigger".unpublish() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp SET jit = off SET standard_conforming_strings = on AS $$
    DECLARE
        callers text;
        publications text;
    BEGIN
        IF TG_EVENT = 'ddl_command_start' THEN
            -- Before a command, a trigger knows only its text. That is in the query, in the call stack or in an SQL function.
            GET DIAGNOSTICS callers = PG_CONTEXT;
            PERFORM FROM (
                SELECT current_query() UNION ALL SELECT callers
                UNION ALL SELECT prosrc FROM pg_proc JOIN pg_language ON pg_language.oid = prolang
                WHERE pg_proc.oid >= 16384 AND lanname = 'sql' AND strpos(callers, proname) > 0
            ) AS texts (command) WHERE command ~* '\mset(\s|/\*.*\*/|--[^\n]*\n)+unlogged\M';
        ELSE
            PERFORM WHERE EXISTS ({UNIDENTIFIED});
        END IF;

        IF FOUND THEN
            publications := (SELECT string_agg(quote_ident(pubname), ', ' ORDER BY oid) FROM pg_publication WHERE pubname ~ '^{STREAMS}$');
        END IF;
        IF publications IS NOT NULL THEN
            EXECUTE 'DROP PUBLICATION IF EXISTS ' || publications;
        END IF;
    EXCEPTION WHEN OTHERS THEN
        -- The migration must not fail because of this trigger.
        RAISE WARNING 'Quartet cannot drop the publications of its import: %', SQLERRM;
    END $$;
    CREATE EVENT TRIGGER {NAME}_start ON ddl_command_start WHEN TAG IN ('ALTER TABLE') EXECUTE FUNCTION "{NAME} trigger".unpublish();
    CREATE EVENT TRIGGER {NAME} ON ddl_command_end WHEN TAG IN ('ALTER TABLE', 'DROP INDEX') EXECUTE FUNCTION "{NAME} trigger".unpublish();
    ALTER EVENT TRIGGER {NAME}_start ENABLE ALWAYS;
    ALTER EVENT TRIGGER {NAME} ENABLE ALWAYS;
EXCEPTION WHEN insufficient_privilege THEN NULL;
END $create$
