-- The objects that routers need in every database of every shard. A superuser creates them once.
--
-- Routers set `quartet.session` when they connect: `routed` for the whole database, `direct` for a single shard.
-- They set `quartet.scope` while a statement runs on all shards: `definition` for DDL, `copies` for a reference table.
--
-- Guards raise `assert_failure`, because `EXCEPTION WHEN OTHERS` does not catch it. Routers report it as 0A000.

CREATE SCHEMA quartet;

-- One row, read on shard 0. `guarded`: every distributed table has its constraint.
CREATE TABLE quartet.state (hash text, guarded boolean NOT NULL);
INSERT INTO quartet.state VALUES (NULL, false);

-- These two are only locked.
CREATE TABLE quartet.gate ();
CREATE TABLE quartet.definitions ();

CREATE TABLE quartet.decisions (
  id uuid PRIMARY KEY,
  committed boolean NOT NULL DEFAULT true,
  made timestamptz NOT NULL DEFAULT clock_timestamp()
);

-- Every serializable transaction that writes and uses several shards updates the one row.
CREATE TABLE quartet.serializable (commits bigint NOT NULL);
INSERT INTO quartet.serializable VALUES (0);

GRANT USAGE ON SCHEMA quartet TO PUBLIC;
GRANT SELECT ON ALL TABLES IN SCHEMA quartet TO PUBLIC;
GRANT UPDATE ON quartet.gate, quartet.definitions, quartet.serializable TO PUBLIC;
GRANT INSERT (id) ON quartet.decisions TO PUBLIC;

-- Waits up to a second until a connected replica has all WAL written so far.
CREATE FUNCTION quartet.await_replica() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  written pg_lsn := pg_current_wal_flush_lsn();
  deadline timestamptz := clock_timestamp() + interval '1 s';
BEGIN
  WHILE (SELECT max(flush_lsn) FROM pg_stat_get_wal_senders()) < written AND clock_timestamp() < deadline LOOP
    PERFORM pg_sleep(0.001);
  END LOOP;
END $$;

-- The time of a transaction is that of its first shard. The router sets `quartet.now` on the others.
CREATE FUNCTION quartet.now() RETURNS timestamptz STABLE PARALLEL SAFE
  RETURN coalesce(nullif(current_setting('quartet.now', true), '')::timestamptz, now());
CREATE FUNCTION quartet.transaction_timestamp() RETURNS timestamptz STABLE PARALLEL SAFE RETURN quartet.now();
CREATE FUNCTION quartet.statement_timestamp(sent timestamptz) RETURNS timestamptz STABLE PARALLEL SAFE
  RETURN greatest(sent, quartet.now());
CREATE FUNCTION quartet."current_timestamp"(digits int DEFAULT 6) RETURNS timestamptz STABLE PARALLEL SAFE
  RETURN pg_catalog.timestamptz(quartet.now(), least(digits, 6));
CREATE FUNCTION quartet."localtimestamp"(digits int DEFAULT 6) RETURNS timestamp STABLE PARALLEL SAFE
  RETURN pg_catalog.timestamp(quartet.now()::timestamp, least(digits, 6));
CREATE FUNCTION quartet."current_time"(digits int DEFAULT 6) RETURNS timetz STABLE PARALLEL SAFE
  RETURN pg_catalog.timetz(quartet.now()::timetz, least(digits, 6));
CREATE FUNCTION quartet."localtime"(digits int DEFAULT 6) RETURNS time STABLE PARALLEL SAFE
  RETURN pg_catalog.time(quartet.now()::time, least(digits, 6));
CREATE FUNCTION quartet."current_date"() RETURNS date STABLE PARALLEL SAFE RETURN quartet.now()::date;

-- Called by the constraint of a sharded table for a row of another shard.
CREATE FUNCTION quartet.misplaced() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
  IF current_setting('quartet.session', true) = 'routed' THEN
    RAISE assert_failure USING SCHEMA = 'quartet', CONSTRAINT = 'quartet_shard',
      MESSAGE = 'a row would be on another shard than its key says',
      HINT = 'Give the key as a constant or parameter of its column''s type, and do not change it later.';
  END IF;
  RETURN false;
END $$;

-- The policy of an unsharded table on the other shards. It is declared immutable so that the planner calls it, and the
-- statement fails although the table is empty.
CREATE FUNCTION quartet.is_direct(name regclass) RETURNS boolean LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE AS $$
BEGIN
  IF current_setting('quartet.session', true) = 'routed'
     AND current_setting('quartet.scope', true) IS DISTINCT FROM 'definition' THEN
    RAISE assert_failure USING SCHEMA = 'quartet',
      MESSAGE = 'a trigger, policy or function uses the table ' || name::text || ' on a shard that does not have its rows',
      HINT = 'The table is only on shard 0. Add it to spec.sharding, or to spec.referenceTables if it is only read here.';
  END IF;
  RETURN true;
END $$;

-- The trigger of changes that must happen on all shards. It adds each row to a digest that the router compares.
CREATE FUNCTION quartet.on_all_shards() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  session text := coalesce(current_setting('quartet.session', true), '');
BEGIN
  IF (session = 'routed' OR session = 'direct' AND TG_ARGV[0] = 'copies')
     AND coalesce(current_setting('quartet.scope', true), '') = '' THEN
    RAISE assert_failure USING SCHEMA = 'quartet',
      MESSAGE = format('this %s would change the table %s on only one shard', TG_OP, TG_RELID::regclass),
      HINT = 'Send it to the router as a statement of its own, not from a function, trigger or view.';
  END IF;
  PERFORM set_config('quartet.digest', (
    coalesce(nullif(current_setting('quartet.digest', true), ''), '0')::numeric + hashtextextended(format('%s', NEW), 0)
  )::text, true);
  RETURN NULL;
END $$;

CREATE FUNCTION quartet.check_definition() RETURNS event_trigger LANGUAGE plpgsql AS $$
DECLARE
  callers text;
BEGIN
  GET DIAGNOSTICS callers = PG_CONTEXT;
  IF strpos(callers, E'\n') = 0 OR current_setting('quartet.session', true) IS DISTINCT FROM 'routed'
     OR current_setting('quartet.scope', true) = 'definition' THEN
    RETURN;
  ELSIF TG_EVENT = 'sql_drop' THEN
    PERFORM FROM pg_event_trigger_dropped_objects() WHERE original AND NOT is_temporary;
  ELSE
    PERFORM FROM pg_event_trigger_ddl_commands() WHERE schema_name IS DISTINCT FROM 'pg_temp';
  END IF;
  IF FOUND THEN
    RAISE assert_failure USING SCHEMA = 'quartet',
      MESSAGE = format('%s in a function would run on only one shard', TG_TAG),
      HINT = 'Send it to the router as a statement of its own.';
  END IF;
END $$;
CREATE EVENT TRIGGER quartet_definitions ON ddl_command_end EXECUTE FUNCTION quartet.check_definition();
CREATE EVENT TRIGGER quartet_drops ON sql_drop EXECUTE FUNCTION quartet.check_definition();
