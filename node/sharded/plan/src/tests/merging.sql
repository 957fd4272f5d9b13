-- Each shard sorts or groups its rows
SELECT a FROM orders ORDER BY a DESC NULLS LAST
SELECT a FROM orders ORDER BY b LIMIT 10 OFFSET 5
SELECT DISTINCT a FROM orders
SELECT count(*), min(a), max(b) FROM orders WHERE k IN (1, 11)
SELECT avg(a) FILTER (WHERE b > 0) FROM orders
SELECT a, sum(b) AS total FROM orders GROUP BY a HAVING count(*) > 1 ORDER BY total LIMIT 3
SELECT c.a, count(*) FROM orders o JOIN items i USING (k) JOIN countries c ON c.k = i.a GROUP BY 1

-- These cannot be merged
SELECT count(DISTINCT a) FROM orders
SELECT a, count(*) FROM orders GROUP BY ROLLUP (a)
SELECT count(*) FROM countries c LEFT JOIN orders o ON o.a = c.k
SELECT count(*) FROM orders JOIN events USING (k)
