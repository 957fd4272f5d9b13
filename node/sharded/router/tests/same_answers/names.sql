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

-- ON sees only the two sides of its join
= ALTER TABLE countries ADD id int
= INSERT INTO countries SELECT i::text, NULL, i FROM generate_series(1, 20) i
= SELECT count(*) FROM tickets, countries JOIN orders ON customer = id WHERE tickets.id = 1
= SELECT count(*) FROM tickets, countries JOIN plain ON code = '1' AND x = 1
= SELECT count(*) FROM tickets, countries JOIN (VALUES (1)) v ON id = 1

-- A subquery of RETURNING sees the new key, and SET has its subquery once
= UPDATE data SET value = value WHERE id = 7 RETURNING (SELECT n FROM tickets WHERE tickets.id = data.id)
= UPDATE tickets SET (c0, q) = (SELECT min(x), max(x) FROM plain WHERE x <= n) RETURNING id, c0, q

-- A group by the primary key has all columns, whatever their types are
= CREATE DOMAIN document AS json
= ALTER TABLE tickets ADD place point DEFAULT '(0.1,0.123456789012345678)', ADD drafts document[] DEFAULT '{"[1,  2]"}'
= SELECT t.id, t.body, count(*) FROM tickets t JOIN plain p ON x = n GROUP BY t.id
= SELECT t.*, count(x) FROM tickets t LEFT JOIN plain ON x = n WHERE body::text <> '' GROUP BY 1 ORDER BY body ->> 0
= SELECT * FROM tickets JOIN plain USING (id) GROUP BY id, plain.id
= SELECT t, to_json(t.*), ROW(t.*, 1), count(*) FROM plain LEFT JOIN tickets t ON x = n GROUP BY t.id
= SELECT body, drafts[1], place[1], (SELECT count(*) FROM json_array_elements(body)), json_agg(body) FROM tickets, plain GROUP BY tickets.id HAVING body ->> 0 > '3'
= SELECT g.body, g.count FROM (SELECT public.tickets.body, count(*) FROM tickets, plain GROUP BY tickets.id) g
= SELECT a.body, b.body FROM tickets a JOIN tickets b ON b.id = a.n GROUP BY a.id, b.id
= SELECT id, body, count(*) FROM tickets GROUP BY id ORDER BY n, id LIMIT 3

-- Equal subqueries stay equal
= SELECT DISTINCT (SELECT max(x) FROM plain WHERE x <= n) FROM tickets ORDER BY (SELECT max(x) FROM plain WHERE x <= n)
= SELECT DISTINCT (SELECT count(*) FROM orders WHERE number = n) FROM tickets t ORDER BY (SELECT count(*) FROM orders WHERE orders.number = t.n)
= SELECT DISTINCT n, (SELECT max(id) FROM data) FROM tickets ORDER BY (select MAX(data.id) from data), n
= SELECT (SELECT count(*) FROM orders WHERE number = n), count(*) FROM tickets GROUP BY (SELECT count(*) FROM orders WHERE number = n)
= SELECT array_agg(DISTINCT (SELECT count(*) FROM orders WHERE number = n) ORDER BY (SELECT count(*) FROM orders WHERE number = n)) FROM tickets
