-- A description of the database as JSON, in the format of `snapshot.rs`.
--
-- It reads stored expressions as node trees, because printing them would wait for locks on their tables. Only those
-- that must be rewritten are printed, and defaults, which need no table for it. It also runs in clients' sessions,
-- whose settings for the planner must not make it slow.
--
-- The first row has all but the relations. Each of those has its own, without a description if its stamp is `known`.
CREATE OR REPLACE FUNCTION quartet.describe_changes(known int8[])
RETURNS TABLE (subject oid, version int8, owned boolean, description text) LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off SET jit = off SET max_parallel_workers_per_gather = 0
SET enable_mergejoin = off SET enable_nestloop = on SET enable_hashjoin = on SET enable_seqscan = on SET enable_indexscan = on
SET work_mem = '32MB' SET plan_cache_mode = force_generic_plan
SET DateStyle = ISO SET IntervalStyle = iso_8601 SET TimeZone = UTC SET extra_float_digits = 3 SET bytea_output = hex AS $$
DECLARE
  -- A node tree that reads the shard's own time.
  clock CONSTANT text := format(':funcid (%s|%s) |SQLVALUEFUNCTION :op [0-8] ', 'now'::regproc::oid,
    'transaction_timestamp'::regproc::oid);
  -- A function or relation in a node tree.
  named CONSTANT text := ':(funcid|opfuncid|aggfnoid|winfnoid|relid) (\d+)';
BEGIN RETURN QUERY
WITH RECURSIVE schemas AS (
  SELECT oid FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname NOT IN ('quartet', 'information_schema')
), relations AS (
  SELECT * FROM pg_class WHERE oid >= 16384 AND relnamespace IN (TABLE schemas) AND relkind IN ('r', 'p', 'v', 'm', 'f', 'S')
), types AS (
  SELECT * FROM pg_type WHERE oid >= 16384 AND typnamespace IN (TABLE schemas)
), functions AS (
  SELECT * FROM pg_proc WHERE oid >= 16384 AND pronamespace IN (TABLE schemas)
    AND prolang IN (SELECT oid FROM pg_language WHERE lanname IN ('sql', 'plpgsql'))
), opaque AS (
  -- Code that cannot be read. A function that is safe for parallel queries uses no sequence and changes no setting.
  SELECT p.*, lanname NOT IN ('c', 'internal') AS interpreted FROM pg_proc AS p JOIN pg_language ON pg_language.oid = prolang
  WHERE p.oid >= 16384 AND prokind <> 'a' AND lanname NOT IN ('sql', 'plpgsql') AND (lanname NOT IN ('c', 'internal')
    OR provolatile <> 'i' AND proparallel = 'u' AND prosrc NOT IN ('moddatetime', 'insert_username')
       AND NOT 'internal'::regtype = ANY (proargtypes))
), type_code (type, called) AS (
  -- Functions that may run when a value of a type is made, also inside of another value.
  SELECT type, called FROM (
    SELECT contypid, matched[2]::oid FROM pg_constraint, regexp_matches(conbin::text, named, 'g') AS matched WHERE contypid >= 16384
    UNION ALL SELECT casttarget, castfunc FROM pg_cast WHERE casttarget >= 16384 AND castcontext <> 'e') AS own (type, called)
    JOIN pg_proc ON oid = called WHERE provolatile <> 'i' OR called IN (SELECT oid FROM functions UNION ALL SELECT oid FROM opaque)
  UNION SELECT container, called FROM type_code JOIN (
    SELECT oid, unnest(ARRAY[typelem, typbasetype]) FROM types
    UNION ALL SELECT types.oid, atttypid FROM types JOIN pg_attribute ON attrelid = typrelid WHERE atttypid >= 16384
  ) AS parts (container, type) USING (type)
), implied (name, called) AS (
  -- Code that runs where a statement has the name of something else.
  SELECT proname, unnest(ARRAY[aggtransfn, aggfinalfn, aggcombinefn, aggmtransfn, aggminvtransfn, aggmfinalfn]::oid[])
    FROM pg_aggregate JOIN pg_proc ON pg_proc.oid = aggfnoid WHERE aggfnoid::oid >= 16384
  UNION SELECT oprname, oprcode::oid FROM pg_operator WHERE oid >= 16384
  UNION SELECT typname, castfunc FROM pg_cast JOIN pg_type ON pg_type.oid IN (castsource, casttarget)
    WHERE pg_cast.oid >= 16384 AND typnamespace IN (TABLE schemas)
  UNION SELECT typname, called FROM type_code JOIN types ON oid = type
  UNION SELECT proname, p.oid FROM pg_proc AS p JOIN pg_type ON pg_type.oid = proargtypes[0]
    WHERE p.oid >= 16384 AND pronargs - pronargdefaults <= 1 AND typtype IN ('c', 'p')
), stamped AS MATERIALIZED (
  SELECT *, stamp IN (SELECT unnest(known)) AS is_known FROM (
    SELECT relations.*, stamp # (SELECT coalesce(bit_xor(hashtextextended(concat(proname, provolatile, called), type::int8)), 0)
      FROM type_code JOIN pg_proc ON pg_proc.oid = called) AS stamp
    FROM relations JOIN quartet.stamps() ON relation = oid) AS own
), trees (relation, part, tree) AS (
  SELECT adrelid, CASE attgenerated WHEN '' THEN 'default' ELSE 'check' END, adbin::text
    FROM pg_attrdef JOIN pg_attribute ON attrelid = adrelid AND attnum = adnum
  UNION ALL SELECT attrelid, 'default', typdefaultbin::text FROM types JOIN pg_attribute ON atttypid = types.oid
    WHERE typdefaultbin IS NOT NULL AND NOT atthasdef
  UNION ALL SELECT conrelid, 'check', conbin::text FROM pg_constraint
    WHERE conbin IS NOT NULL AND conname <> 'quartet_shard'
  UNION ALL SELECT attrelid, 'check', ':funcid ' || called FROM type_code JOIN pg_attribute ON atttypid = type
  UNION ALL SELECT indrelid, 'check', concat(indexprs, indpred) FROM pg_index WHERE indexprs IS NOT NULL OR indpred IS NOT NULL
  UNION ALL SELECT tgrelid, 'check', tgqual::text FROM pg_trigger WHERE tgqual IS NOT NULL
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
    FROM (SELECT * FROM trees WHERE relation = ANY (ARRAY(SELECT oid FROM stamped WHERE NOT is_known)) OFFSET 0) AS changed
    CROSS JOIN regexp_matches(tree, named, 'g') AS matched
    LEFT JOIN pg_proc ON matched[1] <> 'relid' AND pg_proc.oid = matched[2]::oid
    LEFT JOIN pg_class ON matched[1] = 'relid' AND pg_class.oid = matched[2]::oid
  ) AS used WHERE name IS NOT NULL GROUP BY relation
)
SELECT 0::oid, 0::int8, false, json_build_object(
  'defers_nothing', NOT EXISTS (SELECT FROM pg_trigger JOIN relations ON relations.oid = tgrelid WHERE tgdeferrable),
  'hash', (SELECT hash FROM quartet.state),
  'guarded', (SELECT guarded FROM quartet.state),
  'settings', (SELECT coalesce(json_object_agg(split_part(setting, '=', 1), substr(setting, strpos(setting, '=') + 1)), '{}')
    FROM pg_db_role_setting, unnest(setconfig) AS setting
    WHERE setrole = 0 AND setdatabase = (SELECT oid FROM pg_database WHERE datname = current_database())),
  'functions', (SELECT coalesce(json_agg(json_build_object('name', proname, 'result', prorettype::int8,
      'arguments', ARRAY(SELECT coalesce(proargnames[at], '') FROM generate_series(1, coalesce(cardinality(proargmodes), pronargs)) AS at
        WHERE prokind = 'p' OR coalesce(proargmodes[at], 'i') IN ('i', 'b', 'v')),
      'defaults', pronargdefaults,
      'body', concat(prosrc, printed, E'\n;',
      CASE WHEN prosqlbody::text ~ ':commandType [2-5]' THEN 'DELETE;' END, (
      SELECT string_agg(coalesce(
        (SELECT format('TABLE %I;', relname) FROM pg_class WHERE matched[1] = 'relid' AND oid = matched[2]::oid),
        (SELECT format('%I();', proname) FROM pg_proc WHERE matched[1] <> 'relid' AND oid = matched[2]::oid
          AND (printed IS NULL OR proname <> 'set_config'))), ' ')
      FROM regexp_matches(concat(prosqlbody, proargdefaults), named, 'g') AS matched))) ORDER BY p.oid), '[]')
    -- Only the printed body shows the name of a setting.
    FROM functions AS p, LATERAL (SELECT CASE WHEN proargdefaults IS NULL AND prosqlbody::text !~ ':relid [1-9]'
      AND prosqlbody::text ~ format(':funcid %s ', 'set_config'::regproc::oid) THEN pg_get_function_sqlbody(p.oid) END) AS own (printed)),
  'opaque', ARRAY(SELECT json_build_object('name', proname, 'interpreted', interpreted) FROM opaque ORDER BY oid),
  'implied', ARRAY(SELECT json_build_array(name, proname) FROM implied JOIN pg_proc ON oid = called ORDER BY name, proname),
  'keeps_results', EXISTS (SELECT FROM functions JOIN pg_depend ON refclassid = 'pg_proc'::regclass AND refobjid = functions.oid
    WHERE provolatile = 'i' AND pronargs = pronargdefaults AND (classid = 'pg_class'::regclass AND objsubid = 0
      OR classid = 'pg_constraint'::regclass AND objid IN (SELECT oid FROM pg_constraint WHERE contypid <> 0))),
  'objects', (SELECT coalesce(json_object_agg(name, oid::int8 ORDER BY oid), '{}') FROM (
      SELECT oid, 'relation ' || oid::regclass FROM pg_class WHERE relnamespace IN (TABLE schemas)
      UNION ALL SELECT oid, 'function ' || oid::regprocedure FROM pg_proc WHERE pronamespace IN (TABLE schemas)
      UNION ALL SELECT oid, 'operator ' || oid::regoperator FROM pg_operator
      UNION ALL SELECT oid, 'schema ' || oid::regnamespace FROM schemas
      UNION ALL SELECT oid, 'role ' || oid::regrole FROM pg_roles
      UNION ALL SELECT oid, 'collation ' || oid::regcollation FROM pg_collation
      UNION ALL SELECT oid, 'configuration ' || oid::regconfig FROM pg_ts_config
      UNION ALL SELECT oid, 'dictionary ' || oid::regdictionary FROM pg_ts_dict) AS objects (oid, name)
    WHERE oid >= 16384 AND EXISTS (SELECT FROM (SELECT atttypid FROM pg_attribute WHERE attnum > 0 AND attrelid >= 16384
        UNION ALL SELECT typbasetype FROM types) AS used
      WHERE atttypid = ANY (ARRAY(SELECT oid FROM pg_type WHERE oid < 16384 AND typname ~ '^_?reg')))),
  'timed', (SELECT coalesce(json_agg(timed ORDER BY sql), '[]') FROM (
    SELECT r.oid::regclass::text AS path, '' AS body,
           format('ALTER TABLE ONLY %s ALTER %I SET DEFAULT %s', r.oid::regclass, attname, pg_get_expr(adbin, adrelid)) AS sql
      FROM (SELECT * FROM pg_attrdef WHERE adbin::text ~ clock OFFSET 0) AS defaults
        JOIN relations AS r ON adrelid = r.oid JOIN pg_attribute ON attrelid = r.oid AND attnum = adnum
      WHERE relkind IN ('r', 'p') AND pg_has_role(relowner, 'USAGE')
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
  'drawing', ARRAY(SELECT json_build_object('path', '', 'body', prosrc, 'sql', pg_get_functiondef(p.oid)) FROM functions AS p
    WHERE prosrc ~* '(?<!quartet\.)\m(nextval|currval)\M' AND pg_has_role(proowner, 'USAGE')
      AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_proc'::regclass AND objid = p.oid AND deptype = 'e') ORDER BY oid),
  'types', (SELECT coalesce(json_agg(json_build_object(
    'oid', oid::int8, 'path', oid::regtype::text, 'category', typcategory, 'base', typbasetype::int8) ORDER BY oid), '[]') FROM types),
  'arrays', (SELECT json_object_agg(oid, typarray::int8 ORDER BY oid) FROM pg_type
    WHERE typarray <> 0 AND typdelim = ',' AND typtype IN ('b', 'e', 'r') AND typsend <> 0)
)::text
UNION ALL SELECT oid, stamp, pg_has_role(relowner, 'USAGE'), NULL FROM stamped WHERE is_known
UNION ALL SELECT r.oid, stamp, pg_has_role(relowner, 'USAGE'), json_build_object(
    'oid', r.oid::int8, 'name', relname, 'path', r.oid::regclass::text,
    'table', relkind IN ('r', 'p') AND NOT EXISTS (SELECT FROM pg_depend
      WHERE classid = 'pg_class'::regclass AND objid = r.oid AND deptype = 'e'),
    'view', relkind = 'v', 'secured', relrowsecurity, 'forced', relforcerowsecurity,
    'partitioned', relkind = 'p', 'sequence', relkind = 'S',
    'watched', EXISTS (SELECT FROM pg_statistic_ext WHERE stxrelid = r.oid AND stxnamespace = 'quartet'::regnamespace),
    'parents', ARRAY(SELECT inhparent::int8 FROM pg_inherits WHERE inhrelid = r.oid),
    'columns', ARRAY(SELECT json_build_object(
        'number', attnum, 'name', attname, 'oid', atttypid::int8, 'modifier', atttypmod,
        'identity', attidentity <> '', 'generated', attgenerated <> '', 'domain', own.typtype = 'd',
        'deterministic', attcollation = 0 OR (SELECT collisdeterministic FROM pg_collation WHERE oid = attcollation),
        'base', format_type(base.oid, CASE base.oid WHEN 'interval'::regtype THEN greatest(atttypmod, own.typtypmod) ELSE -1 END),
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
    'guard', (SELECT json_build_object('comment', (SELECT obj_description(own.oid, 'pg_constraint') FROM pg_constraint AS own
          WHERE own.conname = 'quartet_shard' AND own.conislocal AND own.conrelid IN (
            SELECT r.oid UNION ALL SELECT pg_partition_ancestors(r.oid) WHERE relispartition) LIMIT 1),
        'inherited', NOT conislocal, 'column', conkey[1],
        'validated', convalidated)
      FROM pg_constraint WHERE conrelid = r.oid AND conname = 'quartet_shard' AND (conislocal OR relispartition AND conkey IS NOT NULL)),
    'triggers', ARRAY(SELECT json_build_object('name', tgname, 'enabled', tgenabled <> 'D',
        'once', tgtype & 1 = 0 AND tgtype & 28 <> 0)
      FROM pg_trigger WHERE tgrelid = r.oid AND NOT tgisinternal ORDER BY tgname),
    'policies', ARRAY(SELECT polname FROM pg_policy WHERE polrelid = r.oid AND polname ~ '^quartet_' ORDER BY polname),
    'unique', ARRAY(SELECT json_build_object('name', indexrelid::regclass::text, 'columns', ARRAY(
        SELECT indkey[i] FROM generate_series(0, indnkeyatts - 1) AS i
        WHERE (indcollation[i] = 0 OR (SELECT collisdeterministic FROM pg_collation WHERE oid = indcollation[i]))
          AND CASE WHEN indisexclusion THEN (SELECT oprname = '=' AND pg_operator.oid < 16384 FROM pg_constraint, pg_operator
            WHERE conindid = indexrelid AND contype = 'x' AND pg_operator.oid = conexclop[i + 1])
          ELSE (SELECT oid < 16384 AND (opcintype <> 'bpchar'::regtype OR opcintype = atttypid) FROM pg_opclass, pg_attribute
            WHERE oid = indclass[i] AND attrelid = indrelid AND attnum = indkey[i]) END))
      FROM pg_index WHERE indrelid = r.oid AND (indisunique OR indisexclusion) ORDER BY indexrelid::int8),
    'foreign', ARRAY(SELECT json_build_object('name', conname, 'target', confrelid::int8, 'columns', conkey, 'targets', confkey,
        'cascades', confupdtype NOT IN ('a', 'r') OR confdeltype NOT IN ('a', 'r'))
      FROM pg_constraint WHERE conrelid = r.oid AND contype = 'f' AND conparentid = 0 ORDER BY conname),
    'uses', coalesce(uses.list, '[]'))::text
  FROM stamped AS r LEFT JOIN uses ON uses.relation = r.oid WHERE NOT is_known
ORDER BY 1; END $$;

-- All of it as one value, for routers of version 1.
CREATE OR REPLACE FUNCTION quartet.describe() RETURNS json LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT format('%s, "relations": [%s]}', min(left(description, -1)) FILTER (WHERE subject = 0),
    string_agg(format('%s, "owned": %s}', left(description, -1), owned::text), ', ' ORDER BY subject) FILTER (WHERE subject <> 0))::json
  FROM quartet.describe_changes('{}')
$$;
