-- Stops changes that logical replication does not copy, and records how to undo all that a move does to a database.

-- One row for each old shard. When a value has arrived, so have all earlier commits of that shard.
CREATE TABLE quartet.move_marks (shard int PRIMARY KEY, sent bigint NOT NULL, globals text NOT NULL);
CREATE TABLE quartet.move_undo (number serial, subject text, change text);

CREATE FUNCTION quartet.refuse(what text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    RAISE object_in_use USING MESSAGE = format('%s is not possible while the database moves to new shards', what),
        HINT = 'Run it again after the move. To cancel the move, revert the spec of the ShardedDatabase.';
END $$;

CREATE FUNCTION quartet.frozen_rows() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM quartet.refuse(TG_OP);
END $$;

-- The superuser runs its rows, and users' code in a subscription may write all tables.
CREATE TRIGGER quartet_move BEFORE INSERT OR UPDATE OR DELETE ON quartet.move_undo
WHEN (current_user <> 'quartet') EXECUTE FUNCTION quartet.frozen_rows();
ALTER TABLE quartet.move_undo ENABLE ALWAYS TRIGGER quartet_move;

CREATE FUNCTION quartet.frozen() RETURNS event_trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF session_user = 'quartet' AND current_setting('quartet.moving', true) = 'on' THEN
        RETURN;
    ELSIF TG_EVENT = 'ddl_command_start' THEN
        -- They commit before their end, or take long.
        PERFORM WHERE current_query() ~* '\mconcurrently\M' OR TG_TAG = 'REFRESH MATERIALIZED VIEW';
    ELSIF TG_EVENT = 'sql_drop' THEN
        PERFORM FROM pg_event_trigger_dropped_objects() WHERE original AND NOT is_temporary;
    ELSE
        PERFORM FROM pg_event_trigger_ddl_commands() WHERE schema_name IS DISTINCT FROM 'pg_temp';
    END IF;
    IF FOUND THEN
        PERFORM quartet.refuse(TG_TAG);
    END IF;
END $$;

-- Undoes the changes of one table. If the freeze was lifted before, the table or its index may be renamed or dropped.
CREATE FUNCTION quartet.release(name regclass, identity text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM pg_class WHERE oid = name) THEN
        EXECUTE format('DROP TRIGGER IF EXISTS quartet_move ON %s', name);
        BEGIN
            EXECUTE coalesce('ALTER TABLE ' || name || ' REPLICA IDENTITY ' || nullif(identity, ''), '');
        EXCEPTION WHEN undefined_object OR wrong_object_type THEN NULL;
        END;
    END IF;
END $$;

CREATE FUNCTION quartet.thaw() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET quartet.moving = 'on' AS $$
DECLARE
    undo text;
BEGIN
    FOREACH undo IN ARRAY ARRAY(SELECT change FROM quartet.move_undo ORDER BY number DESC) LOOP
        EXECUTE undo;
    END LOOP;
    EXECUTE format('ALTER DATABASE %I CONNECTION LIMIT -1', current_database());
    DROP EVENT TRIGGER quartet_move_start, quartet_move_drop, quartet_move_end;
    DROP TABLE quartet.move_marks, quartet.move_undo;
    DROP FUNCTION quartet.frozen, quartet.frozen_rows, quartet.refuse, quartet.release, quartet.thaw CASCADE;
END $$;
REVOKE ALL ON FUNCTION quartet.thaw FROM PUBLIC;

CREATE EVENT TRIGGER quartet_move_start ON ddl_command_start EXECUTE FUNCTION quartet.frozen();
CREATE EVENT TRIGGER quartet_move_drop ON sql_drop EXECUTE FUNCTION quartet.frozen();
CREATE EVENT TRIGGER quartet_move_end ON ddl_command_end EXECUTE FUNCTION quartet.frozen();
