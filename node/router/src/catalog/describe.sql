-- A description of the database as JSON, in the format of `snapshot.rs`.
--
-- It reads stored expressions as node trees, because printing them would wait for locks on their tables. Only defaults
-- that must be rewritten are printed.
CREATE FUNCTION quartet.describe() RETURNS json LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp SET jit = off SET quote_all_identifiers = off AS $$
BEGIN RETURN (
WITH schemas AS (
  SELECT oid FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname NOT IN ('quartet', 'information_schema')
), relations AS (
  SELECT * FROM pg_class WHERE oid >= 16384 AND relnamespace IN (TABLE schemas) AND relkind IN ('r', 'p', 'v', 'm', 'f', 'S')
), types AS (
  SELECT * FROM pg_type WHERE oid >= 16384 AND typnamespace IN (TABLE schemas)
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
    'owned', pg_has_role(relowner, 'USAGE'), 'secured', relrowsecurity, 'forced', relforcerowsecurity,
    'parents', ARRAY(SELECT inhparent::int8 FROM pg_inherits WHERE inhrelid = r.oid),
    'columns', ARRAY(SELECT json_build_object(
        'number', attnum, 'name', attname, 'oid', atttypid::int8, 'modifier', atttypmod,
        'identity', attidentity <> '', 'generated', attgenerated <> '',
        'deterministic', attcollation = 0 OR (SELECT collisdeterministic FROM pg_collation WHERE oid = attcollation),
        'timed_default', CASE WHEN atthasdef THEN (SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef
          WHERE adrelid = attrelid AND adnum = attnum AND adbin::text ~ (':funcid (' || 'now'::regproc::oid || '|'
            || 'transaction_timestamp'::regproc::oid || ') |SQLVALUEFUNCTION :op [0-8] ')) END)
      FROM pg_attribute WHERE attrelid = r.oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum),
    'guard', (SELECT json_build_object('comment', obj_description(oid, 'pg_constraint'), 'column', conkey[1],
        'validated', convalidated)
      FROM pg_constraint WHERE conrelid = r.oid AND conname = 'quartet_shard' AND conislocal),
    'triggers', ARRAY(SELECT json_build_object('name', tgname, 'enabled', tgenabled <> 'D',
        'once', tgtype & 1 = 0 AND tgtype & 28 <> 0 AND tgoldtable IS NULL AND tgnewtable IS NULL)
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
  'functions', (SELECT coalesce(json_agg(json_build_object(
    'name', proname, 'body', body, 'owned', pg_has_role(proowner, 'USAGE'), 'result', prorettype::int8,
    'timed_definition', CASE WHEN prosrc ~* '(?<!quartet\."?)\m(now|transaction_timestamp|current_(timestamp|time|date)|localtime(stamp)?)\M'
      AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_proc'::regclass AND objid = p.oid AND deptype = 'e')
      THEN pg_get_functiondef(p.oid) END) ORDER BY p.oid), '[]')
    FROM pg_proc AS p, concat(prosrc, (SELECT string_agg(coalesce(
        (SELECT relname FROM pg_class WHERE matched[1] = 'relid' AND oid = matched[2]::oid),
        (SELECT proname FROM pg_proc WHERE matched[1] <> 'relid' AND oid = matched[2]::oid)), ' ')
      FROM regexp_matches(prosqlbody::text, ':(funcid|opfuncid|aggfnoid|relid) (\d+)', 'g') AS matched)) AS body
    WHERE p.oid >= 16384 AND pronamespace IN (TABLE schemas)
      AND prolang IN (SELECT oid FROM pg_language WHERE lanname IN ('sql', 'plpgsql'))),
  'types', (SELECT coalesce(json_agg(json_build_object(
    'oid', oid::int8, 'path', oid::regtype::text, 'category', typcategory) ORDER BY oid), '[]') FROM types),
  'arrays', (SELECT json_object_agg(oid, typarray::int8 ORDER BY oid) FROM pg_type
    WHERE typarray <> 0 AND typdelim = ',' AND typtype IN ('b', 'e', 'r'))
)); END $$;
