# More clients than the pool has places. `#` is the number of a client, and its tenant.
#
# A client keeps its tenant: PostgreSQL may put the value of an IMMUTABLE function into a plan at any time.
sample: 1
script: |
  CREATE TABLE range1 (k int, n int) \; CREATE TABLE range2 (LIKE range1) \; CREATE TABLE ref (LIKE range1) \; CREATE TABLE plain (LIKE range1)
  INSERT INTO range1 <rows> \; INSERT INTO range2 <rows> \; INSERT INTO ref <rows> \; INSERT INTO plain <rows>
  CREATE FUNCTION tenant() RETURNS int IMMUTABLE LANGUAGE <language>
  CREATE FUNCTION own() RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT k FROM ref WHERE k = tenant()); END'
  CREATE FUNCTION noon() RETURNS timestamptz LANGUAGE plpgsql AS $$ BEGIN RETURN timestamptz '2020-01-02 12:00'; END $$
  CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.n := tenant(); RETURN NEW; END'
  CREATE TRIGGER stamp BEFORE UPDATE ON range2 FOR EACH ROW EXECUTE FUNCTION stamp()
  CREATE POLICY own ON range1 USING (k = tenant()) \; ALTER TABLE range1 <secure>
  CREATE POLICY own ON plain USING (k = tenant()) \; ALTER TABLE plain <secure>
rows: SELECT generate_series(0, 39), 0
secure: ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY
setting: nullif(current_setting('app.tenant', true), '')::int
language:
  sql: sql AS $$ SELECT <setting> $$
  plpgsql: plpgsql AS $$ BEGIN RETURN <setting>; END $$

login: |
  <tenant>
  <first>
  <probe>
  SELECT * FROM range1 \parse s1
  SELECT * FROM plain \parse s2
  SELECT tenant(), timestamptz '2020-01-02 12:00' FROM range2 WHERE k = 11 \parse s3
  PREPARE p AS UPDATE range1 SET n = n + 1 RETURNING *
  SELECT \run s1
tenant: ["SET app.tenant = '#'", "SELECT set_config('app.tenant', '#', false)"]
first:
  nothing: ''
  read: SELECT own()
  zone: SET TimeZone = 'Asia/Tokyo'
  role: ALTER ROLE app <default>
probe: SELECT k, own(), noon(), current_setting('TimeZone'), current_setting('lock_timeout') FROM range2 WHERE k IN (1, 11)
step:
  alone: <work>
  twice: "<work>\n<work>"
  transaction: "BEGIN\n<work>\n<finish>"
finish: [COMMIT, ROLLBACK]
work:
  - SELECT \run s1
  - SELECT \run s2
  - SELECT \run s3
  - EXECUTE p
  - SELECT * FROM range1 WHERE k >= $1 \bind SELECT 0
  - SELECT own(), noon()
  - UPDATE range2 SET n = 0 WHERE k IN (1, 11) RETURNING *
  - <probe>
  - ALTER ROLE app <default>
default: ["SET TimeZone = 'America/Lima'", "SET TimeZone = 'Europe/Oslo'", "SET lock_timeout = '1#min'", RESET ALL]
end: ALTER ROLE app RESET ALL
