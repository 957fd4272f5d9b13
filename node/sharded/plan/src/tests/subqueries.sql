-- All rows that meet have one key
SELECT a FROM orders o WHERE NOT EXISTS (SELECT FROM items i WHERE i.k = o.k AND i.a = o.a)
  -- any instance of [0, 1, 2]
  -- Rows
SELECT (SELECT a FROM items i WHERE i.k = o.k ORDER BY b LIMIT 1) FROM orders o
  -- any instance of [0, 1, 2]
  -- Rows
SELECT a FROM orders WHERE k IN (SELECT k FROM items GROUP BY k HAVING sum(a) > 9)
  -- any instance of [0, 1, 2]
  -- Rows
SELECT rank() OVER (PARTITION BY k ORDER BY a) FROM orders
  -- any instance of [0, 1, 2]
  -- Rows
SELECT 1 FROM orders o FULL JOIN (SELECT k, array_agg(a) FROM items GROUP BY 1) i ON i.k = o.k
  -- any instance of [0, 1, 2]
  -- Rows
WITH s AS (SELECT k, sum(a) FROM orders GROUP BY 1) SELECT max(sum) FROM s
  -- any instance of [0, 1, 2]
  -- each: WITH s AS (SELECT k, sum(a) FROM orders GROUP BY 1) SELECT max(sum) AS quartet_0 FROM s
  -- merge: SELECT max(c0) FROM ((SELECT * FROM (WITH s AS (SELECT k, sum(a) FROM orders GROUP BY 1) SELECT max(sum) AS quartet_0 FROM s) AS p LIMIT 0) UNION ALL SELECT pg_catalog.unnest($1)) AS q(c0)
SELECT array_agg(i.a) FROM orders o, countries c, items i WHERE o.k = c.a AND i.k = c.a GROUP BY c.a
  -- any instance of [0, 1, 2]
  -- Rows
DELETE FROM orders o WHERE NOT EXISTS (SELECT FROM items i WHERE i.k = o.k)
  -- primary of [0, 1, 2]
  -- Modify

-- They may have different ones
SELECT a FROM orders WHERE k NOT IN (SELECT k FROM items)
  -- any instance of [0, 1, 2]
  -- from each: SELECT "orders"."k", "orders"."a" FROM "orders" AS "orders"
  -- from each: SELECT "items"."k" FROM "items" AS "items"
  -- Fetched: SELECT a FROM  (SELECT "k", "a" FROM pg_catalog.unnest($1::orders[]) AS quartet_rows ("k", "a", "b")) AS "orders"  WHERE k NOT IN (SELECT k FROM  (SELECT "k" FROM pg_catalog.unnest($2::items[]) AS quartet_rows ("k", "a", "b")) AS "items" )
SELECT a FROM orders o WHERE EXISTS (SELECT FROM events e WHERE e.k = o.k)
  -- any instance of [0, 1, 2]
  -- from each, restricted by {1}: SELECT "o"."k", "o"."a" FROM "orders" AS "o"
  -- from each, restricted by {0}: SELECT "e"."k" FROM "events" AS "e"
  -- Fetched: SELECT a FROM  (SELECT "k", "a" FROM pg_catalog.unnest($1::orders[]) AS quartet_rows ("k", "a", "b"))  o WHERE EXISTS (SELECT FROM  (SELECT "k" FROM pg_catalog.unnest($2::events[]) AS quartet_rows ("k", "a", "b"))  e WHERE e.k = o.k)
SELECT count(*) FROM orders o LEFT JOIN items i ON i.k = o.k GROUP BY i.k
  -- any instance of [0, 1, 2]
  -- each: SELECT i.k AS quartet_0, count(*) AS quartet_1 FROM orders o LEFT JOIN items i ON i.k = o.k GROUP BY 1
  -- merge: SELECT COALESCE(sum(c1), 0)::int8 FROM ((SELECT * FROM (SELECT i.k AS quartet_0, count(*) AS quartet_1 FROM orders o LEFT JOIN items i ON i.k = o.k GROUP BY 1) AS p LIMIT 0) UNION ALL SELECT pg_catalog.unnest($1), pg_catalog.unnest($2)) AS q(c0, c1) GROUP BY q.c0
SELECT count(*) FROM orders o LEFT JOIN countries c ON c.a = o.k GROUP BY c.a
  -- any instance of [0, 1, 2]
  -- each: SELECT c.a AS quartet_0, count(*) AS quartet_1 FROM orders o LEFT JOIN countries c ON c.a = o.k GROUP BY 1
  -- merge: SELECT COALESCE(sum(c1), 0)::int8 FROM ((SELECT * FROM (SELECT c.a AS quartet_0, count(*) AS quartet_1 FROM orders o LEFT JOIN countries c ON c.a = o.k GROUP BY 1) AS p LIMIT 0) UNION ALL SELECT pg_catalog.unnest($1), pg_catalog.unnest($2)) AS q(c0, c1) GROUP BY q.c0
SELECT 1 FROM orders, (SELECT a FROM countries LIMIT 1) c
  -- any instance of [0, 1, 2]
  -- from each: SELECT  FROM "orders" AS "orders"
  -- from one: SELECT "countries"."a" FROM "countries" AS "countries" LIMIT greatest(least((1)::int8::numeric + coalesce((0)::int8, 0), 9223372036854775807), 0)::int8
  -- Fetched: SELECT 1 FROM  (SELECT  FROM pg_catalog.unnest($1::orders[]) AS quartet_rows ("k", "a", "b")) AS "orders" , (SELECT a FROM  (SELECT "a" FROM pg_catalog.unnest($2::countries[]) AS quartet_rows ("k", "a", "b")) AS "countries"  LIMIT 1) c

-- Only the result of a subquery moves
SELECT EXISTS (SELECT 1 FROM orders)
  -- any instance of [0, 1, 2]
  -- from each: SELECT result.* FROM (SELECT true FROM (SELECT 1 FROM orders) tested LIMIT GREATEST(LEAST(1::int8::numeric + COALESCE(0::int8, 0), 9223372036854775807), 0)::int8) AS result
  -- Fetched: SELECT EXISTS ( SELECT c0 AS "true" FROM (SELECT q.c0 FROM ((SELECT * FROM (SELECT true FROM (SELECT 1 FROM orders) tested LIMIT GREATEST(LEAST(1::int8::numeric + COALESCE(0::int8, 0), 9223372036854775807), 0)::int8) AS p LIMIT 0) UNION ALL SELECT pg_catalog.unnest($1)) AS q(c0) LIMIT 1) AS merged (c0) )
SELECT a FROM home WHERE a > (SELECT max(a) FROM orders)
  -- any instance of [0, 1, 2]
  -- from each: SELECT result.* FROM (SELECT max(a) AS quartet_0 FROM orders) AS result
  -- from one, restricted by {0}: SELECT "home"."a" FROM "home" AS "home"
  -- Fetched: SELECT a FROM  (SELECT "a" FROM pg_catalog.unnest($2::home[]) AS quartet_rows ("k", "a", "b")) AS "home"  WHERE a > ( SELECT c0 AS "max(a)" FROM (SELECT max(c0) FROM ((SELECT * FROM (SELECT max(a) AS quartet_0 FROM orders) AS p LIMIT 0) UNION ALL SELECT pg_catalog.unnest($1)) AS q(c0)) AS merged (c0) )
SELECT 'orders', count(*) FROM orders UNION ALL SELECT 'none', 0
  -- any instance of [0, 1, 2]
  -- from each: SELECT result.* FROM (SELECT count(*) AS quartet_0 FROM orders) AS result
  -- Fetched:  SELECT 'orders' AS "'orders'", c1 AS "count(*)" FROM (SELECT 'orders', COALESCE(sum(c0), 0)::int8 FROM ((SELECT * FROM (SELECT count(*) AS quartet_0 FROM orders) AS p LIMIT 0) UNION ALL SELECT pg_catalog.unnest($1)) AS q(c0)) AS merged (c0, c1)  UNION ALL SELECT 'none', 0
SELECT (SELECT count(*) FROM orders o WHERE o.a = h.k) FROM home h
  -- any instance of [0, 1, 2]
  -- from each, restricted by {1}: SELECT result.* FROM (SELECT o.a AS quartet_0, count(*) AS quartet_1 FROM orders o WHERE (true) GROUP BY 1) AS result
  -- from one: SELECT "h"."k" FROM "home" AS "h"
  -- Fetched:  SELECT (SELECT (SELECT COALESCE(quartet_.quartet_1, 0) AS count)) FROM  (SELECT "k" FROM pg_catalog.unnest($3::home[]) AS quartet_rows ("k", "a", "b"))  h LEFT JOIN ( SELECT c0 AS "quartet_0", c1 AS "quartet_1" FROM (SELECT q.c0, COALESCE(sum(c1), 0)::int8 FROM ((SELECT * FROM (SELECT o.a AS quartet_0, count(*) AS quartet_1 FROM orders o WHERE true GROUP BY 1) AS p LIMIT 0) UNION ALL SELECT pg_catalog.unnest($1), pg_catalog.unnest($2)) AS q(c0, c1) GROUP BY q.c0) AS merged (c0, c1) ) quartet_ ON quartet_.quartet_0 = h.k
SELECT h.a, count(*), sum(o.k) FROM home h LEFT JOIN orders o ON o.a = h.k AND o.b > 1 GROUP BY 1
  -- any instance of [0, 1, 2]
  -- from each, restricted by {1}: SELECT result.* FROM (SELECT a AS quartet_0, count(*) AS quartet_1, sum(o.k) AS quartet_2 FROM orders o WHERE (o.b > 1) GROUP BY 1) AS result
  -- from one: SELECT "h"."k", "h"."a" FROM "home" AS "h"
  -- Fetched:  SELECT h.a AS a, COALESCE(sum(COALESCE(o.quartet_partial0, 1)), 0)::int8 AS count, sum(o.quartet_partial1) AS sum FROM  (SELECT "k", "a" FROM pg_catalog.unnest($4::home[]) AS quartet_rows ("k", "a", "b"))  h LEFT JOIN ( SELECT c0 AS "a", c1 AS "quartet_partial0", c2 AS "quartet_partial1" FROM (SELECT q.c0, COALESCE(sum(c1), 0)::int8, sum(c2)::int8 FROM ((SELECT * FROM (SELECT a AS quartet_0, count(*) AS quartet_1, sum(o.k) AS quartet_2 FROM orders o WHERE o.b > 1 GROUP BY 1) AS p LIMIT 0) UNION ALL SELECT pg_catalog.unnest($1), pg_catalog.unnest($2), pg_catalog.unnest($3)) AS q(c0, c1, c2) GROUP BY q.c0) AS merged (c0, c1, c2) ) o ON o.a = h.k AND true GROUP BY 1

INSERT INTO items SELECT * FROM orders WHERE a > 1 OR b > 1
  -- primary of [0, 1, 2]
  -- each: INSERT INTO items SELECT * FROM orders WHERE (SELECT quartet.started()) AND (a > 1 OR b > 1)
INSERT INTO items (a, k) SELECT count(*), k FROM orders GROUP BY k
  -- primary of [0, 1, 2]
  -- each: INSERT INTO items (a, k) SELECT count(*), k FROM orders WHERE (SELECT quartet.started()) AND true GROUP BY k
UPDATE orders SET b = (SELECT max(b) FROM items WHERE a = orders.a)
  -- primary of [0, 1, 2]
  -- from each: SELECT "items"."a", "items"."b" FROM "items" AS "items"
  -- Broadcast: UPDATE orders SET b = (SELECT max(b) FROM  (SELECT "a", "b" FROM pg_catalog.unnest(pg_catalog.jsonb_object_field_text((SELECT pg_catalog.jsonb_object_agg(key, batch) FROM (SELECT "a"::text, quartet.packed(pg_catalog.array_agg(ROW(quartet_rows.*))) FROM pg_catalog.unnest($1::items[]) AS quartet_rows ("k", "a", "b") WHERE "a" IS NOT NULL GROUP BY 1) AS groups (key, batch)), orders.a::text)::items[]) AS quartet_rows ("k", "a", "b")) AS "items"  WHERE a = orders.a)
