
-- Lets a router read only what DDL has changed since its last description, and look at no other relation.
--
-- 1. Each command records its objects (`records.sql`).
-- 2. A router takes a *bookmark* before it reads a description: the epoch of the records, and the snapshot. In a
--    transaction with DDL, it also has the number of the last command, and is of no use outside of it.
-- 3. Later it gets the relations of all records after that bookmark, and those that depend on their objects.
--
-- It reads everything in another epoch. An epoch ends when records are removed: when there are too many, and by a crash
-- or a failover, because the table is unlogged.

-- NULL if a new epoch must begin. Two routers may have begun it at the same time.
--
-- Also NULL if the transaction keeps its snapshot. That may be older than a bookmark, and reading the records would make
-- serializable transactions conflict.
CREATE OR REPLACE FUNCTION quartet.current_bookmark() RETURNS text LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  records_max CONSTANT int := 1000;
  own CONSTANT xid8 := pg_current_xact_id_if_assigned();
BEGIN
  IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
    RETURN NULL;
  END IF;
  RETURN (SELECT string_agg(epoch::text, ',' ORDER BY epoch) FILTER (WHERE epoch IS NOT NULL)
      || concat(' ', pg_current_snapshot(), ' ', max(cmin::text::int8) FILTER (WHERE made = own))
    FROM quartet.changes HAVING count(*) - count(*) FILTER (WHERE made = own) <= records_max);
END $$;

CREATE OR REPLACE FUNCTION quartet.bookmark() RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF quartet.current_bookmark() IS NULL THEN
    PERFORM set_config('synchronous_commit', 'off', true);
    DELETE FROM quartet.changes;
    INSERT INTO quartet.changes (epoch) VALUES (gen_random_uuid());
  END IF;
  RETURN (SELECT quartet.current_bookmark());
END $$;

-- These objects, and the relations whose descriptions may name them, also through others. With `pg_proc` if a function's
-- may do so. NULL if that may be any relation.
CREATE OR REPLACE FUNCTION quartet.affected_by(objects oid[]) RETURNS oid[] LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp SET enable_nestloop = on SET enable_seqscan = off SET enable_hashjoin = off AS $$
BEGIN RETURN (
  WITH RECURSIVE dependents (catalog, object) AS (
    SELECT * FROM unnest('{pg_class, pg_proc}'::regclass[]::oid[]) AS catalog, unnest(objects) AS object
    UNION SELECT linked.* FROM dependents, LATERAL (SELECT classid, objid FROM pg_depend WHERE refclassid = catalog AND refobjid = object
      -- A foreign key is described by numbers, which stay.
      AND NOT (classid = 'pg_constraint'::regclass AND (SELECT contype = 'f' FROM pg_constraint WHERE oid = objid))
      -- The partitions of a table name the sequences of its identity columns.
      UNION ALL SELECT refclassid, refobjid FROM pg_depend WHERE classid = catalog AND objid = object AND deptype = 'i'
        AND refobjsubid::int8 > 0 AND (SELECT relkind = 'p' FROM pg_class WHERE oid = refobjid) OFFSET 0) AS linked
  ), owners (catalog, object) AS (
    -- Such as the table of a default or an index, or the domain of a constraint.
    SELECT linked.* FROM dependents, LATERAL (
      SELECT refclassid, refobjid FROM pg_depend WHERE classid = catalog AND objid = object AND deptype IN ('a', 'i')
      UNION ALL SELECT catalog, indrelid FROM pg_index WHERE indexrelid = object OFFSET 0) AS linked
  ), affected AS (TABLE dependents UNION TABLE owners)
  SELECT ARRAY(SELECT object FROM affected WHERE catalog = 'pg_class'::regclass
    UNION SELECT catalog FROM affected WHERE catalog = 'pg_proc'::regclass AND object <> ALL (objects))
  -- These run code for all columns of their type.
  WHERE NOT EXISTS (SELECT FROM affected
    WHERE catalog = 'pg_cast'::regclass OR (SELECT typtype = 'd' FROM pg_type WHERE oid = object)));
END $$;

-- In the format of `changes.rs`. NULL if everything must be read. `describe.sql` explains the settings.
CREATE OR REPLACE FUNCTION quartet.describe_since(bookmark text, may_keep_code boolean) RETURNS json LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off SET jit = off SET max_parallel_workers_per_gather = 0
SET enable_mergejoin = off SET enable_nestloop = off SET enable_hashjoin = on SET enable_seqscan = off SET enable_indexscan = on
SET work_mem = '32MB' SET plan_cache_mode = force_generic_plan
SET DateStyle = ISO SET IntervalStyle = iso_8601 SET TimeZone = UTC SET extra_float_digits = 3 SET bytea_output = hex AS $$
DECLARE
  -- For more, the stamps find faster which of them have changed.
  relations_max CONSTANT int := 200;
  latest CONSTANT text := quartet.current_bookmark();
  seen CONSTANT pg_snapshot := split_part(bookmark, ' ', 2);
  seen_command CONSTANT int8 := coalesce(nullif(split_part(bookmark, ' ', 3), ''), '-1');
  schemas CONSTANT oid[] := quartet.described_schemas();
  changed oid[];
  relations oid[];
  types oid[];
  type_code jsonb;
  keeps_code boolean;
BEGIN
  IF split_part(bookmark, ' ', 1) IS DISTINCT FROM split_part(latest, ' ', 1) THEN
    RETURN NULL;
  END IF;

  changed := ARRAY(SELECT DISTINCT unnest(coalesce(objects, '{0}')) FROM quartet.changes WHERE CASE made
    WHEN pg_current_xact_id_if_assigned() THEN cmin::text::int8 > seen_command ELSE NOT pg_visible_in_snapshot(made, seen) END);
  changed := CASE WHEN 0 <> ALL (changed) THEN quartet.affected_by(changed) END;
  SELECT coalesce(array_agg(oid), '{}'), array_agg(reltype) INTO relations, types FROM pg_class
    WHERE oid = ANY (changed) AND relnamespace::int8 = ANY (schemas::int8[]) AND relkind IN ('r', 'p', 'v', 'm', 'f', 'S');
  IF changed IS NULL OR cardinality(relations) > relations_max OR (
      SELECT bool_or(atttypid = ANY (quartet.reference_types())) FROM pg_attribute WHERE attrelid = ANY (changed) AND attrelid::int8 >= 16384) THEN
    RETURN NULL;
  END IF;

  types := ARRAY(SELECT unnest(ARRAY[oid, typarray]) FROM pg_type
    WHERE oid = ANY (types || changed) AND typnamespace::int8 = ANY (schemas::int8[]));
  type_code := quartet.type_code(schemas);
  -- The type of a table's rows runs the code of its columns' types.
  keeps_code := may_keep_code AND type_code IS NULL AND 'pg_proc'::regclass <> ALL (changed);

  RETURN json_build_object('bookmark', latest, 'changed', changed::int8[], 'keeps_code', keeps_code,
    'database', quartet.describe_database(schemas, relations, types, '{}', type_code, NOT keeps_code),
    'relations', ARRAY(SELECT json_build_object('description', described.changed,
        'owned', (SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = relation))
      FROM quartet.describe_relations(relations, type_code) AS described WHERE relations <> '{}'));
END $$;

-- For routers of version 7.
CREATE OR REPLACE FUNCTION quartet.describe_since(bookmark text) RETURNS json LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp AS 'SELECT quartet.describe_since(bookmark, false)';
