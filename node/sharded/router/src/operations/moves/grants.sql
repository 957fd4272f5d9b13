-- The statements that give a role the privileges that it lacks on the relations of one owner.
SELECT format('GRANT USAGE ON SCHEMA %s TO %I', relnamespace::regnamespace, role)
FROM relations JOIN arguments USING (owner) WHERE NOT has_schema_privilege(role, relnamespace, 'USAGE')
UNION SELECT format('GRANT %s ON %s TO %I', privilege, oid::regclass, role)
FROM relations JOIN arguments USING (owner), unnest(privileges) AS privilege
WHERE relkind = 'r' AND NOT has_table_privilege(role, oid, privilege)
