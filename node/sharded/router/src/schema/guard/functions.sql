-- The functions that routers need in every database of every shard. After a change, increase `VERSION`.
--
-- Routers set `quartet.session` when they connect: `routed` for all shards, `direct` for one of them, `whole` if there is only one.
-- `quartet.confined` is on where `quartet.key` has sent a transaction.
-- They set `quartet.scope` while a statement runs on all shards: `definition` for DDL, `copies` for a reference table.
-- `quartet.repeated` is on where a command only repeats what shard 0 has done, and computes no rows. It is `inserts` for TRUNCATE.
--
-- Code can change these settings, so none of them gives a right. But a client cannot send `SET LOCAL quartet.NAME`. A query
-- that begins with it comes from a router.
--
-- Guards raise `assert_failure`, because `EXCEPTION WHEN OTHERS` does not catch it. Routers report it as 0A000.
--
-- A function in PL/pgSQL fixes its search path, or names the schema of everything. A session compiles it once, so the types
-- that one caller's path has chosen would be used with the rights of the next caller.

-- Waits up to a second until a connected replica has all WAL written so far. Logical subscribers do not count.
CREATE OR REPLACE FUNCTION quartet.await_replica() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  written pg_lsn := pg_current_wal_flush_lsn();
  deadline timestamptz := clock_timestamp() + interval '1 s';
BEGIN
  WHILE (SELECT max(flush_lsn) FROM pg_stat_get_wal_senders() AS sender WHERE NOT EXISTS (
           SELECT FROM pg_get_replication_slots() WHERE active_pid = sender.pid AND slot_type = 'logical')) < written
    AND clock_timestamp() < deadline LOOP
    PERFORM pg_sleep(0.001);
  END LOOP;
END $$;

-- Routers insert decisions in clients' sessions. A user who cannot write must not decide the transaction of another.
-- Routers of earlier versions cannot be told from their clients.
CREATE OR REPLACE FUNCTION quartet.may_decide() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF starts_with(current_query(), 'SET LOCAL quartet.commit = on;')
     OR has_database_privilege(session_user, current_database(), 'CREATE') THEN
    RETURN true;
  END IF;
  IF EXISTS (SELECT FROM pg_class WHERE oid >= 16384 AND relkind IN ('r', 'p', 'v') AND relpersistence <> 't'
      AND relnamespace <> 'quartet'::regnamespace
      AND (has_any_column_privilege(session_user, oid, 'INSERT, UPDATE') OR has_table_privilege(session_user, oid, 'DELETE')))
    OR EXISTS (SELECT FROM pg_auth_members
      WHERE member = quote_ident(session_user)::regrole AND starts_with(pg_get_userbyid(roleid), 'readWrite:'))
    OR starts_with(session_user, 'quartet ') THEN
    RETURN true;
  END IF;
  RAISE insufficient_privilege USING MESSAGE = 'a user who cannot write cannot decide a commit on several shards';
END $$;

-- The time of a transaction is that of its first shard. The router sets `quartet.now` on the others, and calls this function
-- in the same query. The proof is kept in a setting that only a superuser can change, and whose value has no effect here.
CREATE OR REPLACE FUNCTION quartet.confirm_time() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  sent text := substring(current_query() FROM '^SET LOCAL quartet[.]now = ''([^'']+)'';');
BEGIN
  IF sent IS NULL THEN
    RAISE insufficient_privilege USING MESSAGE = 'only a router can set the time of a transaction';
  END IF;
  PERFORM set_config('backtrace_functions', encode(textsend(sent), 'hex'), true);
END $$;

-- Routers of earlier versions confirm no time. Such a time counts only near the shard's own, so that no user can choose what a
-- view, a constraint or a policy takes for the present.
CREATE OR REPLACE FUNCTION quartet.now() RETURNS timestamptz STABLE PARALLEL SAFE
RETURN CASE
  WHEN coalesce(current_setting('quartet.now', true), '') = '' THEN now()
  WHEN encode(textsend(current_setting('quartet.now', true)), 'hex') = current_setting('backtrace_functions')
    THEN nullif(current_setting('quartet.now', true), '')::timestamptz
  ELSE least(greatest(nullif(current_setting('quartet.now', true), '')::timestamptz, now() - interval '10 s'), now() + interval '1 s')
END;
CREATE OR REPLACE FUNCTION quartet.transaction_timestamp() RETURNS timestamptz STABLE PARALLEL SAFE RETURN quartet.now();
CREATE OR REPLACE FUNCTION quartet.statement_timestamp(sent timestamptz) RETURNS timestamptz STABLE PARALLEL SAFE
  RETURN greatest(sent, quartet.now());
CREATE OR REPLACE FUNCTION quartet."current_timestamp"(digits int DEFAULT 6) RETURNS timestamptz STABLE PARALLEL SAFE
  RETURN pg_catalog.timestamptz(quartet.now(), least(digits, 6));
CREATE OR REPLACE FUNCTION quartet."localtimestamp"(digits int DEFAULT 6) RETURNS timestamp STABLE PARALLEL SAFE
  RETURN pg_catalog.timestamp(quartet.now()::timestamp, least(digits, 6));
CREATE OR REPLACE FUNCTION quartet."current_time"(digits int DEFAULT 6) RETURNS timetz STABLE PARALLEL SAFE
  RETURN pg_catalog.timetz(quartet.now()::timetz, least(digits, 6));
CREATE OR REPLACE FUNCTION quartet."localtime"(digits int DEFAULT 6) RETURNS time STABLE PARALLEL SAFE
  RETURN pg_catalog.time(quartet.now()::time, least(digits, 6));
CREATE OR REPLACE FUNCTION quartet."current_date"() RETURNS date STABLE PARALLEL SAFE RETURN quartet.now()::date;

-- Called by the constraint of a sharded table for a row of another shard.
CREATE OR REPLACE FUNCTION quartet.misplaced() RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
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
CREATE OR REPLACE FUNCTION quartet.is_direct(name regclass) RETURNS boolean LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF current_setting('quartet.session', true) = 'routed'
     AND current_setting('quartet.scope', true) IS DISTINCT FROM 'definition' THEN
    RETURN quartet.check_repeated(name);
  END IF;
  RETURN true;
END $$;

-- The trigger of changes that must happen on all shards. It adds each row to a digest that the router compares.
CREATE OR REPLACE FUNCTION quartet.on_all_shards() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  session text := coalesce(current_setting('quartet.session', true), '');
  scope text := coalesce(current_setting('quartet.scope', true), '');
BEGIN
  IF (session = 'routed' OR session = 'direct' AND TG_ARGV[0] = 'copies')
     AND scope <> 'copies' AND (scope = '' OR TG_OP <> 'TRUNCATE') THEN
    RAISE assert_failure USING SCHEMA = 'quartet',
      MESSAGE = format('this %s would change the table %s on only one shard', TG_OP, TG_RELID::regclass),
      HINT = 'Send it to the router as a statement of its own, not from a function, trigger or view.';
  END IF;
  PERFORM set_config('quartet.digest', (
    coalesce(nullif(current_setting('quartet.digest', true), ''), '0')::numeric + hashtextextended(format('%s', NEW), 0)
  )::text, true);
  RETURN NULL;
END $$;

-- Those that decide what a command means.
CREATE OR REPLACE FUNCTION quartet.definition_settings() RETURNS jsonb STABLE
RETURN (SELECT jsonb_object_agg(name, current_setting(name)) FROM unnest(
    '{search_path,timezone,datestyle,intervalstyle,check_function_bodies,row_security}'::text[]) AS name)
  || jsonb_build_object('role', CASE WHEN current_user = session_user THEN 'none' ELSE current_user END);

CREATE OR REPLACE FUNCTION quartet.check_command(event text, tag text, callers text, settings jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  session text := coalesce(current_setting('quartet.session', true), '');
  -- A JSON array while the router will repeat the DDL of stored code on the other shards. A rollback shortens it.
  journal text := coalesce(current_setting('quartet.journal', true), '');
  command text;
BEGIN
  IF event = 'ddl_command_end' AND quartet.may_open_detour(tag) THEN
    PERFORM quartet.close_detours();
  END IF;
  IF event = 'ddl_command_end' AND session <> 'whole' THEN
    PERFORM quartet.check_new_objects(settings ->> 'search_path');
  END IF;
  IF session <> 'whole'
     AND (strpos(callers, E'\n') = 0 OR session <> 'routed' OR current_setting('quartet.scope', true) = 'definition') THEN
    RETURN;
  ELSIF event = 'sql_drop' THEN
    PERFORM FROM pg_event_trigger_dropped_objects() WHERE original AND NOT is_temporary;
  ELSE
    PERFORM FROM pg_event_trigger_ddl_commands() WHERE schema_name IS DISTINCT FROM 'pg_temp';
  END IF;
  IF FOUND AND session = 'whole' THEN
    -- Tells the router to read the catalog again. No setting holds back INFO.
    RAISE INFO 'defined' USING SCHEMA = 'quartet';
  ELSIF session = 'whole' OR journal <> '' AND tag = 'REFRESH MATERIALIZED VIEW' THEN
    RETURN;
  ELSIF journal <> '' AND length(journal) < 1048576 AND callers ~ '^[^\n]*\nSQL statement "' THEN
    command := split_part(substr(callers, strpos(callers, E'\n') + 16), E'"\nPL/pgSQL function ', 1);
    -- Of a text with several commands, the router must count all.
    IF FOUND OR event <> 'sql_drop' AND (command ~ ';\s*\S' OR journal::jsonb #> '{-1,ends}' = 'false') THEN
      PERFORM set_config('quartet.journal', (journal::jsonb || jsonb_build_object(
        'text', command, 'lasts', FOUND, 'ends', event <> 'sql_drop', 'settings', settings))::text, true);
      RAISE INFO 'defined' USING SCHEMA = 'quartet';
    END IF;
  ELSIF FOUND THEN
    RAISE assert_failure USING SCHEMA = 'quartet',
      MESSAGE = format('%s in a function would run on only one shard', tag),
      HINT = 'Send it to the router as a statement of its own.';
  END IF;
END $$;

-- Tells users the time for a restore: it is before the commit. Only a superuser can choose these settings of the log, without
-- which the text of the statement would follow each line.
CREATE OR REPLACE FUNCTION quartet.log_dropped_tables() RETURNS void LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET log_min_error_statement = panic SET log_error_verbosity = terse
SET client_min_messages = error AS $$
DECLARE
  names text;
BEGIN
  FOR names IN SELECT format('%s in database %I by user %I', object_identity, current_database(), session_user)
      FROM pg_event_trigger_dropped_objects() WHERE object_type = 'table' AND NOT is_temporary LOOP
    RAISE LOG 'dropped table % at %', regexp_replace(names, '[[:cntrl:]]', '?', 'g'),
      to_char(clock_timestamp() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"');
  END LOOP;
END $$;

-- It keeps the search path of the command, to pass it on. In an upgrade it already runs, so it is replaced last.
CREATE OR REPLACE FUNCTION quartet.check_definition() RETURNS event_trigger LANGUAGE plpgsql AS $$
DECLARE
  callers pg_catalog.text;
  settings pg_catalog.jsonb;
BEGIN
  PERFORM quartet.record_change(TG_EVENT);
  IF TG_EVENT OPERATOR(pg_catalog.=) 'sql_drop' THEN
    PERFORM quartet.log_dropped_tables();
  END IF;
  IF pg_catalog.current_setting('session_replication_role') OPERATOR(pg_catalog.=) 'replica' THEN
    RETURN;
  END IF;

  IF pg_catalog.current_setting('quartet.journal', true) OPERATOR(pg_catalog.<>) '' THEN
    settings := quartet.definition_settings();
  ELSE
    settings := pg_catalog.jsonb_build_object('search_path', pg_catalog.current_setting('search_path'));
  END IF;
  GET DIAGNOSTICS callers = PG_CONTEXT;
  PERFORM quartet.check_command(TG_EVENT, TG_TAG, callers, settings);
END $$;
DROP EVENT TRIGGER IF EXISTS quartet_definitions, quartet_drops;
CREATE EVENT TRIGGER quartet_definitions ON ddl_command_end EXECUTE FUNCTION quartet.check_definition();
CREATE EVENT TRIGGER quartet_drops ON sql_drop EXECUTE FUNCTION quartet.check_definition();
ALTER EVENT TRIGGER quartet_definitions ENABLE ALWAYS;
ALTER EVENT TRIGGER quartet_drops ENABLE ALWAYS;

-- With this prefix, routers of version 7 hide it from pg_dump, too.
DROP EVENT TRIGGER IF EXISTS quartet_move_after_grants;
CREATE EVENT TRIGGER quartet_move_after_grants ON ddl_command_start EXECUTE FUNCTION quartet.await_grants();
ALTER EVENT TRIGGER quartet_move_after_grants ENABLE ALWAYS;
