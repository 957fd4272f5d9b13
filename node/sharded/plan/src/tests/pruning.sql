-- Conditions that name the shards
SELECT a FROM orders WHERE k = 11
SELECT a FROM orders WHERE '21'::bigint = k AND a > 0
SELECT a FROM orders WHERE k = $2
SELECT a FROM orders WHERE k IN ($1, 21)
SELECT a FROM orders WHERE (k, a) IN ((11, 1), (12, 2))
SELECT a FROM orders WHERE k = NULL
SELECT a FROM events WHERE k = 1

-- Conditions that do not
SELECT a FROM orders WHERE k = 11 OR a = 1
SELECT a FROM orders WHERE NOT k = 11
SELECT a FROM orders WHERE k NOT IN (11)
SELECT a FROM orders WHERE k = 11.0
SELECT a FROM orders AS o (a, k) WHERE k = 11

-- Keys pass through joins and into subqueries
SELECT 1 FROM orders JOIN items USING (k) WHERE orders.k = 11
SELECT 1 FROM orders o LEFT JOIN items i ON i.k = o.k WHERE o.k = 11
SELECT 1 FROM orders o LEFT JOIN items i ON i.k = o.k AND o.k = 11
SELECT 1 FROM orders o WHERE k = 11 AND EXISTS (SELECT FROM items i WHERE i.k = o.k)
SELECT 1 FROM orders o JOIN countries c ON c.k = o.a WHERE o.k = 21
SELECT a FROM orders WHERE k = 11 UNION SELECT a FROM items WHERE k = 12
MERGE INTO orders o USING (VALUES (11)) AS v (k) ON o.k = v.k WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (v.k)

-- A table in any other place needs all shards
SELECT 1 FROM orders WHERE k = 11 LIMIT (SELECT count(*) FROM items)
SELECT xmlelement(NAME x, (SELECT max(a) FROM items))
SELECT rank() OVER w FROM countries WINDOW w AS (ORDER BY (SELECT max(a) FROM items))

-- Names have a scope
WITH orders AS (SELECT 1) TABLE orders
WITH orders AS (SELECT * FROM orders WHERE k = 11) TABLE orders
WITH orders AS (SELECT 1) SELECT a FROM public.orders WHERE k = 21
WITH orders AS (SELECT 1) DELETE FROM orders WHERE k = 21
WITH RECURSIVE x AS (TABLE orders), orders AS (SELECT 1) TABLE x
WITH orders AS (SELECT a AS k FROM orders) SELECT 1 FROM orders WHERE k = 11
