-- Conditions that name the shards
SELECT a FROM orders WHERE k = 11
  -- any instance of [1]
SELECT a FROM orders WHERE '21'::bigint = k AND a > 0
  -- any instance of [2]
SELECT a FROM orders WHERE k = $2
  -- any instance of [1]
SELECT a FROM orders WHERE k IN ($1, 21)
  -- any instance of [0, 2]
  -- Rows
SELECT a FROM orders WHERE (k, a) IN ((11, 1), (12, 2))
  -- any instance of [1]
SELECT a FROM orders WHERE k = NULL
  -- any instance of [0]
SELECT a FROM events WHERE k = 1
  -- any instance of [2]

-- Conditions that do not
SELECT a FROM orders WHERE k = 11 OR a = 1
  -- any instance of [0, 1, 2]
  -- Rows
SELECT a FROM orders WHERE NOT k = 11
  -- any instance of [0, 1, 2]
  -- Rows
SELECT a FROM orders WHERE k NOT IN (11)
  -- any instance of [0, 1, 2]
  -- Rows
SELECT a FROM orders WHERE k = 11.0
  -- any instance of [0, 1, 2]
  -- Rows
SELECT a FROM orders AS o (a, k) WHERE k = 11
  -- any instance of [0, 1, 2]
  -- from each: SELECT "o".* FROM "orders" AS "o"
  -- Fetched: SELECT a FROM  pg_catalog.unnest($1::orders[])  AS o (a, k) WHERE k = 11

-- Keys pass through joins and into subqueries
SELECT 1 FROM orders JOIN items USING (k) WHERE orders.k = 11
  -- any instance of [1]
SELECT 1 FROM orders o LEFT JOIN items i ON i.k = o.k WHERE o.k = 11
  -- any instance of [1]
SELECT 1 FROM orders o LEFT JOIN items i ON i.k = o.k AND o.k = 11
  -- any instance of [0, 1, 2]
  -- Rows
SELECT 1 FROM orders o WHERE k = 11 AND EXISTS (SELECT FROM items i WHERE i.k = o.k)
  -- any instance of [1]
SELECT 1 FROM orders o JOIN countries c ON c.k = o.a WHERE o.k = 21
  -- any instance of [2]
SELECT a FROM orders WHERE k = 11 UNION SELECT a FROM items WHERE k = 12
  -- any instance of [1]
MERGE INTO orders o USING (VALUES (11)) AS v (k) ON o.k = v.k WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (v.k)
  -- primary of [1]

-- A table in any other place needs all shards
SELECT 1 FROM orders WHERE k = 11 LIMIT (SELECT count(*) FROM items)
  -- any instance of [0, 1, 2]
  -- from each: SELECT "orders"."k" FROM "orders" AS "orders" WHERE (k = 11)
  -- from each: SELECT "items"."k" FROM "items" AS "items"
  -- Fetched: SELECT 1 FROM  (SELECT "k" FROM pg_catalog.unnest($1::orders[]) AS quartet_rows ("k", "a", "b")) AS "orders"  WHERE k = 11 LIMIT (SELECT count(*) FROM  (SELECT "k" FROM pg_catalog.unnest($2::items[]) AS quartet_rows ("k", "a", "b")) AS "items" )
SELECT xmlelement(NAME x, (SELECT max(a) FROM items))
  -- any instance of [0, 1, 2]
  -- from each: SELECT "items"."a" FROM "items" AS "items"
  -- Fetched: SELECT xmlelement(NAME x, (SELECT max(a) FROM  (SELECT "a" FROM pg_catalog.unnest($1::items[]) AS quartet_rows ("k", "a", "b")) AS "items" ))
SELECT rank() OVER w FROM countries WINDOW w AS (ORDER BY (SELECT max(a) FROM items))
  -- any instance of [0, 1, 2]
  -- from one: SELECT "countries"."a" FROM "countries" AS "countries"
  -- from each: SELECT "items"."a" FROM "items" AS "items"
  -- Fetched: SELECT rank() OVER w FROM  (SELECT "a" FROM pg_catalog.unnest($1::countries[]) AS quartet_rows ("k", "a", "b")) AS "countries"  WINDOW w AS (ORDER BY (SELECT max(a) FROM  (SELECT "a" FROM pg_catalog.unnest($2::items[]) AS quartet_rows ("k", "a", "b")) AS "items" ))

-- Names have a scope
WITH orders AS (SELECT 1) TABLE orders
  -- any instance of [0]
WITH orders AS (SELECT * FROM orders WHERE k = 11) TABLE orders
  -- any instance of [1]
WITH orders AS (SELECT 1) SELECT a FROM public.orders WHERE k = 21
  -- any instance of [2]
WITH orders AS (SELECT 1) DELETE FROM orders WHERE k = 21
  -- primary of [2]
WITH RECURSIVE x AS (TABLE orders), orders AS (SELECT 1) TABLE x
  -- any instance of [0]
WITH orders AS (SELECT a AS k FROM orders) SELECT 1 FROM orders WHERE k = 11
  -- any instance of [0, 1, 2]
  -- from each: SELECT "orders"."k", "orders"."a" FROM "orders" AS "orders"
  -- Fetched: WITH orders AS (SELECT a AS k FROM  (SELECT "k", "a" FROM pg_catalog.unnest($1::orders[]) AS quartet_rows ("k", "a", "b")) AS "orders" ) SELECT 1 FROM orders WHERE k = 11
