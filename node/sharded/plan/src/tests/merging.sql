-- Each shard sorts or groups its rows
SELECT a FROM orders ORDER BY a DESC NULLS LAST
  -- any instance of [0, 1, 2]
  -- each: SELECT a FROM orders
  -- merge: SELECT q.c0 FROM ((SELECT * FROM (SELECT a FROM orders) AS p LIMIT 0) UNION ALL SELECT pg_catalog.unnest($1)) AS q(c0) ORDER BY 1 DESC NULLS LAST
SELECT a FROM orders ORDER BY b LIMIT 10 OFFSET 5
  -- any instance of [0, 1, 2]
  -- each: SELECT a, b AS quartet_0 FROM orders ORDER BY b LIMIT GREATEST(LEAST(10::int8::numeric + COALESCE(5::int8, 0), 9223372036854775807), 0)::int8
  -- merge: SELECT q.c0 FROM ((SELECT * FROM (SELECT a, b AS quartet_0 FROM orders ORDER BY b LIMIT GREATEST(LEAST(10::int8::numeric + COALESCE(5::int8, 0), 9223372036854775807), 0)::int8) AS p LIMIT 0) UNION ALL SELECT pg_catalog.unnest($1), pg_catalog.unnest($2)) AS q(c0, c1) ORDER BY q.c1 LIMIT 10 OFFSET 5
SELECT DISTINCT a FROM orders
  -- any instance of [0, 1, 2]
  -- each: SELECT DISTINCT a FROM orders
  -- merge: SELECT DISTINCT q.c0 FROM ((SELECT * FROM (SELECT DISTINCT a FROM orders) AS p LIMIT 0) UNION ALL SELECT pg_catalog.unnest($1)) AS q(c0)
SELECT count(*), min(a), max(b) FROM orders WHERE k IN (1, 11)
  -- any instance of [0, 1]
  -- each: SELECT count(*) AS quartet_0, min(a) AS quartet_1, max(b) AS quartet_2 FROM orders WHERE k IN (1, 11)
  -- merge: SELECT COALESCE(sum(c0), 0)::int8, min(c1), max(c2) FROM ((SELECT * FROM (SELECT count(*) AS quartet_0, min(a) AS quartet_1, max(b) AS quartet_2 FROM orders WHERE k IN (1, 11)) AS p LIMIT 0) UNION ALL SELECT pg_catalog.unnest($1), pg_catalog.unnest($2), pg_catalog.unnest($3)) AS q(c0, c1, c2)
SELECT avg(a) FILTER (WHERE b > 0) FROM orders
  -- any instance of [0, 1, 2]
  -- each: SELECT sum(a) FILTER (WHERE b > 0) AS quartet_0, count(a) FILTER (WHERE b > 0) AS quartet_1 FROM orders
  -- merge: SELECT sum(c0)::numeric / NULLIF(sum(c1)::numeric, 0) FROM ((SELECT * FROM (SELECT sum(a) FILTER (WHERE b > 0) AS quartet_0, count(a) FILTER (WHERE b > 0) AS quartet_1 FROM orders) AS p LIMIT 0) UNION ALL SELECT pg_catalog.unnest($1), pg_catalog.unnest($2)) AS q(c0, c1)
SELECT a, sum(b) AS total FROM orders GROUP BY a HAVING count(*) > 1 ORDER BY total LIMIT 3
  -- any instance of [0, 1, 2]
  -- each: SELECT a AS quartet_0, sum(b) AS quartet_1, count(*) AS quartet_2 FROM orders GROUP BY 1
  -- merge: SELECT q.c0, sum(c1)::int8 FROM ((SELECT * FROM (SELECT a AS quartet_0, sum(b) AS quartet_1, count(*) AS quartet_2 FROM orders GROUP BY 1) AS p LIMIT 0) UNION ALL SELECT pg_catalog.unnest($1), pg_catalog.unnest($2), pg_catalog.unnest($3)) AS q(c0, c1, c2) GROUP BY q.c0 HAVING COALESCE(sum(c2), 0)::int8 > 1 ORDER BY 2 LIMIT 3
SELECT c.a, count(*) FROM orders o JOIN items i USING (k) JOIN countries c ON c.k = i.a GROUP BY 1
  -- any instance of [0, 1, 2]
  -- each: SELECT c.a AS quartet_0, count(*) AS quartet_1 FROM orders o JOIN items i USING (k) JOIN countries c ON c.k = i.a GROUP BY 1
  -- merge: SELECT q.c0, COALESCE(sum(c1), 0)::int8 FROM ((SELECT * FROM (SELECT c.a AS quartet_0, count(*) AS quartet_1 FROM orders o JOIN items i USING (k) JOIN countries c ON c.k = i.a GROUP BY 1) AS p LIMIT 0) UNION ALL SELECT pg_catalog.unnest($1), pg_catalog.unnest($2)) AS q(c0, c1) GROUP BY q.c0

-- These cannot be merged
SELECT count(DISTINCT a) FROM orders
  -- any instance of [0, 1, 2]
  -- each: SELECT CASE WHEN true THEN a END AS quartet_0 FROM orders GROUP BY 1
  -- merge: SELECT count(DISTINCT c0) FROM ((SELECT * FROM (SELECT CASE WHEN true THEN a END AS quartet_0 FROM orders GROUP BY 1) AS p LIMIT 0) UNION ALL SELECT pg_catalog.unnest($1)) AS q(c0)
SELECT a, count(*) FROM orders GROUP BY ROLLUP (a)
  -- any instance of [0, 1, 2]
  -- from each: SELECT "orders"."a" FROM "orders" AS "orders"
  -- Fetched: SELECT a, count(*) FROM  (SELECT "a" FROM pg_catalog.unnest($1::orders[]) AS quartet_rows ("k", "a", "b")) AS "orders"  GROUP BY ROLLUP (a)
SELECT count(*) FROM countries c LEFT JOIN orders o ON o.a = c.k
  -- any instance of [0, 1, 2]
  -- from each, restricted by {1}: SELECT result.* FROM (SELECT a AS quartet_0, count(*) AS quartet_1 FROM orders o WHERE (true) GROUP BY 1) AS result
  -- from one: SELECT "c"."k" FROM "countries" AS "c"
  -- Fetched:  SELECT COALESCE(sum(COALESCE(o.quartet_partial0, 1)), 0)::int8 AS count FROM  (SELECT "k" FROM pg_catalog.unnest($3::countries[]) AS quartet_rows ("k", "a", "b"))  c LEFT JOIN ( SELECT c0 AS "a", c1 AS "quartet_partial0" FROM (SELECT q.c0, COALESCE(sum(c1), 0)::int8 FROM ((SELECT * FROM (SELECT a AS quartet_0, count(*) AS quartet_1 FROM orders o WHERE true GROUP BY 1) AS p LIMIT 0) UNION ALL SELECT pg_catalog.unnest($1), pg_catalog.unnest($2)) AS q(c0, c1) GROUP BY q.c0) AS merged (c0, c1) ) o ON o.a = c.k
SELECT count(*) FROM orders JOIN events USING (k)
  -- any instance of [0, 1, 2]
  -- from each, restricted by {1}: SELECT "orders"."k" FROM "orders" AS "orders"
  -- from each, restricted by {0}: SELECT "events"."k" FROM "events" AS "events"
  -- Fetched: SELECT count(*) FROM  (SELECT "k" FROM pg_catalog.unnest($1::orders[]) AS quartet_rows ("k", "a", "b")) AS "orders"  JOIN  (SELECT "k" FROM pg_catalog.unnest($2::events[]) AS quartet_rows ("k", "a", "b")) AS "events"  USING (k)
