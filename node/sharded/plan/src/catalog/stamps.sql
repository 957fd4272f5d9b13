-- For each relation, a number that changes whenever its description in `describe.sql` may have changed.
--
-- It combines the versions of the relation's rows in the system catalog, and of the objects that those refer to. So it
-- needs no record of DDL, and is right in every transaction and after every rollback.
CREATE OR REPLACE FUNCTION quartet.stamps() RETURNS TABLE (relation oid, stamp int8) LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp SET enable_nestloop = off SET jit = off AS $$
BEGIN RETURN QUERY
WITH parts (owner, part, place, made) AS (
  SELECT oid, oid, ctid, xmin FROM pg_class WHERE oid >= 16384 AND relkind NOT IN ('i', 't')
  UNION ALL SELECT adrelid, oid, ctid, xmin FROM pg_attrdef
  UNION ALL SELECT conrelid, oid, ctid, xmin FROM pg_constraint WHERE conrelid >= 16384
  UNION ALL SELECT indrelid, oid, pg_class.ctid, pg_class.xmin FROM pg_index JOIN pg_class ON oid = indexrelid
    WHERE oid >= 16384 AND relnamespace <> 'pg_toast'::regnamespace
  UNION ALL SELECT tgrelid, oid, ctid, xmin FROM pg_trigger WHERE NOT tgisinternal
  UNION ALL SELECT polrelid, oid, ctid, xmin FROM pg_policy
  UNION ALL SELECT ev_class, oid, ctid, xmin FROM pg_rewrite WHERE oid >= 16384
  UNION ALL SELECT stxrelid, oid, ctid, xmin FROM pg_statistic_ext
), links AS (
  SELECT objid, objsubid, refobjid, deptype FROM pg_depend
  WHERE (deptype IN ('n', 'e') OR deptype = 'i' AND refobjsubid > 0) AND objid >= 16384
), named (object, hash) AS (
  -- A default is printed with the latest names, which may be newer than the stamp. So a stamp must not come back with an old name.
  SELECT oid, hashnameextended(name, hashnameextended(nspname, detail << 32 | space_made)) FROM (
    SELECT oid, relnamespace, relname, CASE relkind WHEN 'S' THEN xmin::text::int8 ELSE 0 END FROM pg_class
      WHERE oid >= 16384 AND relkind NOT IN ('i', 't')
    UNION ALL SELECT oid, pronamespace, proname, xmin::text::int8 # ascii(provolatile::text) FROM pg_proc WHERE oid >= 16384
    UNION ALL SELECT oid, typnamespace, typname, xmin::text::int8 FROM pg_type WHERE oid >= 16384
    UNION ALL SELECT oid, oid, nspname, 0 FROM pg_namespace
  ) AS objects (oid, space, name, detail) JOIN (SELECT oid, nspname, xmin::text::int8 FROM pg_namespace) AS spaces (space, nspname, space_made) USING (space)
  UNION ALL SELECT unnest(ARRAY[enumtypid, typarray]), hashnameextended(enumlabel, pg_enum.xmin::text::int8 << 32 | pg_enum.oid::int8)
    FROM pg_enum JOIN pg_type ON pg_type.oid = enumtypid
), hashes (owner, hash) AS (
  SELECT owner, hashtidextended(place, made::text::int8 << 32 | part::int8) FROM parts
  UNION ALL SELECT attrelid, hashtidextended(ctid, xmin::text::int8) FROM pg_attribute WHERE attrelid >= 16384 AND attnum > 0
  UNION ALL SELECT owner, hashoidextended(refobjid, coalesce(hash, 0))
    FROM links JOIN parts ON part = objid LEFT JOIN named ON object = refobjid WHERE refobjid <> owner
  -- The sequence of an identity column. For a partition, those of all partitioned tables count.
  UNION ALL SELECT refobjid, hash FROM links JOIN named ON object = objid WHERE deptype = 'i'
  UNION ALL SELECT attrelid, (SELECT bit_xor(hash) FROM links JOIN named ON object = objid JOIN pg_class AS whole ON whole.oid = refobjid
      WHERE deptype = 'i' AND whole.relkind = 'p')
    FROM pg_attribute JOIN pg_class ON oid = attrelid WHERE attrelid >= 16384 AND attidentity <> '' AND relispartition
  -- The fields of a row type in a column or a default.
  UNION ALL SELECT owner, (SELECT bit_xor(hashtidextended(ctid, xmin::text::int8)) FROM pg_attribute
      WHERE attrelid = coalesce(nullif(own.typrelid, 0), (SELECT typrelid FROM pg_type WHERE oid = greatest(own.typelem, own.typbasetype))))
    FROM links JOIN parts ON part = objid JOIN pg_type AS own ON own.oid = refobjid
), shared (hash) AS (
  -- What changes seldom counts for all relations. After a failover, transaction IDs may be used again.
  SELECT hashtextextended(concat(extract(epoch FROM pg_postmaster_start_time()), current_setting('lc_monetary'),
    (SELECT oid FROM pg_database WHERE datname = current_database()), (
    SELECT sum(hashtextextended(fact, 0)) FROM (
      SELECT concat(ctid, xmin, quartet.type_path(typbasetype), quartet.printed('pg_type', oid, typdefaultbin)) FROM pg_type
        WHERE oid >= 16384 AND typtype = 'd'
      UNION ALL SELECT concat(hash) FROM named WHERE object IN (
        SELECT refobjid FROM pg_depend WHERE classid IN ('pg_type'::regclass, 'pg_operator'::regclass) AND refclassid = 'pg_proc'::regclass)
      UNION ALL SELECT DISTINCT 'a field has a modifier' FROM pg_class
        WHERE relkind = 'c' AND (SELECT max(atttypmod) >= 0 FROM pg_attribute WHERE attrelid = pg_class.oid)
      UNION ALL SELECT concat(xmin, quartet.path(oprnamespace, oprname)) FROM pg_operator WHERE oid >= 16384
      UNION ALL SELECT concat(xmin, quartet.path(collnamespace, collname)) FROM pg_collation WHERE oid >= 16384
      UNION ALL SELECT concat(xmin, quartet.path(cfgnamespace, cfgname)) FROM pg_ts_config WHERE oid >= 16384
      UNION ALL SELECT concat(xmin, quartet.path(dictnamespace, dictname)) FROM pg_ts_dict WHERE oid >= 16384) AS facts (fact))), 0)
)
SELECT owner, hashoidextended(owner, hash_numeric_extended(sum(hash), 0) # (TABLE shared)) FROM (
  TABLE hashes
  -- A partition has the rule of its table.
  UNION ALL SELECT unnest(conrelid || ARRAY(SELECT conrelid FROM pg_constraint WHERE conname = 'quartet_shard' AND NOT conislocal
      AND relkind = 'p')), hashtextextended(description, objoid::int8)
    FROM pg_constraint JOIN pg_class ON pg_class.oid = conrelid JOIN pg_description ON objoid = pg_constraint.oid
    WHERE conname = 'quartet_shard' AND objoid >= 16384
) AS every GROUP BY owner; END $$;

