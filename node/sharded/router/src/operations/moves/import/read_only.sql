-- Lets clients only read. Subscriptions fire no trigger of a table. Each driver runs this again, because an earlier
-- version may have begun the import.

CREATE OR REPLACE FUNCTION quartet.import_refuses(what text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RAISE read_only_sql_transaction USING MESSAGE = format('cannot execute %s while the database is being imported', what),
        HINT = 'Stop the writers of the source, and set spec.import.finish.';
END $$;

CREATE OR REPLACE FUNCTION quartet.import_rows() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM quartet.import_refuses(TG_OP);
    RETURN NULL;
END $$;

CREATE OR REPLACE FUNCTION quartet.import_definitions() RETURNS event_trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    name text;
BEGIN
    -- Users' code in a subscription could alter that subscription.
    IF session_user ~ '^quartet( |$)' AND session_user !~ '^quartet move receiver ' THEN
        -- A table gets its trigger in the transaction that creates it.
        IF TG_EVENT = 'ddl_command_end' AND TG_TAG = 'CREATE TABLE' THEN
            FOR name IN SELECT DISTINCT object_identity FROM pg_event_trigger_ddl_commands()
                WHERE object_type = 'table' AND schema_name NOT IN ('quartet', 'pg_temp') AND NOT in_extension
            LOOP
                EXECUTE format('CREATE TRIGGER quartet_import BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s '
                    'EXECUTE FUNCTION quartet.import_rows()', name);
            END LOOP;
        END IF;
        RETURN;
    ELSIF TG_EVENT = 'ddl_command_start' THEN
        -- Such commands commit before their end.
        PERFORM WHERE current_query() ~* '\mconcurrently\M';
    ELSIF TG_EVENT = 'sql_drop' THEN
        PERFORM FROM pg_event_trigger_dropped_objects() WHERE original AND NOT is_temporary;
    ELSE
        PERFORM FROM pg_event_trigger_ddl_commands() WHERE schema_name IS DISTINCT FROM 'pg_temp';
    END IF;
    IF FOUND THEN
        PERFORM quartet.import_refuses(TG_TAG);
    END IF;
END $$;

DROP EVENT TRIGGER IF EXISTS quartet_import_start, quartet_import_drop, quartet_import_end;
CREATE EVENT TRIGGER quartet_import_start ON ddl_command_start EXECUTE FUNCTION quartet.import_definitions();
CREATE EVENT TRIGGER quartet_import_drop ON sql_drop EXECUTE FUNCTION quartet.import_definitions();
CREATE EVENT TRIGGER quartet_import_end ON ddl_command_end EXECUTE FUNCTION quartet.import_definitions();
ALTER EVENT TRIGGER quartet_import_start ENABLE ALWAYS;
ALTER EVENT TRIGGER quartet_import_drop ENABLE ALWAYS;
ALTER EVENT TRIGGER quartet_import_end ENABLE ALWAYS;

-- See `definitions.rs`.
CREATE TABLE IF NOT EXISTS quartet.import_objects (key text PRIMARY KEY, definition json NOT NULL);

-- Version 0.3.0 gave its roles the rights to read and write all data.
DO $$
DECLARE
    item record;
BEGIN
    FOR item IN SELECT roleid::regrole, member::regrole FROM pg_auth_members
        WHERE pg_get_userbyid(member) ^@ 'quartet move ' AND pg_get_userbyid(roleid) ^@ 'pg_'
    LOOP
        EXECUTE format('REVOKE %s FROM %s', item.roleid, item.member);
    END LOOP;
END $$;
