-- The owners whose rows are copied with BYPASSRLS, and whose code could use that on a table of another owner.
WITH relations AS ({RELATIONS})
SELECT DISTINCT pg_get_userbyid(own.relowner), other.name FROM relations AS own, relations AS other
WHERE own.relowner IN (SELECT relowner FROM relations WHERE relrowsecurity AND relforcerowsecurity) AND own.relkind IN ('r', 'p')
AND (own.relchecks > 0 OR EXISTS (SELECT FROM pg_index WHERE indrelid = own.oid AND num_nonnulls(indexprs, indpred) > 0)
    OR EXISTS (SELECT FROM pg_attribute WHERE attrelid = own.oid AND (attgenerated <> '' OR atttypid >= 16384))
    OR EXISTS (SELECT FROM pg_partitioned_table WHERE partrelid = own.oid AND partexprs IS NOT NULL)
    OR EXISTS (SELECT FROM pg_statistic_ext WHERE stxrelid = own.oid))
AND other.relrowsecurity AND NOT pg_has_role(own.relowner, other.relowner, 'USAGE')
AND (has_any_column_privilege(own.relowner, other.oid, 'SELECT, INSERT, UPDATE') OR has_table_privilege(own.relowner, other.oid, 'DELETE'))
