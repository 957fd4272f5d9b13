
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
  IF NOT EXISTS (SELECT FROM pg_class WHERE relrowsecurity) THEN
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
