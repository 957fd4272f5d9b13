# Cases that a sample must not miss. All of them run every time.
script: |
  CREATE TABLE range1 (k int, n int) \; INSERT INTO range1 VALUES (1, 1), (2, 2), (11, 1), (12, 2)
  <example>
home: CREATE TABLE home (k int, label text) \; INSERT INTO home VALUES (1, 'one'), (2, 'two')
example:
  using: |
    -- may be refused
    <home> \; CREATE FUNCTION label(x int) RETURNS text LANGUAGE sql AS 'SELECT label FROM home WHERE k = x'
    ALTER TABLE range1 ALTER n TYPE text USING label(n)
  hidden tables: |
    -- may be refused
    CREATE EXTENSION tablefunc
    CREATE FUNCTION f() RETURNS bigint LANGUAGE sql AS 'WITH range1 AS (UPDATE range1 SET n = 0 RETURNING k) SELECT count(*) FROM range1'
    CREATE FUNCTION inlined() RETURNS SETOF range1 STABLE LANGUAGE sql AS 'TABLE range1'
    CREATE FUNCTION opened(c refcursor) RETURNS refcursor LANGUAGE plpgsql AS $$ BEGIN OPEN c FOR EXECUTE 'TABLE range' || 1; RETURN c; END $$
    SELECT f()
    SELECT * FROM inlined()
    SELECT opened('c') \; FETCH ALL FROM c
    SELECT * FROM crosstab('SELECT k, 1, n FROM range1') c (k int, n int)
    SELECT query_to_xml('SELECT count(*) FROM range1', false, true, '')
    SELECT length(table_to_xml('range1', false, true, '')::text)
    CREATE TEMP VIEW v AS TABLE range1 \; TABLE v
  deferred trigger: |
    -- may be refused
    <home> \; CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN EXECUTE format('DELETE FROM %I', NEW.label); RETURN NULL; END $$
    CREATE CONSTRAINT TRIGGER a AFTER INSERT ON home INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION f()
    BEGIN \; INSERT INTO home VALUES (3, 'range1')
    COMMIT
  types: |
    CREATE TABLE range2 (k int, v interval day, r regclass, id serial)
    INSERT INTO range2 VALUES (1, '30', 'range2'), (11, '30', 'range1')
    SELECT * FROM range2 ORDER BY r
  set_limit: |
    CREATE EXTENSION pg_trgm
    SELECT k, show_limit() FROM range1
    SELECT set_limit(0.75)
    SELECT k, show_limit() FROM range1
  collation: |
    -- may be refused
    CREATE COLLATION blind (provider = icu, locale = 'und-u-ks-level2', deterministic = false) \; CREATE TABLE hash1 (k text)
    CREATE UNIQUE INDEX ON hash1 (k COLLATE blind)
    INSERT INTO hash1 VALUES ('ann'), ('Ann'), ('ANn'), ('ANN'), ('aNN') ON CONFLICT DO NOTHING
  scope: |
    CREATE VIEW w AS TABLE range1
    WITH range1 AS (SELECT 1) SELECT * FROM range1
    WITH RECURSIVE w AS (SELECT relname FROM pg_class WHERE relname = 'w') SELECT * FROM w
  sequence: |
    -- may be refused
    CREATE SEQUENCE s \; CREATE DOMAIN d AS int \; CREATE TABLE range2 (k int, n d) \; CREATE FUNCTION f(x int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN nextval('s') > 100; END $$
    SELECT setval('s', 100)
    ALTER TABLE range2 ADD m bool GENERATED ALWAYS AS (f(k)) STORED
    INSERT INTO range2 VALUES (1, 1), (11, 1) RETURNING *
    ALTER DOMAIN d ADD CHECK (f(VALUE))
    CREATE FUNCTION pg_temp.g() RETURNS int RETURN 1
  truncate trigger: |
    -- may be refused
    <home> \; CREATE TABLE plain () \; CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN ASSERT EXISTS (TABLE home); RETURN NULL; END'
    CREATE TRIGGER a AFTER TRUNCATE ON plain EXECUTE FUNCTION f() \; TRUNCATE plain
    CREATE TRIGGER a AFTER TRUNCATE ON range1 EXECUTE FUNCTION f() \; TRUNCATE range1
  write while parsing: |
    -- may be refused
    <home> \; CREATE FUNCTION f(x int) RETURNS bool LANGUAGE sql AS 'DELETE FROM home; SELECT true' \; CREATE DOMAIN d AS int CHECK (f(VALUE))
    SELECT k, '{1}'::d[] FROM range1
  setting without a call: |
    -- may be refused
    CREATE FUNCTION f(x int) RETURNS bool RETURN set_config('lock_timeout', '7min', false) > '' \; CREATE FUNCTION g(x int, y bool) RETURNS bool RETURN f(x)
    SELECT (n).f FROM range1
    <probe>
    CREATE DOMAIN d AS int CHECK (f(VALUE)) \; CREATE TYPE c AS (v d) \; CREATE TABLE range2 (k int, m c[])
    UPDATE range2 SET m = '{(1)}' WHERE k = 11
    <probe>
    CREATE OPERATOR = (LEFTARG = int, RIGHTARG = bool, FUNCTION = g)
    SELECT CASE n WHEN true THEN 1 END FROM range1
    <probe>
  setting with a computed name: |
    -- may be refused
    <home> \; CREATE FUNCTION f(x int) RETURNS bool RETURN set_config('lock' || '_timeout', '7min', false) > ''
    ALTER TABLE range1 ALTER n TYPE text USING f(n)
    <probe>
    CREATE TABLE ref (k int) \; INSERT INTO ref VALUES (1) \; ALTER TABLE ref ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY \; CREATE POLICY p ON ref USING (f(k))
    COPY ref TO STDOUT
    <probe>
    DROP TABLE IF EXISTS ref
    ALTER TABLE home ADD m bool DEFAULT f(1)
    <probe>
probe: |
  SELECT k, current_setting('lock_timeout') FROM range1
  RESET lock_timeout
