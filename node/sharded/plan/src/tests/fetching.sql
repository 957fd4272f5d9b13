-- Only the needed rows and columns move
SELECT h.b FROM orders o JOIN home h ON h.k = o.a WHERE o.b > 5
SELECT 1 FROM orders o JOIN home h ON h.k = o.a WHERE h.k = 7
SELECT 1 FROM home h LEFT JOIN orders o ON o.a = h.k AND o.b = 1 AND h.b = 2 WHERE o.k IS NULL
SELECT sum(a) FROM (SELECT a FROM orders ORDER BY b LIMIT 3) AS first
SELECT twice(a) FROM orders WHERE random() < 0.5 AND b = 1
SELECT row_to_json(o) FROM ONLY public.orders o
SELECT o.a, array_agg(h.a) FROM orders o, home h GROUP BY o.k

-- Changes
UPDATE orders o SET a = h.a FROM home h WHERE h.k = o.b AND h.b = 1
DELETE FROM home WHERE k IN (SELECT a FROM orders WHERE b = 1)

-- Fetched rows have no place in a table
SELECT ctid FROM orders
SELECT 1 FROM orders o JOIN home h ON h.k = o.a FOR UPDATE
