# Names that mean something else in their scope, and keys that are equal although their bytes differ.
sample: 2
script:
  scope: |
    CREATE TABLE range1 (k int, n int) \; CREATE TABLE ref (LIKE range1) \; CREATE TABLE plain (LIKE range1) \; CREATE VIEW w AS TABLE range1 \; CREATE VIEW sums AS SELECT k % 2 AS k, sum(n)::int AS n FROM range1 GROUP BY 1
    INSERT INTO range1 VALUES (1, 11), (2, 2), (11, 1), (12, 12) \; INSERT INTO ref VALUES (1, 2), (12, 1) \; INSERT INTO plain VALUES (2, 12), (11, 2)
    WITH <query> SELECT * FROM <name>
    WITH <query> SELECT * FROM <name> WHERE k = 11
    WITH <query> SELECT * FROM public.<name>
    WITH <query> SELECT * FROM <name> a JOIN public.range1 b USING (k)
    WITH early AS (TABLE <name>), <query>, late AS (TABLE <name>) SELECT * FROM early FULL JOIN late USING (k)
    SELECT * FROM (WITH <query> TABLE <name>) a, <name> b
    SELECT * FROM <name> WHERE k IN (WITH <query> SELECT k FROM <name>)
    (WITH <query> TABLE <name>) UNION ALL TABLE <name>
    WITH <query> SELECT * FROM (WITH <name> AS (SELECT k + 1 AS k FROM <name>) TABLE <name>) a
    WITH RECURSIVE early AS (TABLE <name>), <name> (k) AS (SELECT 1 UNION SELECT k + 5 FROM <name> WHERE k < 9) TABLE early
    WITH <query> SELECT * FROM sums, w
    SELECT <name>.k FROM <t> AS <name> WHERE <name>.k > 1
    COPY (WITH <query> TABLE <name>) TO STDOUT
    CREATE VIEW v AS WITH <query> TABLE <name>
    SELECT * FROM v
    WITH <query> INSERT INTO <t> SELECT k + 2, n FROM <name> RETURNING *
    WITH <query> UPDATE <t> SET n = n + 1 WHERE k IN (SELECT k FROM <name>) RETURNING *
    WITH <query> DELETE FROM <t> a USING <name> b WHERE a.k = b.k RETURNING a.*
    WITH <name> AS (UPDATE <t> SET n = 0 RETURNING k) SELECT count(*) FROM <name>
  collation: |
    -- may be refused
    -- may fail
    CREATE COLLATION blind (provider = icu, locale = 'und-u-ks-level2', deterministic = false) \; CREATE DOMAIN word AS text COLLATE blind
    <blind>
    INSERT INTO <keyed> VALUES ('a', 1), ('abcdef', 2)
    INSERT INTO <keyed> VALUES ('A', 3)
    INSERT INTO <keyed> VALUES ('Abcdef', 4), ('ABcdef', 5), ('ABCdef', 6), ('ABCDef', 7), ('ABCDEF', 8) ON CONFLICT DO NOTHING
    SELECT n FROM <keyed> WHERE k = 'abcdef'
    SELECT n FROM <keyed> WHERE k = 'abcdef' COLLATE blind
    SELECT n FROM <keyed> WHERE k COLLATE blind IN ('abcdef')
    SELECT n FROM <keyed> WHERE k = 'abcdef'::word
    SELECT n FROM <keyed> WHERE k = $1::word \bind SELECT 'abcdef'
    SELECT n FROM <keyed> JOIN (VALUES ('abcdef' COLLATE blind)) v (w) ON k = w
    SELECT a.n, b.n FROM <keyed> a JOIN <keyed> b ON a.k = b.k COLLATE blind
    SELECT count(*) FROM <keyed> GROUP BY k
    SELECT count(*) FROM <keyed> GROUP BY k COLLATE blind
    SELECT count(DISTINCT k::word) FROM <keyed>
    SELECT n FROM <keyed> ORDER BY k COLLATE blind, n
    CREATE TABLE ref2 (w word) \; INSERT INTO ref2 VALUES ('abcdef')
    SELECT n FROM <keyed> JOIN ref2 ON k = w WHERE w = 'abcdef'
    DELETE FROM <keyed> WHERE k = 'abcdef' COLLATE blind
limits: [table in WITH, has the same name as a table in view]

t: [range1, ref, plain]
name: [range1, ref, plain, w, sums]
query:
  constant: <name> AS (SELECT 11 AS k, 5 AS n)
  itself: <name> AS (SELECT n AS k, k AS n FROM <name>)
  table: <name> AS MATERIALIZED (SELECT * FROM <t> WHERE k > 1)

keyed: [hash1, ref]
table: CREATE TABLE <keyed> (k text, n int)
blind:
  nowhere: <table>
  column: CREATE TABLE <keyed> (k text COLLATE blind PRIMARY KEY, n int)
  domain: CREATE TABLE <keyed> (k word UNIQUE, n int)
  citext: CREATE EXTENSION citext \; CREATE TABLE <keyed> (k citext UNIQUE, n int)
  index: <table> \; CREATE UNIQUE INDEX ON <keyed> (k COLLATE blind)
  concurrent index: "<table>\nCREATE UNIQUE INDEX CONCURRENTLY ON <keyed> (k COLLATE blind)"
  expression: <table> \; CREATE UNIQUE INDEX ON <keyed> ((k COLLATE blind))
  operator class: CREATE EXTENSION citext \; <table> \; CREATE UNIQUE INDEX ON <keyed> (k citext_ops)
  exclusion: CREATE TABLE <keyed> (k text, n int, EXCLUDE (k COLLATE blind WITH =))
  new type: <table> \; ALTER TABLE <keyed> ADD UNIQUE (k) \; ALTER TABLE <keyed> ALTER k TYPE text COLLATE blind
