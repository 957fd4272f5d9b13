
-- The next value of an identity column. As in PostgreSQL, the right to insert into the table or a partition is sufficient.
CREATE OR REPLACE FUNCTION quartet.next_identity(sequence regclass) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  client CONSTANT name := coalesce(nullif(current_setting('role'), 'none'), session_user);
BEGIN
  PERFORM FROM pg_depend
    WHERE classid = 'pg_class'::regclass AND objid = sequence AND refclassid = 'pg_class'::regclass AND deptype = 'i'
      AND CASE WHEN has_any_column_privilege(client, refobjid, 'INSERT') THEN true ELSE EXISTS (
        SELECT FROM pg_partition_tree(refobjid) JOIN pg_attribute ON attrelid = relid
        WHERE attidentity <> '' AND has_any_column_privilege(client, relid, 'INSERT')) END;
  IF NOT FOUND THEN
    RAISE insufficient_privilege USING MESSAGE = format('permission denied for sequence %s', sequence);
  END IF;
  RETURN nextval(sequence);
END $$;
