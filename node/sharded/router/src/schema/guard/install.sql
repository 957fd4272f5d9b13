-- The tables that routers need in every database of every shard. A superuser creates them once. `rights.sql` has
-- the other rights of users.

CREATE SCHEMA quartet;

-- One row, read on shard 0. `guarded`: every distributed table has its constraint.
CREATE TABLE quartet.state (hash text, guarded boolean NOT NULL);
ALTER TABLE quartet.state REPLICA IDENTITY FULL;
INSERT INTO quartet.state VALUES (NULL, false);

-- These two are only locked.
CREATE TABLE quartet.gate ();
CREATE TABLE quartet.definitions ();

CREATE TABLE quartet.decisions (
  id uuid PRIMARY KEY,
  committed boolean NOT NULL DEFAULT true,
  made timestamptz NOT NULL DEFAULT clock_timestamp()
);

-- Every serializable transaction that writes and uses several shards updates the one row.
CREATE TABLE quartet.serializable (commits bigint NOT NULL);
ALTER TABLE quartet.serializable REPLICA IDENTITY FULL;
INSERT INTO quartet.serializable VALUES (0);

GRANT USAGE ON SCHEMA quartet TO PUBLIC;
GRANT SELECT ON ALL TABLES IN SCHEMA quartet TO PUBLIC;
GRANT INSERT (id) ON quartet.decisions TO PUBLIC;
