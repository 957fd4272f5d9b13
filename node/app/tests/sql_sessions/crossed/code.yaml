# The ways in which PostgreSQL runs users' code × what the code does × how it is written × the kinds of table.
#
# SQL seldom defines the number of calls. So a second call changes nothing, and f(x) is x if it sees the right data.
# Keys below 10 are on shard 0, those from 10 on shard 1.
sample: 6
script: |
  CREATE TABLE <t> (k int PRIMARY KEY, n int) \; INSERT INTO <t> VALUES (1, 11), (2, 2), (11, 1), (12, 12)
  <action.before>
  <form.limit>
  <form.define>
  <way>
  <action.after>

# Documented refusals that do not depend on what the code does.
limits: [in this change, in the condition of COPY]

t:
  range1: {other: range3}
  hash1: {other: hash3}
  ref: {other: plain3}
  plain: {other: plain3, limit: ''}
# For what is documented to work only with unsharded tables.
t.limit: -- may be refused

# `sql` is a query for the value of f, or a write. After a write, `result` and `reset` give that value.
action:
  nothing: {before: '', sql: SELECT <form.x>}
  reads a reference table: {before: <create>, table: ref2, sql: <read>}
  reads a sharded table: {table: range2, sql: <read>}
  reads an unsharded table: {table: home, sql: <read>}
  writes: {table: <target>, sql: <write> RETURNING <form.x>, static: <write>, result: '; SELECT x', reset: 'r := x;'}
  uses a sequence:
    before: |
      -- may be refused
      CREATE SEQUENCE s
      SELECT setval('s', 1000000)
    sql: SELECT (<form.x> * (nextval('s') / 1000000))::int
  changes a setting:
    before: |
      -- may be refused
      <create>
      <setting.before>
    sql: SELECT <form.x> + 0 * length(<setting.change>::text)
    after: SELECT k, <setting.show> FROM range2
action.before: |
  -- may be refused
  <create>
action.table: range2
action.static: <action.sql> INTO r
action.result: ''
action.reset: ''
action.after: ''
create: >-
  CREATE TABLE <action.table> (k int PRIMARY KEY, n int) \;
  INSERT INTO <action.table> VALUES (1, 1), (2, 2), (11, 11), (12, 12)
target: [range2, ref2, home]
read:
  all: SELECT <form.x> + sum(n)::int - 26 FROM <form.table>
  by key: SELECT n FROM <form.table> WHERE k = <form.x>
write:
  update: UPDATE <form.table> SET n = 7
  delete: DELETE FROM <form.table> WHERE k = <form.x>
  insert: INSERT INTO <form.table> VALUES (<form.x> + 4, 0) ON CONFLICT DO NOTHING
setting:
  custom: {before: "SET app.mode = 'old'", change: "set_config('app.mode', 'new', false)", show: current_setting('app.mode')}
  computed: {before: '', change: "set_config('work' || '_mem', '7MB', false)", show: current_setting('work_mem') = '7MB'}
  pg_trgm: {before: CREATE EXTENSION pg_trgm, change: set_limit(0.75), show: show_limit()}

# `code` is PL/pgSQL that reads x and may set r.
form:
  static: {code: <action.static>;}
  dynamic:
    code: EXECUTE <text> INTO r; <action.reset>
    x: '%2$s'
    table: '%1$I'
    limit: <t.limit>
    temporary: -- may be refused
  with: {code: WITH <action.table> (v) AS (<action.sql>) SELECT max(v) FROM <action.table> INTO r; <action.reset>}
  handler: {code: 'BEGIN <action.static>; EXCEPTION WHEN OTHERS THEN r := -1; END;'}
  sql: {define: CREATE FUNCTION f(x int) RETURNS int LANGUAGE sql AS $$ <query> $$}
  atomic: {define: CREATE FUNCTION f(x int) RETURNS int BEGIN ATOMIC <query>; END}
form.limit: ''
form.temporary: ''
form.x: x
form.table: <action.table>
form.code: 'r := f(x);'
form.define: CREATE FUNCTION f(x int) RETURNS int LANGUAGE plpgsql AS $$ DECLARE r int := x; BEGIN <form.code> RETURN r; END $$
text: format($q$<action.sql>$q$, translate('_<action.table>_', '_', ''), x)
query: <action.sql><action.result>

# Parts of the ways.
immutable: CREATE FUNCTION i(x int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN f(x); END'
domain: CREATE DOMAIN d AS int CHECK (VALUE IS NULL OR f(VALUE) IS NOT DISTINCT FROM VALUE)
block: DECLARE x int := 11; r int := x; BEGIN <form.code> RAISE NOTICE 'got %', r; END
trigger: >-
  CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE x int := coalesce(NEW.n, OLD.n, 11); r int := x;
  BEGIN <form.code> ASSERT r = x; RETURN coalesce(NEW, OLD); END $$
events: INSERT OR UPDATE OR DELETE
fire: EXECUTE FUNCTION fire()
policy: ALTER TABLE <t> ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY \; CREATE POLICY p ON <t>
no_policy: DROP POLICY IF EXISTS p ON <t> \; ALTER TABLE <t> DISABLE ROW LEVEL SECURITY
rows:
  all: 'true'
  one: k = 11
add:
  values: INSERT INTO <t> (k, n) VALUES (3, 11), (13, 1)
  one: INSERT INTO <t> (k, n) VALUES ($1, $2) \bind SELECT 13, 1
  query: INSERT INTO <t> (k, n) SELECT k + 2, n FROM <t>
  copy: COPY <t> (k, n) FROM STDIN \data COPY (VALUES (3, 11), (13, 1)) TO STDOUT
change:
  add: <add>
  update: UPDATE <t> SET n = 13 - n WHERE <rows>
  delete: DELETE FROM <t> WHERE <rows>
cursor: [CURSOR, SCROLL CURSOR, CURSOR WITH HOLD]
# The code does not run for the first row of a shard, and all rows look the same.
late: SELECT CASE WHEN k IN (2, 12) THEN f(n) - n ELSE 0 END FROM <t>

way:
  call: SELECT f(11)
  column: SELECT k, f(n) FROM <t> WHERE <rows>
  condition: SELECT k FROM <t> WHERE f(n) = n
  sort: SELECT k FROM <t> ORDER BY f(n)
  group: SELECT f(n), sum(f(k)) FROM <t> GROUP BY 1
  limit: SELECT k FROM <t> ORDER BY k LIMIT f(2)
  from: SELECT k, v FROM <t>, f(n) v
  fetched rows: SELECT a.k, f(b.n) FROM <t> a JOIN <t> b ON a.n = b.k
  insert: INSERT INTO <t> VALUES (3, f(11)), (13, f(1))
  key: INSERT INTO <t> VALUES (f(11) + 2, 1)
  conflict: INSERT INTO <t> VALUES (1, 12), (11, 2) ON CONFLICT (k) DO UPDATE SET n = f(excluded.n)
  update: UPDATE <t> SET n = f(n) + 1 WHERE <rows>
  returning: DELETE FROM <t> WHERE <rows> RETURNING f(n)
  merge: MERGE INTO <t> USING (VALUES (1), (11)) s (v) ON k = v WHEN MATCHED THEN UPDATE SET n = f(n) + 1
  execute: |
    PREPARE p (int) AS SELECT k, $1 FROM <t> WHERE <rows>
    EXECUTE p (f(11))
  replaced function: |
    CREATE FUNCTION g(x int) RETURNS int LANGUAGE sql AS 'SELECT x'
    SELECT k, g(n) FROM <t> WHERE <rows> \parse s1
    SELECT \run s1
    CREATE OR REPLACE FUNCTION g(x int) RETURNS int LANGUAGE sql AS 'SELECT f(x)'
    SELECT \run s1
  row.function: |
    CREATE FUNCTION g(r <t>) RETURNS int LANGUAGE sql AS 'SELECT f(r.n)'
    SELECT a.k, a.g FROM <t> a WHERE <rows>
  value.function: SELECT k, (n).f FROM <t>
  name of a built-in: |
    CREATE FUNCTION lower(x int) RETURNS int LANGUAGE sql AS 'SELECT f(x)'
    SELECT k, lower(n) FROM <t> WHERE <rows>
  default argument: |
    CREATE FUNCTION g(x int DEFAULT f(11)) RETURNS int LANGUAGE sql AS 'SELECT x'
    SELECT k, g() FROM <t>
  inlined set: |
    CREATE FUNCTION g(x int) RETURNS SETOF int STABLE LANGUAGE sql AS 'SELECT f(x)'
    SELECT k, v FROM <t>, g(n) v
  security definer: |
    ALTER FUNCTION f SECURITY DEFINER SET search_path = public
    SELECT k, f(n) FROM <t>
  folded constant: |
    <immutable>
    SELECT k, i(11) FROM <t> WHERE k > $1 AND <rows> \bind SELECT 0
  procedure: |
    CREATE PROCEDURE p() LANGUAGE plpgsql AS $$ <block> $$
    CALL p()
  do: DO $$ <block> $$
  operator: |
    CREATE OPERATOR @@@ (RIGHTARG = int, FUNCTION = f)
    SELECT k, @@@ n FROM <t> WHERE <rows>
  implied operator: |
    CREATE FUNCTION g(x int, y bool) RETURNS bool LANGUAGE sql AS 'SELECT f(x) = x'
    CREATE OPERATOR = (LEFTARG = int, RIGHTARG = bool, FUNCTION = g)
    SELECT k, CASE n WHEN true THEN 1 END FROM <t>
  cast: |
    CREATE TYPE c AS (v int) \; CREATE FUNCTION g(x int) RETURNS c LANGUAGE sql AS 'SELECT f(x)'
    CREATE CAST (int AS c) WITH FUNCTION g
    SELECT k, n::c FROM <t> WHERE <rows>
  implicit cast: |
    CREATE FUNCTION g(r <t>) RETURNS int LANGUAGE sql AS 'SELECT f(r.n)'
    CREATE CAST (<t> AS int) WITH FUNCTION g AS IMPLICIT
    SELECT k, int4abs(a) FROM <t> a
    UPDATE <t> a SET n = a
  aggregate: |
    CREATE FUNCTION g(s int, x int) RETURNS int LANGUAGE sql AS 'SELECT s + f(x)'
    CREATE AGGREGATE total(int) (SFUNC = g, STYPE = int, INITCOND = 0)
    SELECT total(n) FROM <t> WHERE <rows>
    SELECT k, total(n) OVER (order by k) FROM <t>
  domain cast: |
    <domain>
    SELECT k, n::d FROM <t> WHERE <rows>
  domain input: |
    <domain>
    SELECT k, '{11}'::d[] FROM <t> WHERE <rows>
    SELECT k, $1::d FROM <t> WHERE <rows> \bind SELECT 1
  domain column: |
    <domain>
    TRUNCATE <t> \; ALTER TABLE <t> ALTER n TYPE d
    <add>
  domain in a row: |
    <domain> \; CREATE TYPE c AS (v d) \; ALTER TABLE <t> ADD m c[]
    UPDATE <t> SET m = '{(11)}' WHERE <rows>
  domain default: |
    CREATE DOMAIN d AS int \; ALTER TABLE <t> ADD m d
    ALTER DOMAIN d SET DEFAULT f(11)
    <add>
  domain validation: |
    CREATE DOMAIN d AS int \; ALTER TABLE <t> ALTER n TYPE d
    ALTER DOMAIN d ADD CHECK (f(VALUE) IS NOT DISTINCT FROM VALUE)
  default: |
    ALTER TABLE <t> ADD m int, ALTER m SET DEFAULT f(11)
    <add>
    UPDATE <t> SET m = DEFAULT WHERE k = 11
  new column: ALTER TABLE <t> ADD m int DEFAULT f(11)
  new constant column: |
    <immutable>
    ALTER TABLE <t> ADD m int DEFAULT i(11)
  using: ALTER TABLE <t> ALTER n TYPE text USING f(n)
  generated: |
    <immutable>
    <emptied>
    ALTER TABLE <t> ADD m int GENERATED ALWAYS AS (i(n)) STORED
    <add>
  check: |
    ALTER TABLE <t> ADD CONSTRAINT c CHECK (f(n) IS NOT DISTINCT FROM n) NOT VALID
    <add>
    ALTER TABLE <t> VALIDATE CONSTRAINT c
  index: |
    CREATE FUNCTION i(x int) RETURNS int IMMUTABLE SET search_path = public LANGUAGE plpgsql AS 'BEGIN ASSERT f(x) = x; RETURN x; END'
    <emptied>
    CREATE INDEX <index>
    <add>
  maintenance: |
    CREATE FUNCTION i(x int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN x; END' \; CREATE INDEX ON <t> (i(n))
    CREATE OR REPLACE FUNCTION i(x int) RETURNS int IMMUTABLE SET search_path = public LANGUAGE plpgsql AS 'BEGIN ASSERT f(x) = x; RETURN x; END'
    <maintain> <t>
  policy: |
    <policy> USING (f(n) = n)
    SELECT * FROM <t>
    COPY <t> TO STDOUT
    <no_policy>
  policy check: |
    <policy> USING (true) WITH CHECK (f(n) = n)
    UPDATE <t> SET n = 13 - n WHERE <rows>
    <no_policy>
  view: |
    CREATE VIEW v AS SELECT k, f(n) FROM <t>
    SELECT * FROM v WHERE <rows>
  joined view: |
    CREATE VIEW v AS SELECT f(11)
    SELECT * FROM v, <t> WHERE <rows>
  temporary view: |
    CREATE TEMP VIEW v AS SELECT f(11)
    SELECT * FROM v
    SELECT * FROM v, <t>
  temporary function: |
    CREATE FUNCTION pg_temp.g(x int) RETURNS int LANGUAGE plpgsql AS $$ DECLARE r int := x; BEGIN <form.code> RETURN r; END $$
    SELECT pg_temp.g(11)
    SELECT k, pg_temp.g(n) FROM <t>
  temporary table: |
    <form.temporary>
    <trigger> \; CREATE TEMP TABLE work (n int, m int DEFAULT f(1))
    CREATE TRIGGER a BEFORE INSERT ON work FOR EACH ROW <fire>
    INSERT INTO work VALUES (11) RETURNING *
  table as: CREATE TABLE <t.other> AS SELECT k, f(n) FROM <t>
  row trigger: |
    <trigger> \; CREATE TRIGGER a <time> <events> ON <t> FOR EACH ROW <fire>
    <change>
  statement trigger: |
    <trigger> \; CREATE TRIGGER a <time> <events> ON <t> <fire>
    <change>
  truncate trigger: |
    <trigger> \; CREATE TRIGGER a <time> TRUNCATE ON <t> <fire>
    TRUNCATE <t>
  instead of: |
    <trigger> \; CREATE VIEW v AS SELECT * FROM <t> \; CREATE TRIGGER a INSTEAD OF <events> ON v FOR EACH ROW <fire>
    INSERT INTO v VALUES (3, 11), (13, 1)
  when: |
    CREATE TRIGGER a BEFORE UPDATE ON <t> FOR EACH ROW WHEN (f(NEW.n) = NEW.n) EXECUTE FUNCTION suppress_redundant_updates_trigger()
    UPDATE <t> SET n = k WHERE <rows>
  deferred trigger: |
    <trigger> \; CREATE CONSTRAINT TRIGGER a AFTER <events> ON <t> INITIALLY DEFERRED FOR EACH ROW <fire>
    <commit>
  foreign key: |
    CREATE TABLE <t.other> (k int REFERENCES <t> ON DELETE CASCADE, n int) \; INSERT INTO <t.other> SELECT * FROM <t>
    <trigger> \; CREATE TRIGGER a <time> DELETE ON <t.other> FOR EACH ROW <fire>
    DELETE FROM <t> WHERE <rows>
  foreign key update: |
    ALTER TABLE <t> ADD UNIQUE (k, n) \; CREATE TABLE <t.other> (k int, n int, FOREIGN KEY (k, n) REFERENCES <t> (k, n) ON UPDATE CASCADE)
    INSERT INTO <t.other> SELECT * FROM <t>
    ALTER TABLE <t.other> ADD CHECK (f(n) IS NOT DISTINCT FROM n) NOT VALID
    UPDATE <t> SET n = 13 - n WHERE <rows>
  partition: |
    CREATE TABLE whole (k int, n int) PARTITION BY LIST (k) \; CREATE TABLE part PARTITION OF whole DEFAULT
    <trigger> \; CREATE TRIGGER a BEFORE INSERT ON part FOR EACH ROW <fire>
    INSERT INTO whole VALUES (1, 11)
    DROP TABLE whole
  cursor: |
    BEGIN
    DECLARE c <cursor> FOR <late>
    FETCH 1 FROM c
    FETCH ALL FROM c
    COMMIT
  held cursor: |
    BEGIN
    DECLARE c CURSOR WITH HOLD FOR SELECT k, f(n) FROM <t> WHERE <rows>
    COMMIT
    FETCH ALL FROM c
  refcursor: |
    CREATE FUNCTION g(c refcursor) RETURNS refcursor LANGUAGE plpgsql AS 'BEGIN OPEN c FOR SELECT f(11); RETURN c; END'
    BEGIN
    SELECT g('c')
    FETCH ALL FROM c
    COMMIT
  portal: <late> \parts
  portal in a transaction: |
    BEGIN
    <late> \parts
    COMMIT
  copy to: COPY (SELECT k, f(n) FROM <t> WHERE <rows>) TO STDOUT
  copy where: COPY <t> FROM STDIN WHERE f(n) = n \data COPY (VALUES (3, 11), (13, 1)) TO STDOUT
  query_to_xml: SELECT k, query_to_xml('SELECT f(11)', false, true, '') FROM <t> WHERE <rows>
  ts_stat: SELECT word FROM ts_stat('SELECT f(11)::text::tsvector')
  crosstab: |
    CREATE EXTENSION tablefunc
    SELECT * FROM crosstab('SELECT 1, 1, f(11)') c (k int, v int)
time: [BEFORE, AFTER]
emptied:
  'no': ''
  'yes': TRUNCATE <t>
index:
  expression: ON <t> (i(n))
  partial: ON <t> (n) WHERE i(n) > 1
  concurrently: CONCURRENTLY ON <t> (i(n))
maintain: [ANALYZE, REINDEX TABLE, VACUUM FULL]
commit:
  implicit: <change>
  explicit: "BEGIN\n<change>\nCOMMIT"
  immediate: "BEGIN\n<change>\nSET CONSTRAINTS ALL IMMEDIATE\nCOMMIT"
