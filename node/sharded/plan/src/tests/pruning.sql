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
SELECT a FROM orders WHERE k = 11 AND a = 1 OR k = 12
  -- any instance of [1]
SELECT a FROM orders WHERE k = ANY ('{"21", 22}'::int[]) OR k = ANY (ARRAY[23])
  -- any instance of [2]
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
  -- Rows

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
  -- from each: SELECT result.* FROM (SELECT count(*) AS quartet_0 FROM items) AS result
  -- from each: SELECT "orders"."k" FROM "orders" AS "orders" WHERE (orders.k = 11)
  -- Fetched: SELECT 1 FROM  (SELECT "k" FROM pg_catalog.unnest($2::orders[]) AS quartet_rows ("k", "a", "b")) AS "orders"  WHERE k = 11 LIMIT ( SELECT c0 AS "count(*)" FROM (SELECT COALESCE(sum(c0), 0)::int8 FROM ((SELECT * FROM (SELECT count(*) AS quartet_0 FROM items) AS p LIMIT 0) UNION ALL SELECT pg_catalog.unnest($1)) AS q(c0)) AS merged (c0) )
SELECT xmlelement(NAME x, (SELECT max(a) FROM items))
  -- any instance of [0, 1, 2]
  -- from each: SELECT result.* FROM (SELECT max(a) AS quartet_0 FROM items) AS result
  -- Fetched: SELECT xmlelement(NAME x, ( SELECT c0 AS "max(a)" FROM (SELECT max(c0) FROM ((SELECT * FROM (SELECT max(a) AS quartet_0 FROM items) AS p LIMIT 0) UNION ALL SELECT pg_catalog.unnest($1)) AS q(c0)) AS merged (c0) ))
SELECT rank() OVER w FROM countries WINDOW w AS (ORDER BY (SELECT max(a) FROM items))
  -- any instance of [0, 1, 2]
  -- from each: SELECT result.* FROM (SELECT max(a) AS quartet_0 FROM items) AS result
  -- from one: SELECT  FROM "countries" AS "countries"
  -- Fetched: SELECT rank() OVER w FROM  (SELECT  FROM pg_catalog.unnest($2::countries[]) AS quartet_rows ("k", "a", "b")) AS "countries"  WINDOW w AS (ORDER BY ( SELECT c0 AS "max(a)" FROM (SELECT max(c0) FROM ((SELECT * FROM (SELECT max(a) AS quartet_0 FROM items) AS p LIMIT 0) UNION ALL SELECT pg_catalog.unnest($1)) AS q(c0)) AS merged (c0) ))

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
  -- Rows
SELECT 1 FROM orders o, countries c JOIN items i (j, x, y) ON j = k WHERE o.k = 11
  -- any instance of [0, 1, 2]
  -- from each: SELECT "o"."k" FROM "orders" AS "o" WHERE (o.k = 11)
  -- from one, restricted by {2}: SELECT "c"."k" FROM "countries" AS "c"
  -- from each, restricted by {1}: SELECT "i".* FROM "items" AS "i"
  -- Fetched: SELECT 1 FROM  (SELECT "k" FROM pg_catalog.unnest($1::orders[]) AS quartet_rows ("k", "a", "b"))  o,  (SELECT "k" FROM pg_catalog.unnest($2::countries[]) AS quartet_rows ("k", "a", "b"))  c JOIN  pg_catalog.unnest($3::items[])  i (j, x, y) ON j = k WHERE o.k = 11
SELECT 1 FROM (orders JOIN items USING (k)) AS j (key) WHERE key = 11
  -- any instance of [1]
SELECT 1 FROM orders NATURAL FULL JOIN items WHERE k = 11
  -- any instance of [1]
SELECT (SELECT count(*) FROM items i (j) WHERE j = k) FROM orders WHERE k = 11
  -- any instance of [1]
SELECT (SELECT count(*) FROM items i (j), compiled(1) f WHERE j = k) FROM orders WHERE k = 11
  -- primary of [0, 1, 2]
  -- from each: SELECT "i".* FROM "items" AS "i"
  -- from each: SELECT "orders"."k" FROM "orders" AS "orders" WHERE (orders.k = 11)
  -- Fetched: SELECT (SELECT count(*) FROM  pg_catalog.unnest($1::items[])  i (j), compiled(1) f WHERE j = k) FROM  (SELECT "k" FROM pg_catalog.unnest($2::orders[]) AS quartet_rows ("k", "a", "b")) AS "orders"  WHERE k = 11
UPDATE orders o SET k = 22 WHERE k = 21 RETURNING (SELECT a FROM items i WHERE i.k = o.k)
  -- primary of [0, 1, 2]
  -- Modify
