-- Gives an unprivileged role the privileges that its owner has revoked from themselves: on their schemas, and on the table
-- `quartet.relation` if there is one. They must not outlast the transaction.
DO $$
DECLARE
  path text := nullif(current_setting('quartet.relation'), '');
  object text;
BEGIN
  FOR object IN SELECT oid::regnamespace FROM pg_namespace
    WHERE pg_has_role(nspowner, 'USAGE') AND NOT (has_schema_privilege(oid, 'CREATE') AND has_schema_privilege(oid, 'USAGE'))
  LOOP
    EXECUTE format('GRANT ALL ON SCHEMA %s TO SESSION_USER', object);
  END LOOP;

  FOR object IN SELECT oid::regclass FROM pg_class
    WHERE oid = ANY (path::regclass || ARRAY(SELECT relid FROM pg_partition_tree(path::regclass))) AND pg_has_role(relowner, 'USAGE')
      AND NOT (has_table_privilege(oid, 'SELECT') AND has_table_privilege(oid, 'UPDATE') AND has_table_privilege(oid, 'TRIGGER'))
  LOOP
    EXECUTE format('GRANT SELECT, UPDATE, TRIGGER ON %s TO SESSION_USER', object);
  END LOOP;
END $$
