-- Keeps code in the server from using a table of which its shard lacks rows. After a change, increase `VERSION`.
--
-- Such a table has a statistics object on the expression `quartet.planned(table)`. PostgreSQL evaluates the expression
-- whenever it plans a statement that reads the table, whatever code has sent that statement. A plan that fails is not cached.

-- The call stack has only this function if the router has sent the statement.
CREATE OR REPLACE FUNCTION quartet.planned(name regclass) RETURNS boolean LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE AS $$
DECLARE
  stack pg_catalog.text;
BEGIN
  GET DIAGNOSTICS stack = PG_CONTEXT;
  IF pg_catalog.strpos(stack, E'\n') OPERATOR(pg_catalog.=) 0 THEN
    RETURN true;
  END IF;
  RETURN quartet.check_caller(name);
END $$;

-- A caller that it does not recognize is rejected. Only a superuser can choose the language of the call stack.
CREATE OR REPLACE FUNCTION quartet.check_caller(name regclass) RETURNS boolean LANGUAGE plpgsql STABLE PARALLEL SAFE
SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lc_messages = 'C' AS $$
DECLARE
  stack text;
  callers text[];
  caller text;
BEGIN
  IF current_setting('quartet.session', true) IS DISTINCT FROM 'routed' THEN
    RETURN true;
  END IF;
  GET DIAGNOSTICS stack = PG_CONTEXT;
  stack := substr(stack, strpos(stack, 'planned(regclass) line '));
  callers := regexp_split_to_array(substr(stack, strpos(stack, E'\n') + 1), '\n(?=SQL |PL/)');
  -- The router's own statement, a command that reads no rows for its caller, or the check of a foreign key, also with PERIOD.
  IF callers[1] ~ '^(unnamed )?portal '
     OR callers[1] ~* '^SQL statement "\s*(alter|create\s+(unique\s+)?index|truncate|analyze|reindex)\M'
     OR callers[1] ~ '^SQL statement "(SELECT 1 FROM|SELECT fk\.".*" FROM|DELETE FROM|UPDATE) (ONLY )?".*"\.".* OPERATOR\('
     OR callers[1] ~ '^SQL statement "SELECT 1 FROM \(SELECT ".*" AS r FROM (ONLY )?".*"\.".* OPERATOR\(' THEN
    RETURN true;
  END IF;
  IF NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = name AND conname = 'quartet_shard') THEN
    RETURN quartet.check_repeated(name);
  ELSIF current_setting('quartet.confined', true) = 'on' THEN
    RETURN true;
  END IF;
  -- The router accepts a trigger of a distributed table only if each of its own statements stays on one shard.
  caller := substring(callers[2] FROM '^PL/pgSQL function ([^\n]*)\(\) line \d+ (?![^\n]*EXECUTE)');
  IF EXISTS (SELECT FROM pg_proc JOIN pg_trigger ON tgfoid = pg_proc.oid JOIN pg_constraint ON conrelid = tgrelid
             WHERE proname = (parse_ident(caller))[cardinality(parse_ident(caller))] AND conname = 'quartet_shard') THEN
    RETURN true;
  END IF;
  RAISE assert_failure USING SCHEMA = 'quartet',
    MESSAGE = format('a function or trigger uses the sharded table %s, but would see only one shard', name),
    HINT = 'Send its statements to the router one by one. If it needs the rows of one key only, use SET LOCAL quartet.key.';
END $$;

CREATE OR REPLACE FUNCTION quartet.check_repeated(name regclass) RETURNS boolean LANGUAGE plpgsql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF current_setting('quartet.repeated', true) = 'on' THEN
    RETURN true;
  END IF;
  RAISE assert_failure USING SCHEMA = 'quartet',
    MESSAGE = format('a trigger, policy or function uses the table %s on a shard that does not have its rows', name),
    HINT = 'The table is only on shard 0. Add it to spec.sharding, or to spec.referenceTables if it is only read here.';
END $$;

-- The trigger of an unsharded table on the other shards. An INSERT reads no statistics, and policies do not always apply.
CREATE OR REPLACE FUNCTION quartet.on_first_shard() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF current_setting('quartet.session', true) IS DISTINCT FROM 'routed' THEN
    RETURN NEW;
  ELSIF current_setting('quartet.repeated', true) IS DISTINCT FROM 'inserts' THEN
    PERFORM quartet.check_repeated(TG_RELID);
  END IF;
  RETURN NULL;
END $$;

-- The statistics object is in our schema, because it would not follow its table to another schema or owner.
CREATE OR REPLACE FUNCTION quartet.watch(name regclass, wanted boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF NOT EXISTS (SELECT FROM pg_class WHERE oid = name AND pg_has_role(session_user, relowner, 'MEMBER')) THEN
    RAISE insufficient_privilege USING MESSAGE = format('must be owner of table %s', name);
  ELSIF EXISTS (SELECT FROM pg_class WHERE oid = name AND relpersistence = 't') THEN
    -- Every user can own one, and it lacks no rows.
    RETURN;
  ELSIF wanted THEN
    EXECUTE format('CREATE STATISTICS IF NOT EXISTS quartet.table_%1$s ON (quartet.planned(%2$L)) FROM %2$s; '
                   'ALTER STATISTICS quartet.table_%1$s SET STATISTICS 0', name::oid, name);
  ELSE
    EXECUTE format('DROP STATISTICS IF EXISTS quartet.table_%s', name::oid);
  END IF;
END $$;

-- After DDL. Routers do not know temporary views and functions, so those must not bring a sharded table into a statement.
CREATE OR REPLACE FUNCTION quartet.check_new_objects(path text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  made record;
BEGIN
  FOR made IN SELECT * FROM pg_event_trigger_ddl_commands() LOOP
    IF made.object_type = 'statistics object' AND made.schema_name <> 'quartet' THEN
      -- CREATE TABLE … (LIKE …) has copied it.
      IF EXISTS (SELECT FROM pg_depend WHERE (classid, objid, refclassid, refobjid)
                 = (made.classid, made.objid, 'pg_proc'::regclass, 'quartet.planned'::regproc)) THEN
        EXECUTE 'DROP STATISTICS ' || made.object_identity;
      END IF;
    ELSIF made.object_type = 'view' AND made.schema_name = 'pg_temp' THEN
      BEGIN
        PERFORM set_config('search_path', path, true);
        EXECUTE 'EXPLAIN TABLE ' || made.object_identity;
        RAISE 'undoes the setting';
      EXCEPTION WHEN OTHERS THEN NULL;
      END;
    ELSIF made.object_type = 'function' AND made.schema_name = 'pg_temp' THEN
      -- PostgreSQL does not inline a function that has a setting.
      IF EXISTS (SELECT FROM pg_proc WHERE oid = made.objid AND proretset AND proconfig IS NULL) THEN
        EXECUTE format('ALTER FUNCTION %s SET geqo FROM CURRENT', made.object_identity);
      END IF;
    END IF;
  END LOOP;
END $$;
