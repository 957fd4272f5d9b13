-- Keeps batches of rows from other shards until a statement reads them. After a change, increase the router's `VERSION`.
--
-- A batch is an array, and the only row of a cursor on `quartet.keep`. PostgreSQL writes it to a temporary file. Unlike a
-- temporary table, that works on replicas and in transactions that are read-only or commit in two phases.

-- The array comes from another portal, because a cursor keeps its own parameters in memory.
CREATE OR REPLACE FUNCTION quartet.keep(batch anyarray, source refcursor) RETURNS SETOF anyarray
LANGUAGE plpgsql STABLE SET work_mem = '64kB' AS $$
BEGIN
  FETCH source INTO batch;
  RETURN NEXT batch;
END $$;

CREATE OR REPLACE FUNCTION quartet.batch(batch anyarray, prefix text, number int) RETURNS anyarray
LANGUAGE plpgsql STABLE COST 1 AS $$
DECLARE
  kept pg_catalog.refcursor := pg_catalog.concat(prefix, number);
BEGIN
  FETCH FIRST FROM kept INTO batch;
  -- Frees the cursor's copy.
  MOVE kept;
  RETURN batch;
END $$;

-- PostgreSQL inlines it.
CREATE OR REPLACE FUNCTION quartet.moved(batch anyarray, prefix text, batches int, steps int) RETURNS SETOF anyelement
LANGUAGE sql STABLE AS $$
  SELECT (moved).* FROM (
    SELECT pg_catalog.unnest(CASE WHEN step <= batches THEN quartet.batch(batch, prefix, step) END)
    FROM pg_catalog.generate_series(1, steps) AS step) AS every_batch (moved)
$$;

-- Rows as a text that gives the same values whatever the session has set.
CREATE OR REPLACE FUNCTION quartet.packed(batch anyarray) RETURNS text LANGUAGE sql STABLE
SET DateStyle = ISO SET IntervalStyle = iso_8601 SET extra_float_digits = 3 AS 'SELECT batch::pg_catalog.text';

-- Tells the router that a statement has its snapshot. No setting holds back INFO.
CREATE OR REPLACE FUNCTION quartet.started() RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
  RAISE INFO 'started' USING CONSTRAINT = 'quartet_started';
  RETURN true;
END $$;
