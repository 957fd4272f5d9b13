-- SQL that the router writes captures no name
= CREATE TABLE tickets (id int PRIMARY KEY, n int, c0 int, q int, quartet_0 int, body json)
= INSERT INTO tickets SELECT i, (ARRAY[1, 2, 9, 10, 100])[i % 5 + 1], i % 3, i % 2, 20 - i, json_build_array(i) FROM generate_series(1, 20) i
= SELECT n::text AS label, count(*) FROM tickets GROUP BY n ORDER BY n LIMIT 3
= SELECT n::text, count(*) FROM tickets GROUP BY n ORDER BY n LIMIT 3
= SELECT n::text, count(*) FROM tickets t GROUP BY n ORDER BY t.n DESC
= SELECT n::text AS a, n::float8 AS b FROM tickets GROUP BY n ORDER BY n
= SELECT CASE WHEN n < 5 THEN 1000 ELSE n END AS a FROM tickets GROUP BY n ORDER BY n
= SELECT value COLLATE "C" AS a FROM data GROUP BY value ORDER BY value
= SELECT q, n::text AS c1, -c0 AS c0 FROM tickets q GROUP BY q, n, c0 ORDER BY n, c0, q
= SELECT id FROM tickets ORDER BY q, quartet_0 LIMIT 2
= SELECT quartet_0, (SELECT count(*) FROM orders WHERE number = n) FROM tickets
= BEGIN
= DELETE FROM tickets WHERE n::text IN (SELECT n::text AS label FROM tickets GROUP BY n ORDER BY n LIMIT 1 OFFSET 1)
= SELECT id FROM tickets
= ROLLBACK
