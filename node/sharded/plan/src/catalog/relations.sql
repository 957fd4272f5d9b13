-- The descriptions of some relations, for `describe.sql` and with its settings. `type_code` has a node tree for each type
-- that runs code.
--
-- It finds every row by the index on its relation. Casts in conditions keep the planner from choosing another index.
CREATE OR REPLACE FUNCTION quartet.describe_relations(wanted oid[], type_code jsonb)
RETURNS TABLE (relation oid, changed text) LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
SET enable_nestloop = on SET enable_hashjoin = off SET enable_seqscan = off AS $$
BEGIN RETURN QUERY SELECT r.oid, json_build_object(
    'oid', r.oid::int8, 'name', relname, 'path', format('%I.%I', nspname, relname),
    'table', relkind IN ('r', 'p') AND NOT EXISTS (SELECT FROM pg_depend
      WHERE classid = 'pg_class'::regclass AND objid = r.oid AND deptype = 'e'),
    'view', relkind = 'v', 'secured', relrowsecurity, 'forced', relforcerowsecurity,
    'partitioned', relkind = 'p', 'sequence', relkind = 'S',
    'watched', EXISTS (SELECT FROM pg_statistic_ext WHERE stxrelid = r.oid AND stxnamespace::int8 = 'quartet'::regnamespace::int8),
    'parents', ARRAY(SELECT inhparent::int8 FROM pg_inherits WHERE inhrelid = r.oid),
    'columns', ARRAY(SELECT json_build_object(
        'number', attnum, 'name', attname, 'oid', atttypid::int8, 'modifier', atttypmod,
        'identity', attidentity <> '', 'generated', attgenerated <> '', 'domain', own.typtype = 'd',
        'deterministic', attcollation = 0 OR (SELECT collisdeterministic FROM pg_collation WHERE oid = attcollation),
        'base', CASE WHEN base.oid >= 16384 THEN quartet.type_path(base.oid)
          ELSE format_type(base.oid, CASE base.oid WHEN 'interval'::regtype THEN greatest(atttypmod, own.typtypmod) ELSE -1 END) END,
        'exact', base.oid < 16384 OR NOT EXISTS (SELECT FROM pg_type AS item
          WHERE item.oid IN (base.oid, base.typelem) AND item.typtype IN ('c', 'd') AND (
            EXISTS (SELECT FROM pg_type WHERE oid >= 16384 AND typtypmod >= 0)
            OR EXISTS (SELECT FROM pg_attribute WHERE atttypmod >= 0
              AND attrelid = ANY (ARRAY(SELECT oid FROM pg_class WHERE oid >= 16384 AND relkind = 'c')))
            OR EXISTS (SELECT FROM pg_attribute WHERE atttypmod >= 0 AND attrelid = item.typrelid))),
        'default', CASE
          WHEN attidentity <> '' THEN (SELECT format(
            'CASE WHEN pg_catalog.has_sequence_privilege(%1$L, ''USAGE'') THEN pg_catalog.nextval(%1$L) '
            'ELSE quartet.next_identity(%1$L) END', quartet.relation_path(objid))
            -- From PostgreSQL 17 on, a partition uses the sequence of its table.
            FROM (WITH RECURSIVE family (member, level) AS (SELECT r.oid, 0 UNION ALL SELECT inhparent, level + 1
                FROM family, LATERAL (SELECT inhparent FROM pg_inherits WHERE inhrelid = member OFFSET 0) AS parents
                WHERE relispartition) TABLE family) AS family,
              LATERAL (SELECT objid FROM pg_depend WHERE refclassid = 'pg_class'::regclass AND refobjid = member
                AND refobjsubid = (SELECT same.attnum FROM pg_attribute AS same WHERE same.attrelid = member AND same.attname = pg_attribute.attname)
                AND classid::int8 = 'pg_class'::regclass::int8 AND deptype = 'i' OFFSET 0) AS sequences
            ORDER BY level LIMIT 1)
          WHEN attgenerated <> '' THEN NULL
          WHEN adbin IS NOT NULL THEN quartet.printed('pg_attrdef', pg_attrdef.oid, adbin)
          WHEN own.typdefaultbin IS NOT NULL THEN quartet.printed('pg_type', own.oid, own.typdefaultbin) END)
      FROM pg_attribute JOIN pg_type AS own ON own.oid = atttypid
      JOIN pg_type AS base ON base.oid = coalesce(nullif(own.typbasetype, 0), own.oid)
      LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
      WHERE attrelid = r.oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum),
    'primary', coalesce((SELECT conkey FROM pg_constraint WHERE conrelid = r.oid AND contype = 'p' AND NOT condeferrable), '{}'),
    'guard', (SELECT json_build_object('comment', (SELECT obj_description(own.oid, 'pg_constraint') FROM pg_constraint AS own
          WHERE own.conname::text = 'quartet_shard' AND own.conislocal
            AND own.conrelid = ANY (ARRAY(WITH RECURSIVE family (member) AS (
              SELECT r.oid UNION SELECT inhparent FROM family, LATERAL (SELECT inhparent FROM pg_inherits WHERE inhrelid = member OFFSET 0) AS parents
              WHERE relispartition) TABLE family)) LIMIT 1),
        'inherited', NOT conislocal, 'column', conkey[1],
        'validated', convalidated)
      FROM pg_constraint WHERE conrelid = r.oid AND conname::text = 'quartet_shard' AND (conislocal OR relispartition AND conkey IS NOT NULL)),
    'triggers', ARRAY(SELECT json_build_object('name', tgname, 'enabled', tgenabled <> 'D',
        'once', tgtype & 1 = 0 AND tgtype & 28 <> 0, 'events', tgtype & 28, 'columns', tgattr::int2[])
      FROM pg_trigger WHERE tgrelid = r.oid AND NOT tgisinternal ORDER BY tgname),
    'policies', ARRAY(SELECT polname FROM pg_policy WHERE polrelid = r.oid AND polname ~ '^quartet_' ORDER BY polname),
    'unique', ARRAY(SELECT json_build_object('name', (SELECT format('%I.%I', nspname, relname) FROM pg_class WHERE oid = indexrelid LIMIT 1),
      'columns', ARRAY(
        SELECT indkey[i] FROM generate_series(0, indnkeyatts - 1) AS i
        WHERE (indcollation[i] = 0 OR (SELECT collisdeterministic FROM pg_collation WHERE oid = indcollation[i]))
          AND CASE WHEN indisexclusion THEN (SELECT oprname = '=' AND pg_operator.oid < 16384 FROM pg_constraint, pg_operator
            WHERE conrelid = r.oid AND conindid = indexrelid AND contype IN ('x', 'p', 'u') AND pg_operator.oid = conexclop[i + 1])
          ELSE (SELECT oid < 16384 AND (opcintype <> 'bpchar'::regtype OR opcintype = atttypid) FROM pg_opclass, pg_attribute
            WHERE oid = indclass[i] AND attrelid = indrelid AND attnum = indkey[i]) END))
      FROM pg_index WHERE indrelid = r.oid AND (indisunique OR indisexclusion) ORDER BY indexrelid::int8),
    'foreign', ARRAY(SELECT json_build_object('name', conname, 'target', confrelid::int8, 'columns', conkey, 'targets', confkey,
        'cascades', confupdtype NOT IN ('a', 'r') OR confdeltype NOT IN ('a', 'r'))
      FROM pg_constraint WHERE conrelid = r.oid AND contype = 'f' AND conparentid::int8 = 0 ORDER BY conname::text),
    'uses', ARRAY(SELECT to_json(used) FROM (
      SELECT DISTINCT part, name, function, volatile FROM (
        SELECT CASE attgenerated WHEN '' THEN 'default' ELSE 'check' END, adbin::text
          FROM pg_attrdef JOIN pg_attribute ON attrelid = adrelid AND attnum = adnum WHERE adrelid = r.oid
        UNION ALL SELECT 'default', (SELECT typdefaultbin::text FROM pg_type WHERE oid = atttypid) FROM pg_attribute
          WHERE attrelid = r.oid AND atttypid >= 16384 AND NOT atthasdef
        UNION ALL SELECT 'check', conbin::text FROM pg_constraint WHERE conrelid = r.oid AND conname <> 'quartet_shard'
        UNION ALL SELECT 'check', type_code ->> atttypid::text FROM pg_attribute WHERE attrelid = r.oid AND atttypid >= 16384
        UNION ALL SELECT 'check', concat(indexprs, indpred) FROM pg_index WHERE indrelid = r.oid
        UNION ALL SELECT 'check', tgqual::text FROM pg_trigger WHERE tgrelid = r.oid
        UNION ALL SELECT 'read', concat(polqual, polwithcheck) FROM pg_policy WHERE polrelid = r.oid AND polname !~ '^quartet_'
        UNION ALL SELECT 'read', replace(ev_action::text, ':relid ' || ev_class || ' ', '') FROM pg_rewrite WHERE ev_class = r.oid
        UNION ALL SELECT 'trigger', ':funcid ' || tgfoid FROM pg_trigger
          WHERE tgrelid = r.oid AND NOT tgisinternal AND tgname !~ '^quartet_'
      ) AS trees (part, tree), quartet.named_in(tree) AS matched, LATERAL (
        SELECT proname, true, provolatile = 'v' FROM pg_proc WHERE matched[1] <> 'relid' AND oid = matched[2]::oid
        UNION ALL SELECT relname, false, false FROM pg_class WHERE matched[1] = 'relid' AND oid = matched[2]::oid
      ) AS named (name, function, volatile)) AS used ORDER BY part, name, function, volatile))::text
  FROM pg_class AS r, LATERAL (SELECT nspname FROM pg_namespace WHERE oid = relnamespace LIMIT 1) AS space
  WHERE r.oid = ANY (wanted); END $$;

