-- Stops changes that logical replication does not copy, and records how to undo all that a move does to a database.

-- One row for each stream of each old shard. When a value has arrived, so have all earlier commits of that stream.
CREATE TABLE quartet.move_marks (shard int, sent bigint NOT NULL, globals text NOT NULL, stream int DEFAULT 0, PRIMARY KEY (shard, stream));
-- Without a key, a publication of all tables would refuse deletions.
CREATE TABLE quartet.move_undo (number serial PRIMARY KEY, subject text, change text);

CREATE FUNCTION quartet.refuse(what text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RAISE object_in_use USING MESSAGE = format('%s is not possible while the database moves to new shards', what),
        HINT = 'Run it again after the move. To cancel the move, revert the spec of the ShardedDatabase.';
END $$;

CREATE FUNCTION quartet.frozen_rows() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM quartet.refuse(TG_OP);
END $$;

-- A subscription updates its mark without a statement. Users' code that runs in it has the same privileges.
CREATE TRIGGER quartet_move BEFORE UPDATE ON quartet.move_marks WHEN (current_user <> 'quartet') EXECUTE FUNCTION quartet.frozen_rows();
ALTER TABLE quartet.move_marks ENABLE ALWAYS TRIGGER quartet_move;

-- Makes an update store all values again. A row in an array has the large values themselves, not pointers to them.
CREATE FUNCTION quartet.move_values() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (ARRAY[NEW])[1];
END $$;

-- False only if this transaction has changed no table or type. Only a superuser can turn the counts off. They include those of
-- earlier transactions until the session reports them, so what the commit of any DDL writes is left out: a function.
CREATE FUNCTION quartet.may_have_defined() RETURNS boolean LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT NOT current_setting('track_counts')::bool OR EXISTS (SELECT FROM pg_class
        WHERE oid < 16384 AND relkind = 'r' AND relname !~ '^pg_(statistic|largeobject.*|proc|depend|shdepend)$'
        AND pg_stat_get_xact_tuples_inserted(oid) + pg_stat_get_xact_tuples_updated(oid) + pg_stat_get_xact_tuples_deleted(oid) > 0)
$$;

CREATE FUNCTION quartet.frozen() RETURNS event_trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    -- The session reports its counts when this transaction ends.
    PERFORM pg_stat_force_next_flush();
    IF session_user = 'quartet' AND current_setting('quartet.moving', true) = 'on'
        OR session_user ^@ 'quartet move refresher ' AND TG_TAG IN ('REFRESH MATERIALIZED VIEW', 'REINDEX') THEN
        RETURN;
    ELSIF TG_EVENT = 'ddl_command_start' THEN
        -- They commit before their end, or take long.
        PERFORM WHERE current_query() ~* '\mconcurrently\M' OR TG_TAG = 'REFRESH MATERIALIZED VIEW';
    ELSIF TG_EVENT = 'sql_drop' THEN
        PERFORM FROM pg_event_trigger_dropped_objects() WHERE original AND NOT is_temporary;
    ELSIF TG_TAG IN ('ALTER TABLE', 'ALTER TYPE') AND NOT quartet.may_have_defined() THEN
        -- PostgreSQL lists these even if IF NOT EXISTS has skipped all their work.
        RETURN;
    ELSE
        -- With several shards, each commit of DDL renews the version of the catalog, also if the DDL has changed nothing.
        PERFORM FROM pg_event_trigger_ddl_commands() WHERE schema_name IS DISTINCT FROM 'pg_temp'
            AND (command_tag, object_identity) IS DISTINCT FROM ('CREATE FUNCTION', 'quartet.catalog_version()');
    END IF;
    IF FOUND THEN
        PERFORM quartet.refuse(TG_TAG);
    END IF;
END $$;

-- Drops the triggers of one table. The freeze is lifted before, so the table may be renamed or dropped.
CREATE FUNCTION quartet.release(name regclass) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM pg_class WHERE oid = name) THEN
        EXECUTE format('DROP TRIGGER IF EXISTS quartet_move ON %1$s; DROP TRIGGER IF EXISTS "~quartet_move" ON %1$s', name);
    END IF;
END $$;

CREATE FUNCTION quartet.thaw() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET quartet.moving = 'on' AS $$
DECLARE
    undo text;
BEGIN
    FOREACH undo IN ARRAY ARRAY(SELECT change FROM quartet.move_undo ORDER BY number DESC) || ARRAY(
        SELECT DISTINCT format('REVOKE ALL ON %s FROM %s CASCADE', CASE classid WHEN 'pg_class'::regclass THEN objid::regclass::text
            ELSE 'SCHEMA ' || objid::regnamespace END, refobjid::regrole)
        FROM pg_shdepend JOIN pg_database ON oid = dbid WHERE datname = current_database() AND deptype = 'a'
        AND classid IN ('pg_class'::regclass, 'pg_namespace'::regclass) AND pg_get_userbyid(refobjid) ^@ 'quartet move ')
    LOOP
        EXECUTE undo;
    END LOOP;
    EXECUTE format('ALTER DATABASE %I CONNECTION LIMIT -1', current_database());
    DROP EVENT TRIGGER quartet_move_start, quartet_move_drop, quartet_move_end;
    DROP TABLE quartet.move_marks, quartet.move_undo;
    DROP FUNCTION quartet.frozen, quartet.frozen_rows, quartet.may_have_defined, quartet.move_values, quartet.refuse,
        quartet.release, quartet.thaw CASCADE;
END $$;
REVOKE ALL ON FUNCTION quartet.release, quartet.thaw FROM PUBLIC;

CREATE EVENT TRIGGER quartet_move_start ON ddl_command_start EXECUTE FUNCTION quartet.frozen();
CREATE EVENT TRIGGER quartet_move_drop ON sql_drop EXECUTE FUNCTION quartet.frozen();
CREATE EVENT TRIGGER quartet_move_end ON ddl_command_end EXECUTE FUNCTION quartet.frozen();
-- Also for users' code in a subscription, which could alter that subscription.
ALTER EVENT TRIGGER quartet_move_start ENABLE ALWAYS;
ALTER EVENT TRIGGER quartet_move_drop ENABLE ALWAYS;
ALTER EVENT TRIGGER quartet_move_end ENABLE ALWAYS;
