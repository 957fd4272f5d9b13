-- The schema `quartet` as commit 663fc257 installs it, without xxh3.sql. Do not change it.
CREATE SCHEMA quartet;
CREATE TABLE quartet.state (hash text, guarded boolean NOT NULL);
INSERT INTO quartet.state VALUES (NULL, false);
CREATE TABLE quartet.gate ();
CREATE TABLE quartet.definitions ();
CREATE TABLE quartet.decisions (
  id uuid PRIMARY KEY,
  committed boolean NOT NULL DEFAULT true,
  made timestamptz NOT NULL DEFAULT clock_timestamp()
);
CREATE TABLE quartet.serializable (commits bigint NOT NULL);
INSERT INTO quartet.serializable VALUES (0);
GRANT USAGE ON SCHEMA quartet TO PUBLIC;
GRANT SELECT ON ALL TABLES IN SCHEMA quartet TO PUBLIC;
GRANT UPDATE ON quartet.gate, quartet.definitions, quartet.serializable TO PUBLIC;
GRANT INSERT (id) ON quartet.decisions TO PUBLIC;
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
CREATE FUNCTION quartet.misplaced() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
  IF current_setting('quartet.session', true) = 'routed' THEN
    RAISE assert_failure USING SCHEMA = 'quartet', CONSTRAINT = 'quartet_shard',
      MESSAGE = 'a row would be on another shard than its key says',
      HINT = 'Give the key as a constant or parameter of its column''s type, and do not change it later.';
  END IF;
  RETURN false;
END $$;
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
CREATE FUNCTION quartet.describe() RETURNS json LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp SET jit = off SET quote_all_identifiers = off
SET DateStyle = ISO SET IntervalStyle = iso_8601 SET TimeZone = UTC SET extra_float_digits = 3 SET bytea_output = hex AS $$
DECLARE
  clock CONSTANT text := format(':funcid (%s|%s) |SQLVALUEFUNCTION :op [0-8] ', 'now'::regproc::oid,
    'transaction_timestamp'::regproc::oid);
BEGIN RETURN (
WITH schemas AS (
  SELECT oid FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname NOT IN ('quartet', 'information_schema')
), relations AS (
  SELECT * FROM pg_class WHERE oid >= 16384 AND relnamespace IN (TABLE schemas) AND relkind IN ('r', 'p', 'v', 'm', 'f', 'S')
), types AS (
  SELECT * FROM pg_type WHERE oid >= 16384 AND typnamespace IN (TABLE schemas)
), functions AS (
  SELECT * FROM pg_proc WHERE oid >= 16384 AND pronamespace IN (TABLE schemas)
    AND prolang IN (SELECT oid FROM pg_language WHERE lanname IN ('sql', 'plpgsql'))
), trees (relation, part, tree) AS (
  SELECT adrelid, 'default', adbin::text FROM pg_attrdef
  UNION ALL SELECT attrelid, 'default', typdefaultbin::text FROM types JOIN pg_attribute ON atttypid = types.oid
    WHERE typdefaultbin IS NOT NULL AND NOT atthasdef
  UNION ALL SELECT conrelid, 'check', conbin::text FROM pg_constraint
    WHERE conbin IS NOT NULL AND conname <> 'quartet_shard'
  UNION ALL SELECT polrelid, 'read', concat(polqual, polwithcheck) FROM pg_policy WHERE polname !~ '^quartet_'
  UNION ALL SELECT ev_class, 'read', regexp_replace(ev_action::text, ':relid ' || ev_class || '\M', '', 'g')
    FROM pg_rewrite WHERE oid >= 16384
  UNION ALL SELECT tgrelid, 'trigger', ':funcid ' || tgfoid FROM pg_trigger WHERE NOT tgisinternal AND tgname !~ '^quartet_'
), uses AS (
  SELECT relation, json_agg(json_build_object('part', part, 'name', name, 'function', function, 'volatile', volatile)
                            ORDER BY part, name, function, volatile) AS list
  FROM (
    SELECT DISTINCT relation, part, coalesce(proname, relname) AS name, proname IS NOT NULL AS function,
           coalesce(provolatile = 'v', false) AS volatile
    FROM trees CROSS JOIN regexp_matches(tree, ':(funcid|opfuncid|aggfnoid|relid) (\d+)', 'g') AS matched
    LEFT JOIN pg_proc ON matched[1] <> 'relid' AND pg_proc.oid = matched[2]::oid
    LEFT JOIN pg_class ON matched[1] = 'relid' AND pg_class.oid = matched[2]::oid
  ) AS used WHERE name IS NOT NULL GROUP BY relation
)
SELECT json_build_object(
  'hash', (SELECT hash FROM quartet.state),
  'guarded', (SELECT guarded FROM quartet.state),
  'settings', (SELECT coalesce(json_object_agg(split_part(setting, '=', 1), substr(setting, strpos(setting, '=') + 1)), '{}')
    FROM pg_db_role_setting, unnest(setconfig) AS setting
    WHERE setrole = 0 AND setdatabase = (SELECT oid FROM pg_database WHERE datname = current_database())),
  'relations', (SELECT coalesce(json_agg(json_build_object(
    'oid', r.oid::int8, 'name', relname, 'path', r.oid::regclass::text,
    'table', relkind IN ('r', 'p') AND NOT EXISTS (SELECT FROM pg_depend
      WHERE classid = 'pg_class'::regclass AND objid = r.oid AND deptype = 'e'),
    'view', relkind = 'v', 'owned', pg_has_role(relowner, 'USAGE'), 'secured', relrowsecurity, 'forced', relforcerowsecurity,
    'parents', ARRAY(SELECT inhparent::int8 FROM pg_inherits WHERE inhrelid = r.oid),
    'columns', ARRAY(SELECT json_build_object(
        'number', attnum, 'name', attname, 'oid', atttypid::int8, 'modifier', atttypmod,
        'identity', attidentity <> '', 'generated', attgenerated <> '', 'domain', own.typtype = 'd',
        'deterministic', attcollation = 0 OR (SELECT collisdeterministic FROM pg_collation WHERE oid = attcollation),
        'base', format_type(base.oid, -1),
        'exact', base.oid < 16384 OR NOT EXISTS (SELECT FROM pg_type AS item
          WHERE item.oid IN (base.oid, base.typelem) AND item.typtype IN ('c', 'd') AND (
            EXISTS (SELECT FROM types WHERE typtypmod >= 0) OR EXISTS (SELECT FROM pg_attribute AS field
              JOIN pg_class ON pg_class.oid = field.attrelid
              WHERE field.atttypmod >= 0 AND (pg_class.relkind = 'c' OR pg_class.oid = item.typrelid)))),
        'default', CASE
          WHEN attidentity <> '' THEN (SELECT format(
            'CASE WHEN pg_catalog.has_sequence_privilege(%1$L, ''USAGE'') THEN pg_catalog.nextval(%1$L) '
            'ELSE quartet.next_identity(%1$L) END', objid::regclass)
            FROM pg_depend WHERE refclassid = 'pg_class'::regclass AND refobjid = r.oid AND refobjsubid = attnum
              AND classid = 'pg_class'::regclass AND deptype = 'i' LIMIT 1)
          WHEN attgenerated = '' THEN pg_get_expr(coalesce(adbin, own.typdefaultbin), 0) END)
      FROM pg_attribute JOIN pg_type AS own ON own.oid = atttypid
      JOIN pg_type AS base ON base.oid = coalesce(nullif(own.typbasetype, 0), own.oid)
      LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
      WHERE attrelid = r.oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum),
    'primary', coalesce((SELECT conkey FROM pg_constraint WHERE conrelid = r.oid AND contype = 'p' AND NOT condeferrable), '{}'),
    'guard', (SELECT json_build_object('comment', obj_description(oid, 'pg_constraint'), 'column', conkey[1],
        'validated', convalidated)
      FROM pg_constraint WHERE conrelid = r.oid AND conname = 'quartet_shard' AND conislocal),
    'triggers', ARRAY(SELECT json_build_object('name', tgname, 'enabled', tgenabled <> 'D',
        'once', tgtype & 1 = 0 AND tgtype & 28 <> 0)
      FROM pg_trigger WHERE tgrelid = r.oid AND NOT tgisinternal ORDER BY tgname),
    'policies', ARRAY(SELECT polname FROM pg_policy WHERE polrelid = r.oid AND polname ~ '^quartet_' ORDER BY polname),
    'unique', ARRAY(SELECT json_build_object('name', indexrelid::regclass::text, 'columns', ARRAY(
        SELECT indkey[i] FROM generate_series(0, indnkeyatts - 1) AS i
        WHERE NOT indisexclusion OR (SELECT oprname = '=' FROM pg_constraint, pg_operator
          WHERE conindid = indexrelid AND contype = 'x' AND pg_operator.oid = conexclop[i + 1])))
      FROM pg_index WHERE indrelid = r.oid AND (indisunique OR indisexclusion) ORDER BY indexrelid),
    'foreign', ARRAY(SELECT json_build_object('name', conname, 'target', confrelid::int8, 'columns', conkey, 'targets', confkey)
      FROM pg_constraint WHERE conrelid = r.oid AND contype = 'f' AND conparentid = 0 ORDER BY conname),
    'uses', coalesce(uses.list, '[]')) ORDER BY r.oid), '[]')
    FROM relations AS r LEFT JOIN uses ON uses.relation = r.oid),
  'functions', (SELECT coalesce(json_agg(json_build_object('name', proname, 'result', prorettype::int8, 'body', concat(prosrc, E'\n;', (
      SELECT string_agg(coalesce(
        (SELECT format('TABLE %I;', relname) FROM pg_class WHERE matched[1] = 'relid' AND oid = matched[2]::oid),
        (SELECT format('%I();', proname) FROM pg_proc WHERE matched[1] <> 'relid' AND oid = matched[2]::oid)), ' ')
      FROM regexp_matches(concat(prosqlbody, proargdefaults), ':(funcid|opfuncid|aggfnoid|relid) (\d+)', 'g') AS matched))) ORDER BY p.oid), '[]')
    FROM functions AS p),
  'timed', (SELECT coalesce(json_agg(timed ORDER BY sql), '[]') FROM (
    SELECT r.oid::regclass::text AS path, '' AS body,
           format('ALTER TABLE ONLY %s ALTER %I SET DEFAULT %s', r.oid::regclass, attname, pg_get_expr(adbin, adrelid)) AS sql
      FROM relations AS r JOIN pg_attrdef ON adrelid = r.oid JOIN pg_attribute ON attrelid = r.oid AND attnum = adnum
      WHERE adbin::text ~ clock AND relkind IN ('r', 'p') AND pg_has_role(relowner, 'USAGE')
    UNION ALL SELECT r.oid::regclass::text, '', concat(format('ALTER POLICY %I ON %s', polname, r.oid::regclass),
           ' USING (' || pg_get_expr(polqual, polrelid) || ')', ' WITH CHECK (' || pg_get_expr(polwithcheck, polrelid) || ')')
      FROM relations AS r JOIN pg_policy ON polrelid = r.oid
      WHERE concat(polqual, polwithcheck) ~ clock AND pg_has_role(relowner, 'USAGE')
    UNION ALL SELECT '', '', format('ALTER DOMAIN %s SET DEFAULT %s', oid::regtype, pg_get_expr(typdefaultbin, 0))
      FROM types WHERE typdefaultbin::text ~ clock AND pg_has_role(typowner, 'USAGE')
    UNION ALL SELECT '', prosrc, pg_get_functiondef(p.oid) FROM functions AS p
      WHERE (concat(prosqlbody, proargdefaults) ~ clock
        OR prosrc ~* '(?<!quartet\."?)\m(now|transaction_timestamp|current_(timestamp|time|date)|localtime(stamp)?)\M')
      AND pg_has_role(proowner, 'USAGE')
      AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_proc'::regclass AND objid = p.oid AND deptype = 'e')) AS timed),
  'types', (SELECT coalesce(json_agg(json_build_object(
    'oid', oid::int8, 'path', oid::regtype::text, 'category', typcategory) ORDER BY oid), '[]') FROM types),
  'arrays', (SELECT json_object_agg(oid, typarray::int8 ORDER BY oid) FROM pg_type
    WHERE typarray <> 0 AND typdelim = ',' AND typtype IN ('b', 'e', 'r'))
)); END $$;
CREATE FUNCTION quartet.next_identity(sequence regclass) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM FROM pg_depend
    WHERE classid = 'pg_class'::regclass AND objid = sequence AND refclassid = 'pg_class'::regclass AND deptype = 'i'
      AND has_any_column_privilege(coalesce(nullif(current_setting('role'), 'none'), session_user), refobjid, 'INSERT');
  IF NOT FOUND THEN
    RAISE insufficient_privilege USING MESSAGE = format('permission denied for sequence %s', sequence);
  END IF;
  RETURN nextval(sequence);
END $$;
