-- Reads
TABLE home
  -- any instance of [0]
TABLE countries
  -- any instance of [0]
TABLE pg_class
  -- primary of [0]
TABLE recent
  -- depends on its views
SELECT a FROM orders FOR UPDATE
  -- primary of [0, 1, 2]
  -- Rows

-- Changes
INSERT INTO orders VALUES (11, 1), (12, 2)
  -- primary of [1]
INSERT INTO orders (a, k) VALUES (1, 1), (2, 21) ON CONFLICT (k) DO UPDATE SET a = 0 RETURNING b
  -- primary of [0, 2]
  -- first row: INSERT INTO orders (a, k) VALUES (1, 1) ON CONFLICT (k) DO UPDATE SET a = 0 RETURNING b
INSERT INTO tickets (a) VALUES (1)
  -- primary of [0, 1, 2]
  -- compute: SELECT label, CASE step WHEN 0 THEN content END FROM (SELECT *, pg_catalog.generate_series(0, pg_catalog.length(content) / 512) AS step FROM (SELECT * FROM (SELECT computed."k"::text, pg_catalog.record_send(ROW(computed."k", computed."a", computed."b")) FROM (SELECT CAST(nextval('numbers') AS bigint) AS "k", CAST(c0 AS bigint) AS "a", CAST(NULL AS bigint) AS "b" FROM (SELECT CAST(1 AS bigint)) AS source (c0) OFFSET 0) AS computed) AS made OFFSET 0) AS made (label, content)) AS weighted
  -- each: INSERT INTO tickets (k, a) OVERRIDING SYSTEM VALUE SELECT k, a FROM pg_catalog.unnest($1::tickets[]) quartet_rows(k, a, b)
INSERT INTO orders (k, a) SELECT k, '1' FROM home
  -- primary of [0, 1, 2]
  -- compute: SELECT label, CASE step WHEN 0 THEN content END FROM (SELECT *, pg_catalog.generate_series(0, pg_catalog.length(content) / 512) AS step FROM (SELECT * FROM (SELECT computed."k"::text, pg_catalog.record_send(ROW(computed."k", computed."a", computed."b")) FROM (SELECT CAST(c0 AS bigint) AS "k", CAST(c1 AS bigint) AS "a", CAST(NULL AS bigint) AS "b" FROM (SELECT k, '1'::bigint AS "?column?" FROM home) AS source (c0, c1) OFFSET 0) AS computed) AS made OFFSET 0) AS made (label, content)) AS weighted
  -- each: INSERT INTO orders (k, a) OVERRIDING SYSTEM VALUE SELECT k, a FROM pg_catalog.unnest($1::orders[]) quartet_rows(k, a, b)
UPDATE orders SET a = a + 1
  -- primary of [0, 1, 2]
  -- Modify
DELETE FROM orders o USING items i WHERE i.k = o.k
  -- primary of [0, 1, 2]
  -- Modify
UPDATE countries SET a = 1
  -- primary of [0, 1, 2]
  -- Identical
UPDATE countries SET a = random()
  -- rejected: random() would return different values on each shard of a reference table
UPDATE orders SET a = nextval('numbers')
  -- rejected: a sequence, an advisory lock, code that builds statements or this default is not supported in a statement on multiple shards
WITH gone AS (DELETE FROM orders RETURNING k) TABLE gone
  -- rejected: INSERT, UPDATE or DELETE of a sharded table in WITH is not supported in a statement on multiple shards
DELETE FROM recent
  -- depends on its views

-- Stored code
SELECT twice(a) FROM orders WHERE k = 11
  -- primary of [1]
SELECT numbered() FROM orders WHERE k = 11
  -- primary of [0, 1]
  -- from each: SELECT "orders"."k" FROM "orders" AS "orders" WHERE (orders.k = 11)
  -- Fetched: SELECT numbered() FROM  (SELECT "k" FROM pg_catalog.unnest($1::orders[]) AS quartet_rows ("k", "a", "b")) AS "orders"  WHERE k = 11
SELECT compiled(a) FROM orders WHERE k = 11
  -- primary of [0, 1]
  -- from each: SELECT "orders"."k", "orders"."a" FROM "orders" AS "orders" WHERE (orders.k = 11)
  -- Fetched: SELECT compiled(a) FROM  (SELECT "k", "a" FROM pg_catalog.unnest($1::orders[]) AS quartet_rows ("k", "a", "b")) AS "orders"  WHERE k = 11
SELECT ### a FROM orders WHERE k = 11
  -- primary of [0, 1]
  -- from each: SELECT "orders"."k", "orders"."a" FROM "orders" AS "orders"
  -- Fetched: SELECT ### a FROM  (SELECT "k", "a" FROM pg_catalog.unnest($1::orders[]) AS quartet_rows ("k", "a", "b")) AS "orders"  WHERE k = 11
SELECT total()
  -- rejected: function total() uses a sharded table, but would see only one shard
CALL run('SELECT 1')
  -- primary of [0]
SELECT set_config('app.' || 'x', '', false)
  -- rejected: a setting whose name is computed cannot be passed on to the other shards

-- Commands
ALTER TABLE orders ADD c int DEFAULT 1 CHECK (c > 0)
  -- AllShards(Definition)
ALTER TABLE orders ALTER k TYPE text
  -- rejected: the new type of the sharding column "k" would move rows to other shards
ALTER TABLE orders ALTER a TYPE int USING numbered()
  -- rejected: a sequence, an advisory lock or a function that builds statements cannot change the rows of a sharded or reference table
CREATE UNIQUE INDEX CONCURRENTLY ON orders (k, a) WHERE b > 0
  -- AllShards(Maintenance)
CREATE UNIQUE INDEX CONCURRENTLY ON orders (a)
  -- rejected: a unique index must include the sharding column "k" with an exact comparison
DO 'BEGIN CREATE TYPE mood AS ENUM (); EXCEPTION WHEN duplicate_object THEN NULL; END'
  -- AllShards(Definition)
COMMIT PREPARED 'x'
  -- rejected: PREPARE TRANSACTION is not supported by ShardedDatabase
