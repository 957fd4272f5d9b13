
-- An access level opens no way around row security. After a change, increase `VERSION`.
--
-- Default privileges give the levels each new table and view, and a table may get row security later. So this runs after
-- DDL, in its transaction and after its commit. The instance manager grants the privileges again when they are safe.
--
-- With another `quartet.session`, the guards would take the REVOKE for DDL of stored code.
CREATE OR REPLACE FUNCTION quartet.close_detours() RETURNS void LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off SET quartet.session = 'direct' AS $$
DECLARE
  relations text;
  levels text;
BEGIN
  IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname ~ '^read(Only|Write):') OR NOT EXISTS (SELECT FROM pg_class WHERE relrowsecurity) THEN
    RETURN;
  END IF;

  LOOP
    WITH detours AS MATERIALIZED ({DETOURS})
    SELECT string_agg(DISTINCT oid::regclass::text, ', '), string_agg(DISTINCT grantee::regrole::text, ', ') INTO relations, levels
    FROM detours JOIN pg_class USING (oid),
      LATERAL (SELECT relacl UNION ALL SELECT attacl FROM pg_attribute WHERE attrelid = oid) AS lists (list), aclexplode(list)
    WHERE grantor = relowner AND pg_get_userbyid(grantee) ~ '^read(Only|Write):'
      -- An old snapshot still shows a dropped relation.
      AND pg_table_is_visible(oid) IS NOT NULL;
    EXIT WHEN relations IS NULL;

    BEGIN
      EXECUTE format('REVOKE ALL ON %s FROM %s CASCADE', relations, levels);
      RAISE NOTICE 'readOnly and readWrite users cannot use %, because they would bypass row security', relations
        USING HINT = 'Give a view security_invoker, give a table its own row security, or grant privileges to a user by name.';
      EXIT;
    EXCEPTION WHEN internal_error THEN
      -- Another transaction has changed one of them, as the jobs of a parallel restore do. The error has no code of its own.
      IF NOT starts_with(SQLERRM, 'tuple concurrently ') THEN
        RAISE;
      END IF;
    END;
  END LOOP;
END $$;

-- At the end of a command. A detour is a view, a parent or a child, so a command whose objects have nothing to do with one
-- opens none. Finding all detours takes longer with each table.
CREATE OR REPLACE FUNCTION quartet.may_open_detour(tag text) RETURNS boolean LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE
  made record;
  subject oid;
BEGIN
  IF tag ~ '^(REVOKE|COMMENT|[A-Z]+ (INDEX|TRIGGER|SEQUENCE|STATISTICS))' THEN
    RETURN false;
  END IF;

  FOR made IN SELECT classid, objid FROM pg_event_trigger_ddl_commands() WHERE schema_name IS DISTINCT FROM 'pg_temp' LOOP
    IF made.classid = 'pg_proc'::regclass THEN
      PERFORM FROM pg_depend WHERE refclassid = made.classid AND refobjid = made.objid AND classid::int8 = 'pg_rewrite'::regclass::int8;
    ELSIF made.classid IN ('pg_class'::regclass, 'pg_policy'::regclass) THEN
      subject := quartet.whole_of(made.classid, made.objid);
      PERFORM FROM pg_class WHERE oid = subject AND (relkind IN ('v', 'm') OR relhassubclass
        OR EXISTS (SELECT FROM pg_inherits WHERE inhrelid = subject)
        OR relrowsecurity AND (EXISTS (SELECT FROM pg_depend
            WHERE refclassid = 'pg_class'::regclass AND refobjid = subject AND classid::int8 = 'pg_rewrite'::regclass::int8)
          -- It may read the table in a function.
          OR EXISTS (SELECT FROM pg_rewrite WHERE ev_class >= 16384 AND 'm' IN (SELECT relkind FROM pg_class WHERE oid = ev_class))));
    ELSE
      PERFORM WHERE made.classid IS DISTINCT FROM 'pg_type'::regclass;
    END IF;
    IF FOUND THEN
      RETURN true;
    END IF;
  END LOOP;
  -- Without `quartet_open`, a table's row security counts.
  RETURN tag IN ('DROP POLICY', 'DROP OWNED');
END $$;

CREATE OR REPLACE FUNCTION quartet.exclude_grants() RETURNS void LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  LOCK quartet.changes IN ROW EXCLUSIVE MODE;
END $$;

-- At the start of a command. A GRANT takes no lock, so a command that changes the same row of the catalog would fail. The
-- instance manager therefore locks `quartet.changes` while it grants. It is the only one whose lock conflicts, and gives
-- up before a deadlock is detected. `quartet.definitions` would not do: a router holds it while its workers run DDL.
--
-- Temporary objects should not hold up the manager, but the command's objects are not known yet.
CREATE OR REPLACE FUNCTION quartet.await_grants() RETURNS event_trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF TG_TAG IN ('CREATE TABLE AS', 'SELECT INTO') THEN
    RETURN;
  ELSIF has_database_privilege(current_database(), 'CREATE')
     OR EXISTS (SELECT FROM pg_namespace WHERE nspname !~ '^pg_' AND has_schema_privilege(oid, 'CREATE')) THEN
    PERFORM quartet.exclude_grants();
  END IF;
END $$;
