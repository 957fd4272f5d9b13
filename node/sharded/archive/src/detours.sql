-- The relations through which a user would reach rows without the row security that protects them.
--
-- PostgreSQL applies only the policies of the table that a statement names, and those for the owner if a view names it.
WITH RECURSIVE secured AS (
    -- With this policy, the row security is a guard of the routers.
    SELECT oid, relforcerowsecurity AS is_forced FROM pg_class WHERE relrowsecurity AND relpersistence <> 't'
        AND NOT EXISTS (SELECT FROM pg_policy WHERE polrelid = pg_class.oid AND polname = 'quartet_open')
), storing (oid) AS (
    SELECT oid FROM secured UNION SELECT inhrelid FROM pg_inherits JOIN storing ON inhparent = storing.oid
), holding (oid) AS (
    TABLE storing UNION SELECT inhparent FROM pg_inherits JOIN holding ON inhrelid = holding.oid
), uses AS (
    -- What views and materialized views refer to. `is_definer`: with the rights of their owner.
    SELECT DISTINCT ev_class AS reader, relkind, relowner, refclassid, refobjid AS source, NOT EXISTS (
        SELECT FROM pg_options_to_table(reloptions)
        WHERE CASE option_name WHEN 'security_invoker' THEN option_value::boolean END) AS is_definer
    FROM pg_rewrite JOIN pg_class ON pg_class.oid = ev_class
        JOIN pg_depend ON classid = 'pg_rewrite'::regclass AND objid = pg_rewrite.oid
    WHERE ev_type = '1' AND ev_class >= 16384 AND relpersistence <> 't' AND refobjid <> ev_class
), reads AS (
    SELECT * FROM uses WHERE refclassid = 'pg_class'::regclass
), showing (oid) AS (
    TABLE holding
    -- A user's function may read any table.
    UNION SELECT reader FROM uses JOIN pg_proc ON refclassid = 'pg_proc'::regclass AND pg_proc.oid = source
    WHERE provolatile <> 'i' AND EXISTS (TABLE secured)
        AND NOT EXISTS (SELECT FROM pg_roles WHERE pg_roles.oid = proowner AND rolsuper)
    UNION SELECT reader FROM reads JOIN showing ON source = showing.oid
), equal_for_all AS (
    -- Their policies give the same rows through a view, unless its owner is above row security.
    SELECT oid FROM secured WHERE is_forced AND NOT EXISTS (
        SELECT FROM pg_policy WHERE polrelid = secured.oid AND (polroles <> '{0}' OR EXISTS (
            SELECT FROM pg_depend WHERE classid = 'pg_policy'::regclass AND objid = pg_policy.oid
                AND refclassid = 'pg_class'::regclass AND refobjid <> polrelid)))
), detours (oid) AS (
    SELECT oid FROM holding WHERE oid NOT IN (SELECT oid FROM secured)
    UNION SELECT oid FROM showing JOIN pg_class USING (oid) WHERE relkind = 'm'
    UNION SELECT reader FROM reads JOIN pg_roles ON pg_roles.oid = relowner
    WHERE is_definer AND source IN (SELECT oid FROM secured)
        AND (rolsuper OR rolbypassrls OR source NOT IN (TABLE equal_for_all))
    UNION SELECT reader FROM reads JOIN detours ON source = detours.oid WHERE is_definer
)
SELECT oid FROM detours
