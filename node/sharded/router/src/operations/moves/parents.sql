-- The partitions and inheriting tables that no role could restore without the rights of a second owner, with what to do.
-- It continues a WITH that defines `roles`. Roles with the same `name` become one, and `was_superuser` loses those rights.
--
-- The child's owner attaches it. The parent's owner adds row triggers and checks that are NOT VALID, also to the child.
pairs AS (
    SELECT inhrelid::regclass AS child, inhparent::regclass AS parent, parents.oid::regrole AS parent_owner,
        NOT children.was_superuser AND pg_has_role(children.oid, parents.oid, 'USAGE') AS can_attach,
        NOT parents.was_superuser AND pg_has_role(parents.oid, children.oid, 'USAGE') AS can_alter
    FROM pg_inherits JOIN pg_class AS lower ON lower.oid = inhrelid JOIN pg_class AS upper ON upper.oid = inhparent
    JOIN roles AS children ON children.oid = lower.relowner JOIN roles AS parents ON parents.oid = upper.relowner
    WHERE lower.relkind IN ('r', 'p', 'f') AND lower.relpersistence <> 't' AND children.name <> parents.name
)
SELECT format('Table %1$s has another owner than its parent %2$s. Run ALTER TABLE %1$s OWNER TO %3$s.', child, parent, parent_owner)
FROM pairs WHERE NOT can_attach OR NOT can_alter AND (
    EXISTS (SELECT FROM pg_trigger JOIN pg_partitioned_table ON partrelid = tgrelid
        WHERE tgrelid = parent AND tgtype & 1 = 1 AND (tgconstraint = 0 OR NOT tgisinternal))
    OR EXISTS (SELECT FROM pg_constraint WHERE conrelid = parent AND contype = 'c' AND NOT convalidated AND NOT connoinherit))
