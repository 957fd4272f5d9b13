-- This shard's rows of `quartet.activity` and `quartet.tables`. After a change, increase `VERSION`.
--
-- The functions run with the client's privileges. With an array, they return the rows that the router has fetched.
DO $$ BEGIN
  IF pg_catalog.to_regtype('quartet.activity_row') IS NULL THEN
    CREATE TYPE quartet.activity_row AS (
      shard int, pid int, datname name, usename name, application_name text, state text, wait_event_type text, wait_event text,
      blocked_by int[], backend_start timestamptz, xact_start timestamptz, query_start timestamptz, state_change timestamptz,
      xid_age int, xmin_age int, leader_pid int, backend_type text, query_id int8, query text, own_pid int);
    CREATE TYPE quartet.tables_row AS (
      shard int, schemaname name, relname name, distribution text, estimated_rows int8, table_bytes int8, index_bytes int8,
      total_bytes int8, seq_scan int8, idx_scan int8, n_tup_ins int8, n_tup_upd int8, n_tup_del int8, n_live_tup int8, n_dead_tup int8,
      last_vacuum timestamptz, last_autovacuum timestamptz, last_analyze timestamptz, last_autoanalyze timestamptz);
  END IF;
END $$;

-- The router sets `quartet.reporting` while it reads these rows from all shards. NULL through the Service of one shard.
CREATE OR REPLACE FUNCTION quartet.reporting_shard() RETURNS int LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  shard int := nullif(current_setting('quartet.reporting', true), '');
BEGIN
  IF shard IS NULL AND current_setting('quartet.session', true) = 'routed' THEN
    RAISE assert_failure USING SCHEMA = 'quartet',
      MESSAGE = 'quartet.activity and quartet.tables would show only one shard here',
      HINT = 'Send the query to the router as a statement of its own, not from a view or function.';
  END IF;
  RETURN CASE current_setting('quartet.session', true) WHEN 'whole' THEN 0 ELSE shard END;
END $$;

CREATE OR REPLACE FUNCTION quartet.activity() RETURNS SETOF quartet.activity_row LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  shard int := quartet.reporting_shard();
BEGIN RETURN QUERY
  SELECT shard, pid, datname, usename, application_name, state, wait_event_type, wait_event,
    CASE WHEN wait_event_type = 'Lock' THEN pg_blocking_pids(pid) WHEN state IS NOT NULL THEN '{}' END,
    backend_start, xact_start, query_start, state_change, age(backend_xid), age(backend_xmin), leader_pid, backend_type, query_id, query,
    pg_backend_pid()
  FROM pg_stat_activity;
END $$;

-- The estimate is that of PostgreSQL's planner. The size of a table that is locked is NULL, because reading it would wait.
CREATE OR REPLACE FUNCTION quartet.tables() RETURNS SETOF quartet.tables_row LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  shard int := quartet.reporting_shard();
  locked oid[] := ARRAY(SELECT coalesce(indrelid, relation) FROM pg_locks LEFT JOIN pg_index ON indexrelid = relation
    WHERE locktype = 'relation' AND mode = 'AccessExclusiveLock' AND pid IS DISTINCT FROM pg_backend_pid()
      AND database = (SELECT oid FROM pg_database WHERE datname = current_database()));
BEGIN RETURN QUERY
  SELECT shard, schemaname, s.relname,
    CASE WHEN guard.oid IS NULL THEN 'unsharded' WHEN conkey IS NULL THEN 'reference' ELSE 'sharded' END,
    CASE WHEN relkind = 'p' THEN 0 WHEN reltuples > 0 AND relpages > 0
      THEN (reltuples::float8 / relpages * coalesce(pages, relpages))::int8 ELSE n_live_tup END,
    own, indexes, own + indexes, seq_scan, idx_scan, n_tup_ins, n_tup_upd, n_tup_del, n_live_tup, n_dead_tup,
    last_vacuum, last_autovacuum, last_analyze, last_autoanalyze
  FROM pg_stat_user_tables AS s JOIN pg_class ON pg_class.oid = relid
  LEFT JOIN pg_constraint AS guard ON conrelid = relid AND conname = 'quartet_shard'
  LEFT JOIN LATERAL (SELECT pg_table_size(relid), pg_indexes_size(relid), pg_relation_size(relid) / current_setting('block_size')::int
    WHERE relid <> ALL (locked)) AS sizes (own, indexes, pages) ON true
  WHERE schemaname <> 'quartet' AND (guard.oid IS NOT NULL OR coalesce(shard, 0) = 0);
END $$;

CREATE OR REPLACE FUNCTION quartet.activity(quartet.activity_row[]) RETURNS SETOF quartet.activity_row
LANGUAGE sql STABLE AS 'SELECT * FROM pg_catalog.unnest($1)';
CREATE OR REPLACE FUNCTION quartet.tables(quartet.tables_row[]) RETURNS SETOF quartet.tables_row
LANGUAGE sql STABLE AS 'SELECT * FROM pg_catalog.unnest($1)';
