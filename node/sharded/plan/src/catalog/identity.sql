
-- The next value of an identity column. As in PostgreSQL, the right to insert into the table is sufficient.
CREATE OR REPLACE FUNCTION quartet.next_identity(sequence regclass) RETURNS bigint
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
