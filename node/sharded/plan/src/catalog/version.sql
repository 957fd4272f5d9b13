-- The version of a database's definitions, which routers compare with that of their plans. See `session/execute/request/attempt/`.
--
-- It is the body of a function, not a row of a table: PostgreSQL then shows it with the definitions themselves, whatever
-- snapshot a transaction has, and makes the plans that use it again when it changes.
DO $$ BEGIN
  IF pg_catalog.to_regproc('quartet.catalog_version') IS NULL THEN
    CREATE FUNCTION quartet.catalog_version() RETURNS bigint LANGUAGE sql IMMUTABLE
    SET search_path = pg_catalog, pg_temp AS 'SELECT 0';
  END IF;
END $$;

-- For a transaction that keeps its snapshot: an UPDATE would fail there if other DDL has committed since.
--
-- No DDL is checked with this `session_replication_role`. Changing it makes the connection discard all its plans.
CREATE OR REPLACE FUNCTION quartet.replace_catalog_version(body text) RETURNS void LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET session_replication_role = replica AS $$
BEGIN
  EXECUTE format('CREATE OR REPLACE FUNCTION quartet.catalog_version() RETURNS bigint LANGUAGE sql IMMUTABLE '
                 'SET search_path = pg_catalog, pg_temp AS %L', body);
END $$;

-- The last step of a transaction with DDL, on each shard in their order. Shard 0 chooses the version, and the others are
-- given it. The time keeps a version that a failover has lost from being used again.
--
-- The lock conflicts only with itself.
CREATE OR REPLACE FUNCTION quartet.renew_catalog(given bigint) RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lock_timeout = 0 AS $$
DECLARE
  now_us CONSTANT bigint := extract(epoch FROM clock_timestamp()) * 1000000;
  version bigint;
BEGIN
  PERFORM quartet.may_decide();
  -- Clients can call it too, and must not use up the numbers.
  IF given NOT BETWEEN 0 AND 2 * now_us THEN
    RAISE invalid_parameter_value USING MESSAGE = format('%s is not a version of the catalog', given);
  END IF;

  LOCK quartet.state IN SHARE UPDATE EXCLUSIVE MODE;
  version := coalesce(given, greatest(quartet.catalog_version() + 1, now_us));
  IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
    PERFORM quartet.replace_catalog_version('SELECT ' || version);
  ELSE
    -- It fires no event trigger, and PostgreSQL discards only the plans that use the function.
    UPDATE pg_proc SET prosrc = 'SELECT ' || version WHERE oid = to_regproc('quartet.catalog_version');
  END IF;
  RETURN version;
END $$;

-- Reports that a statement was planned for other definitions, with an error if it `stops`. It is declared immutable so that
-- the planner calls it: a prepared check runs no code until the version changes.
--
-- A primary is behind only until it has finished a commit, and has that transaction's tables locked until then.
CREATE OR REPLACE FUNCTION quartet.check_catalog(planned bigint, actual bigint, stops boolean) RETURNS boolean
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF actual <= planned THEN
    RETURN true;
  ELSIF stops THEN
    RAISE serialization_failure USING CONSTRAINT = 'quartet_catalog', DETAIL = actual,
      MESSAGE = 'the router must plan the statement again, because the schema has changed';
  END IF;
  -- No setting holds back INFO.
  RAISE INFO 'the schema has changed' USING CONSTRAINT = 'quartet_catalog', DETAIL = actual;
  RETURN false;
END $$;

