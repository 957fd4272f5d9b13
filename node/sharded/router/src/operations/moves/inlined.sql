-- PostgreSQL inlines SQL functions whenever it plans a query of their table. Logical replication and restores do that
-- without a search path, on both sides. This tries it, and returns an obstacle for each table of one owner that fails.
DO $$
DECLARE
    item record;
    context text;
    obstacles text[] := '{}';
BEGIN
    FOR item IN SELECT oid::regclass AS name, (SELECT string_agg(pg_get_expr(adbin, adrelid), ', ') FROM pg_attrdef
            JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) WHERE adrelid = t.oid AND attgenerated <> '') AS computed
        FROM pg_class AS t WHERE oid >= 16384 AND relkind IN ('r', 'p', 'm') AND relpersistence <> 't'
        AND pg_get_userbyid(relowner) = {OWNER} AND has_schema_privilege(relnamespace, 'USAGE')
    LOOP
        BEGIN
            EXECUTE format('EXPLAIN SELECT %s FROM ONLY %s', item.computed, item.name);
            RAISE 'releases the lock';
        EXCEPTION WHEN raise_exception OR insufficient_privilege THEN NULL;
        WHEN syntax_error_or_access_rule_violation THEN
            GET STACKED DIAGNOSTICS context = PG_EXCEPTION_CONTEXT;
            obstacles := obstacles || format('A function of %s needs a search path, which logical replication lacks: %s (%s). '
                'Name the schemas in its body, or run ALTER FUNCTION with SET search_path.', item.name, SQLERRM, split_part(context, E'\n', 1));
        END;
    END LOOP;
    PERFORM set_config('quartet.obstacles', obstacles::text, false);
END $$;
-- In a function, this is planned before the block has run. The planner does not evaluate a subquery.
SELECT unnest((SELECT current_setting('quartet.obstacles'))::text[])
