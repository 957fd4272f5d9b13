-- Makes sure that the name in `quartet.relation` means a table of a superuser until the transaction ends. The owner of its schema
-- could otherwise put a table with their own code in its place.
DO $$
DECLARE
  path text := current_setting('quartet.relation');
BEGIN
  EXECUTE format('LOCK ONLY %s IN ACCESS SHARE MODE', path);
  -- No other lock keeps a schema from being renamed.
  PERFORM FROM pg_namespace WHERE nspname !~ '^pg_' FOR SHARE;

  PERFORM FROM pg_class JOIN pg_roles ON pg_roles.oid = relowner JOIN pg_locks ON relation = pg_class.oid
    WHERE pg_class.oid = path::regclass AND rolsuper AND pid = pg_backend_pid();
  IF NOT FOUND THEN
    RAISE object_in_use USING MESSAGE = format('table %s was replaced', path);
  END IF;
END $$
