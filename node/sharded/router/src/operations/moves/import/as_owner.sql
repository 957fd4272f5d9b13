-- Runs a query on the source as the owner of the table that it reads, whose code the planner may call.
--
-- The view reads with the privileges of the import's user, and keeps the relations that the names had. The function
-- changes the user, and its code cannot undo that. The rollback removes whatever the code has left in the session.
--
-- The query would see what an event trigger writes for this DDL. For a user who cannot turn them off, see `event_triggers.rs`.
BEGIN;
DO $$ BEGIN SET LOCAL session_replication_role = replica; EXCEPTION WHEN insufficient_privilege THEN NULL; END $$;
CREATE TEMP VIEW quartet_query AS {QUERY};
CREATE FUNCTION pg_temp.quartet_query() RETURNS SETOF pg_temp.quartet_query LANGUAGE sql SECURITY DEFINER AS 'TABLE pg_temp.quartet_query';
DO $$
DECLARE
    -- Sequences have no code.
    owner regrole := (SELECT DISTINCT relowner FROM pg_rewrite
        JOIN pg_depend ON (classid, objid, refclassid) = ('pg_rewrite'::regclass, pg_rewrite.oid, 'pg_class'::regclass)
        JOIN pg_class ON pg_class.oid = refobjid
        WHERE ev_class = 'pg_temp.quartet_query'::regclass AND refobjid <> ev_class AND relkind <> 'S');
BEGIN
    IF owner IS NOT NULL THEN
        EXECUTE format('GRANT SELECT ON pg_temp.quartet_query TO %1$s; ALTER FUNCTION pg_temp.quartet_query() OWNER TO %1$s', owner);
    END IF;
END $$;
DO $$ BEGIN SET LOCAL session_replication_role = origin; EXCEPTION WHEN insufficient_privilege THEN NULL; END $$;
{STATEMENT};
ROLLBACK
