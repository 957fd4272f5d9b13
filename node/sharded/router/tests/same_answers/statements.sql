-- One statement per line. `=`: returns the same result as one PostgreSQL server, which may be an error. `!`: rejected
-- with 0A000. `>`: only the router gets it, and it must succeed.

-- One shard, selected by the sharding column
= SELECT * FROM data WHERE id = 3
= SELECT value FROM data WHERE id = '7'
= SELECT value FROM data WHERE 7 = id
= SELECT d.value FROM data d WHERE d.id = 8
= SELECT * FROM public.data WHERE id = 2 AND value = 'two'
= SELECT * FROM data WHERE id = 2::bigint
= SELECT * FROM data WHERE id = 99
= SELECT * FROM data WHERE id = 0
= SELECT * FROM data WHERE id = -5
= SELECT * FROM data WHERE id = NULL
= SELECT * FROM data WHERE id = 1.0
= SELECT * FROM data WHERE id = 5000000000
= SELECT * FROM data WHERE id = 'x'
= SELECT * FROM data WHERE id IN (1, 2)
= SELECT * FROM data WHERE (id = 3) AND NOT value IS NULL
= SELECT * FROM people WHERE name = 'Ada'
= SELECT * FROM events WHERE id = 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11'
= SELECT * FROM events WHERE id = '{a0eebc999c0b4ef8bb6d6bb9bd380a11}'::uuid
= SELECT count(DISTINCT note), string_agg(note, ',' ORDER BY note), stddev(amount) FROM orders WHERE customer = 1
= SELECT number, row_number() OVER (ORDER BY amount DESC), sum(amount) OVER () FROM orders WHERE customer = 1 ORDER BY 1
= SELECT o.number, i.sku FROM orders o JOIN items i ON i.customer = o.customer AND i.number = o.number WHERE o.customer = 1 ORDER BY 1, 2
= SELECT o.number, i.sku FROM orders o LEFT JOIN items i USING (customer, number) WHERE customer = 7
= SELECT * FROM orders o WHERE o.customer = 1 AND EXISTS (SELECT 1 FROM items i WHERE i.customer = o.customer AND i.number = o.number AND i.sku = 'ink') ORDER BY number
= SELECT (SELECT count(*) FROM items WHERE customer = 1), (SELECT sum(amount) FROM orders WHERE customer = 1)
= WITH mine AS (SELECT * FROM orders WHERE customer = 1) SELECT number, note FROM mine ORDER BY number
= SELECT * FROM (SELECT number, amount FROM orders WHERE customer = 1) AS o ORDER BY amount
= SELECT number FROM orders WHERE customer = 1 UNION SELECT number FROM items WHERE customer = 1 ORDER BY 1
= SELECT number FROM orders WHERE customer = 2 FOR UPDATE
= SELECT d.value, c.name FROM data d JOIN countries c ON c.code = 'de' WHERE d.id = 1
= SELECT tableoid IS NOT NULL FROM data WHERE id = 1

-- Rows of all shards, unordered
= SELECT * FROM data
= SELECT id, upper(value) AS loud FROM data WHERE value LIKE '%e%'
= SELECT * FROM data WHERE id > 3 AND id < 8
= SELECT * FROM data WHERE id BETWEEN 4 AND 7
= SELECT * FROM data WHERE id IN (1, 6, 7)
= SELECT * FROM data WHERE id = 1 OR id = 9
= SELECT * FROM data WHERE value IS NULL
= SELECT * FROM data WHERE id = ANY ('{1,7}')
= SELECT id FROM data WHERE value IN ('two', 'six')
= SELECT id, CASE WHEN id > 5 THEN 'high' ELSE 'low' END AS half FROM data
= SELECT coalesce(value, '-'), nullif(value, 'two') FROM data
= SELECT 1 FROM data
= SELECT data.* FROM data
= SELECT customer, tags, tags[1], code, span FROM orders
! SELECT ctid, id FROM data
! SELECT tableoid::regclass FROM data
= SELECT id FROM data WHERE false
= SELECT customer, placed AT TIME ZONE 'UTC', date_trunc('month', placed), extract(year FROM day) FROM orders
= SELECT id FROM data WHERE now() > '2000-01-01'
= SELECT id, current_date > '2000-01-01', now() = current_timestamp FROM data
= SELECT kind, body->'x', body FROM events
= SELECT id::text || '-' || value FROM data
= SELECT id FROM data WHERE value ~ '^t' AND value !~ 'e$'
= SELECT id / 0 FROM data
= SELECT nothing FROM data
= SELECT * FROM nowhere
= SELECT greatest(id, 5), least(id, 5) FROM data

-- Joins on all shards
= SELECT o.customer, o.number, i.sku FROM orders o JOIN items i ON i.customer = o.customer AND i.number = o.number
= SELECT o.customer, i.sku FROM orders o LEFT JOIN items i ON i.customer = o.customer
= SELECT i.customer, o.note FROM orders o RIGHT JOIN items i ON i.customer = o.customer AND i.number = o.number
= SELECT customer, sku, note FROM orders JOIN items USING (customer, number)
= SELECT o.customer, i.sku FROM orders o, items i WHERE i.customer = o.customer AND i.number = o.number
= SELECT d.id, c.name FROM data d CROSS JOIN countries c
= SELECT d.id, c.name FROM data d LEFT JOIN countries c ON c.code = 'fr'
= SELECT o.customer, sum(i.quantity * i.price) FROM orders o JOIN items i ON i.customer = o.customer AND i.number = o.number GROUP BY o.customer ORDER BY 1
= SELECT c.name, d.id FROM countries c LEFT JOIN data d ON d.value = c.name
= SELECT a.id, b.id FROM data a JOIN data b ON a.value = b.value
= SELECT o.customer, i.sku FROM orders o JOIN items i ON i.number = o.number
= SELECT o.customer, i.sku FROM orders o FULL JOIN items i ON i.customer = o.customer
= SELECT d.id, o.note FROM data d JOIN orders o ON o.customer = d.id
= SELECT d.id, p.x FROM data d JOIN plain p ON p.x = d.id
= SELECT a.id, b.id FROM data a JOIN data b ON a.id = b.id ORDER BY 1

-- ORDER BY
= SELECT * FROM data ORDER BY id
= SELECT * FROM data ORDER BY id DESC
= SELECT * FROM data ORDER BY value, id
= SELECT * FROM data ORDER BY value DESC, id DESC
= SELECT * FROM data ORDER BY value NULLS FIRST, id
= SELECT * FROM data ORDER BY value DESC NULLS LAST, id
= SELECT id FROM data ORDER BY value, id
= SELECT id, value AS id2 FROM data ORDER BY id2, id
= SELECT id AS value FROM data ORDER BY value
= SELECT id AS n, value FROM data ORDER BY length(value), id
= SELECT id FROM data ORDER BY -id
= SELECT id FROM data ORDER BY 1 DESC
= SELECT id FROM data ORDER BY 2
= SELECT value FROM data ORDER BY value COLLATE "C"
= SELECT value FROM data ORDER BY value COLLATE "C" DESC, id
= SELECT name FROM people ORDER BY name
= SELECT name FROM people ORDER BY name COLLATE "C"
= SELECT region, customer, number FROM orders ORDER BY region, customer, number
= SELECT note, customer, number FROM orders ORDER BY note, customer, number
= SELECT amount, customer, number FROM orders ORDER BY amount, customer, number
= SELECT weight, customer, number FROM orders ORDER BY weight DESC, customer, number
= SELECT placed, customer, number FROM orders ORDER BY placed, customer, number
= SELECT day, customer, number FROM orders ORDER BY day DESC, customer, number
= SELECT paid, customer, number FROM orders ORDER BY paid, customer, number
= SELECT span, customer, number FROM orders ORDER BY span, customer, number
= SELECT code, customer, number FROM orders ORDER BY code, customer, number
= SELECT id, kind FROM events ORDER BY id DESC
= SELECT id, body FROM events ORDER BY body, id
= SELECT o.customer, o.number FROM orders o ORDER BY o.customer, o.number
= SELECT o.customer, i.sku FROM orders o JOIN items i ON i.customer = o.customer ORDER BY i.sku, o.customer, o.number, i.number
= SELECT tags, customer FROM orders ORDER BY customer, number
= SELECT id FROM data ORDER BY value USING >, id

-- LIMIT and OFFSET
= SELECT * FROM data ORDER BY id LIMIT 3
= SELECT * FROM data ORDER BY id LIMIT 3 OFFSET 4
= SELECT * FROM data ORDER BY id DESC OFFSET 7
= SELECT * FROM data ORDER BY id LIMIT 0
= SELECT * FROM data ORDER BY id LIMIT ALL
= SELECT * FROM data ORDER BY id FETCH FIRST 2 ROWS ONLY
= SELECT * FROM data ORDER BY value DESC, id LIMIT 4 OFFSET 1
= SELECT id FROM data ORDER BY value, id LIMIT 5
= SELECT id FROM data WHERE id > 100 ORDER BY id LIMIT 5
= SELECT id FROM data LIMIT 100
= SELECT * FROM data ORDER BY id LIMIT -1
= SELECT value FROM data ORDER BY value DESC FETCH FIRST 2 ROWS WITH TIES
= SELECT * FROM data ORDER BY id LIMIT 1 + 1

-- DISTINCT
= SELECT DISTINCT value FROM data
= SELECT DISTINCT value FROM data ORDER BY value
= SELECT DISTINCT value FROM data ORDER BY value DESC LIMIT 3
= SELECT DISTINCT region, paid FROM orders
= SELECT DISTINCT code FROM orders ORDER BY code
= SELECT DISTINCT upper(value) FROM data ORDER BY upper(value)
= SELECT DISTINCT upper(value) FROM data ORDER BY 1 NULLS FIRST
= SELECT DISTINCT day FROM orders ORDER BY day
= SELECT DISTINCT ON (value) value, id FROM data ORDER BY value, id

-- Aggregates
= SELECT count(*) FROM data
= SELECT count(value) FROM data
= SELECT count(*) AS n FROM data WHERE id > 100
= SELECT count(*), count(note), sum(amount), min(amount), max(amount), avg(amount) FROM orders
= SELECT sum(id), avg(id), min(id), max(id) FROM data
= SELECT sum(id), avg(id) FROM data WHERE id > 100
= SELECT sum(quantity), avg(quantity), sum(price), avg(price) FROM items
= SELECT avg(amount) * 2, sum(amount) / count(*), count(*) + 1 FROM orders
= SELECT round(avg(amount), 2), coalesce(sum(amount), 0) FROM orders
= SELECT 100 / avg(id), -sum(id), 10 - (count(*) - 1), (max(id) - min(id)) * 2 FROM data
= SELECT min(value), max(value) FROM data
= SELECT min(name), max(name) FROM people
= SELECT min(name COLLATE "C"), max(name COLLATE "C") FROM people
= SELECT min(region), max(region), min(placed), max(day), min(code) FROM orders
= SELECT bool_and(paid), bool_or(paid), every(paid) FROM orders
= SELECT sum(span), max(span) FROM orders
= SELECT count(*) FILTER (WHERE paid), sum(amount) FILTER (WHERE region = 'north') FROM orders
= SELECT count(*) FROM data d WHERE d.value LIKE 't%'
= SELECT sum(amount::numeric) FROM orders
= SELECT sum(weight::numeric) FROM orders WHERE weight < 100
= SELECT 'all' AS what, count(*) FROM data
= SELECT max(weight), min(weight) FROM orders
= SELECT sum(weight) FROM orders
= SELECT avg(weight) FROM orders WHERE customer IN (1, 5, 6)
= SELECT count(DISTINCT value) FROM data
= SELECT string_agg(value, ',' ORDER BY id) FROM data
= SELECT array_agg(id ORDER BY id) FROM data
= SELECT stddev(id) FROM data
= SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY id) FROM data
= SELECT sum(value) FROM data

-- GROUP BY
= SELECT region, count(*) FROM orders GROUP BY region
= SELECT region, count(*) FROM orders GROUP BY region ORDER BY region
= SELECT region, count(*) AS n FROM orders GROUP BY region ORDER BY n DESC, region
= SELECT region, count(*) FROM orders GROUP BY 1 ORDER BY 2 DESC, 1
= SELECT lower(region) AS r, sum(amount) FROM orders GROUP BY r ORDER BY r
= SELECT lower(region), sum(amount) FROM orders GROUP BY lower(region) ORDER BY lower(region) DESC
= SELECT region, paid, count(*), avg(amount) FROM orders GROUP BY region, paid ORDER BY 1, 2
= SELECT o.region, count(*) FROM orders o GROUP BY region ORDER BY o.region
= SELECT region FROM orders GROUP BY region ORDER BY count(*), region
= SELECT region, count(*) FROM orders GROUP BY region HAVING count(*) > 1 ORDER BY region
= SELECT region, sum(amount) FROM orders GROUP BY region HAVING sum(amount) > 10 AND region IS NOT NULL ORDER BY 1
= SELECT extract(year FROM day) AS year, count(*), sum(amount) FROM orders GROUP BY extract(year FROM day) ORDER BY year
= SELECT date_trunc('month', placed) AS m, count(*) FROM orders GROUP BY m ORDER BY m
= SELECT region, count(*) FROM orders GROUP BY region ORDER BY region LIMIT 2 OFFSET 1
= SELECT upper(region) || '!', count(*) FROM orders GROUP BY region ORDER BY region
= SELECT value, count(*) FROM data GROUP BY value ORDER BY value
= SELECT paid, count(*) FROM orders GROUP BY paid ORDER BY paid NULLS FIRST
= SELECT value, id FROM data GROUP BY value
= SELECT amount, count(*) FROM orders GROUP BY amount ORDER BY amount
= SELECT CASE WHEN id > 5 THEN 'b' ELSE 'a' END AS half, count(*) FROM data GROUP BY half ORDER BY half
= SELECT DISTINCT count(*) FROM orders GROUP BY region ORDER BY 1
= SELECT id, value, count(*) FROM data GROUP BY id
= SELECT region, paid, count(*) FROM orders GROUP BY ROLLUP (region, paid)
= SELECT region, paid, count(*) FROM orders GROUP BY GROUPING SETS ((region), (paid))

-- Misleading names and conditions
= SELECT * FROM people WHERE name = ANY ('{ Ada , "émile"}')
= SELECT * FROM people WHERE name = ANY ('{"a,b",Z\oe}')
= SELECT * FROM data WHERE id = ANY ('{{1},{7}}') OR id = 2
= SELECT * FROM data WHERE id = ANY (ARRAY[5.6]::int[])
= SELECT value AS id FROM data WHERE id = 1
= SELECT * FROM data WHERE id = 1 OR true
= SELECT count(*) FROM data WHERE NOT (id = 1)
= SELECT count(*) FROM orders WHERE customer = 1 AND customer = 2
= SELECT o.customer, i.sku FROM orders o LEFT JOIN items i ON i.customer = o.customer AND i.customer = 1
= SELECT o.customer, i.sku FROM orders o JOIN items i ON i.customer = o.customer WHERE i.customer IN (1, 2)
= SELECT -id AS id FROM data ORDER BY id
= SELECT -id AS id FROM data ORDER BY -id
= SELECT lower(value) AS value FROM data ORDER BY upper(value) COLLATE "C", id
= SELECT 'a' AS x, id FROM data ORDER BY x, id
= SELECT NULL AS n, id FROM data ORDER BY n, id
= SELECT sum(id) AS id FROM data ORDER BY id
= SELECT region AS paid, count(*) FROM orders GROUP BY paid
= SELECT DISTINCT value FROM data ORDER BY lower(value)
= SELECT DISTINCT id % 2 FROM data
= SELECT max(id) FROM data HAVING max(id) > 100
= SELECT 1 FROM data HAVING count(*) > 1
= SELECT count(*) FROM data LIMIT 1
= SELECT count(*) FROM data OFFSET 1
= SELECT value AS v, count(*) AS c FROM data GROUP BY v HAVING count(*) > 1
= SELECT * FROM data AS d (value, id) WHERE id = 'two'
= SELECT d.id, o.customer FROM data d LEFT JOIN orders o ON o.customer = 1 AND d.id = 1
= SELECT o.customer, i.sku FROM orders o LEFT JOIN items i ON i.customer = 1
= SELECT * FROM orders o WHERE o.customer = 1 AND EXISTS (SELECT 1 FROM items o WHERE o.customer = o.customer)
= SELECT * FROM orders o WHERE o.customer = 1 AND EXISTS (SELECT 1 FROM items i, generate_series(1, 9) AS o (customer) WHERE i.customer = o.customer)
= SELECT * FROM (orders o JOIN items i USING (customer)) AS j WHERE customer = 1
= SELECT (SELECT count(*) FROM data) FROM orders WHERE customer = 1

-- Rows that are fetched, and what is not supported on multiple shards
= SELECT o.*, count(i.sku) FROM orders o LEFT JOIN items i ON i.number = o.number GROUP BY o.customer, o.number ORDER BY 1, 2
= SELECT o.customer, o.number, o.note, count(*) FROM orders o, plain p WHERE p.x > o.number GROUP BY 1, 2 ORDER BY 1, 2
= SELECT public.data.id, to_json(data)::text FROM public.data, plain WHERE plain.x = 1 ORDER BY 1
= SELECT count(*) FROM ONLY (data) d, ONLY data e, data * f
= TABLE data UNION ALL TABLE data
= SELECT count(*) FROM data NATURAL JOIN plain
= SELECT p.x, d.id FROM plain p LEFT JOIN data d ON d.id = p.x + 4 WHERE d.value IS NULL
= SELECT p.x, d.id FROM plain p LEFT JOIN data d ON d.id = p.x + 4 AND p.x = 2 AND d.value > 'a'
= SELECT p.x, d.id FROM plain p FULL JOIN data d ON d.id = p.x + 4 AND d.id > 5 WHERE coalesce(d.id, 9) > 6
= SELECT d.id, p.x FROM data d JOIN plain p ON p.x = d.id WHERE d.id = '2'
= SELECT d.id, (SELECT count(*) FROM orders WHERE customer < id) FROM data d
= SELECT d.id, o.n FROM data d, LATERAL (SELECT number AS n FROM orders WHERE customer >= d.id ORDER BY customer, number LIMIT 1) o
= WITH RECURSIVE r AS (SELECT min(id) AS id FROM data UNION ALL SELECT d.id FROM r JOIN data d ON d.id = r.id + 1) SELECT * FROM r
= SELECT region, code, rank() OVER (ORDER BY region), note < region FROM orders
= SELECT tags FROM orders WHERE number < 3 ORDER BY amount DESC, customer LIMIT 2 OFFSET 1
= SELECT tags, -customer AS customer FROM orders ORDER BY customer, number LIMIT 2
= SELECT count(*), max(id) FROM (SELECT id FROM data ORDER BY value DESC LIMIT 3) d
= SELECT id FROM data ORDER BY id LIMIT '2'::integer OFFSET 1::integer
= SELECT * FROM orders WHERE (customer, number) = (1, 2) FOR UPDATE OF orders
= SELECT customer, number FROM orders WHERE (customer, number) IN ((1, 2), (4, 1), (7, 3))
= SELECT id FROM data d WHERE id > 3 ORDER BY id DESC LIMIT 4 FOR NO KEY UPDATE OF d
= SELECT * FROM orders o WHERE number = 1 ORDER BY customer LIMIT 3 FOR UPDATE OF o SKIP LOCKED
! SELECT * FROM data d, plain p FOR UPDATE
! SELECT (SELECT ctid FROM data LIMIT 1) FROM plain
= CREATE VIEW late AS SELECT id, upper(value) AS loud FROM data WHERE id > 2
= CREATE VIEW totals AS SELECT customer, sum(amount) AS total, count(*) FROM orders GROUP BY customer
= CREATE VIEW both_views AS SELECT loud, total FROM late JOIN totals ON customer = id
= SELECT * FROM late WHERE id IN (3, 7)
= SELECT t.total FROM public.totals t WHERE customer = 1
= SELECT * FROM both_views ORDER BY loud
= UPDATE late SET id = id
= WITH orders AS (SELECT 1) SELECT * FROM totals
= DROP VIEW late, totals CASCADE
= SELECT id, row_number() OVER (ORDER BY id) FROM data
= SELECT id, sum(id) OVER (ORDER BY id) FROM data
= WITH d AS (SELECT * FROM data) SELECT count(*) FROM d
= SELECT * FROM (SELECT * FROM data) AS d
= SELECT id FROM data UNION SELECT customer FROM orders
= SELECT id FROM data WHERE id = (SELECT max(id) FROM data)
= SELECT id FROM data WHERE value IN (SELECT name FROM countries)
= SELECT * FROM data FOR UPDATE
= SELECT unnest(tags) FROM orders
= SELECT count(DISTINCT pg_backend_pid()) FROM data
= SELECT sum(nextval('plain_id_seq')), currval('plain_id_seq') FROM data
! SELECT * FROM data TABLESAMPLE BERNOULLI (50)
= SELECT data FROM data, generate_series(1, 2)
= SELECT id, relname FROM data, pg_class WHERE relname = 'plain'
= SELECT * FROM data WHERE id IN (SELECT customer FROM orders WHERE customer = 1)
! EXPLAIN (FORMAT JSON) SELECT * FROM data
= SELECT * INTO other FROM data WHERE id > 3
= CREATE TABLE IF NOT EXISTS other AS SELECT * FROM data
= CREATE TABLE IF NOT EXISTS another (n, total) AS SELECT customer, sum(amount) FROM orders GROUP BY 1
= SELECT * FROM other, another
= DROP TABLE other, another
! COPY data TO 'data.csv'
= DECLARE c CURSOR FOR SELECT * FROM data
! CREATE UNIQUE INDEX ON data (value)
! CREATE SCHEMA more CREATE TABLE data (a int)
! ALTER TABLE data ADD COLUMN n serial
! ALTER TABLE data RENAME COLUMN id TO key

-- Tables on shard 0, reference tables, and no table
= SELECT * FROM plain ORDER BY x
= SELECT a.x, b.x FROM plain a JOIN plain b ON a.x > b.x ORDER BY 1, 2
= SELECT p.x, c.name FROM plain p CROSS JOIN countries c ORDER BY 1, 2
= SELECT * FROM countries ORDER BY code
= SELECT count(*) FROM countries
= SELECT 1
= SELECT 1 + 1 AS two, 'x', NULL, true, 1.50
= SELECT generate_series(1, 3)
= VALUES (1, 'a'), (2, 'b')
= SELECT upper('x'), length('äö'), '2024-01-01'::date + 1
= SELECT * FROM generate_series(1, 5) AS g WHERE g % 2 = 1 ORDER BY g DESC
= SELECT 1/0
= SELEC 1
= SELECT relname FROM pg_class WHERE relname = 'data'
= SELECT column_name FROM information_schema.columns WHERE table_name = 'data' ORDER BY ordinal_position
= SHOW server_version
= SHOW search_path
= SELECT current_user, current_database()

-- Changes
= INSERT INTO data VALUES (11, 'eleven')
= INSERT INTO data (value, id) VALUES ('minus', 12), ('zwölf', 3000000000)
= INSERT INTO data VALUES (13, 'x') RETURNING id, value
= INSERT INTO data VALUES (21, 'a') ON CONFLICT (id) DO UPDATE SET value = excluded.value RETURNING *
= INSERT INTO data VALUES (21, 'b') ON CONFLICT (id) DO UPDATE SET value = excluded.value || data.value RETURNING *
= INSERT INTO data VALUES (21, 'c') ON CONFLICT DO NOTHING
= INSERT INTO data VALUES (1, 'again')
= DELETE FROM data WHERE id IN (2, 7)
= INSERT INTO data VALUES (7, 'seven'), (2, 'two') RETURNING id
= INSERT INTO data VALUES (14, 'ok'), (1, 'double')
= SELECT count(*) FROM data WHERE id = 14
= INSERT INTO data VALUES (3, 'c'), (15, 'c') ON CONFLICT (id) DO UPDATE SET value = excluded.value
= UPDATE data SET value = 'changed' WHERE id = 3
= UPDATE data SET value = value || '!' WHERE id > 4
= UPDATE data SET value = lower(value) WHERE value LIKE 'T%' RETURNING id
= UPDATE data SET value = 'x' WHERE id IN (1, 11)
= UPDATE data SET value = NULL WHERE id = 77
= UPDATE orders SET amount = amount * 1.1, placed = placed + interval '1 day'
= UPDATE orders o SET note = i.sku FROM items i WHERE o.customer = 2 AND i.customer = o.customer
= DELETE FROM data WHERE id = 11
= DELETE FROM data WHERE value = 'x'
= DELETE FROM orders WHERE region = 'north' RETURNING customer, number
= INSERT INTO people VALUES ('new', 1), ('Bob', 2), ('eve', 3)
= INSERT INTO people VALUES ('nobody')
= INSERT INTO events VALUES ('d0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', 'key', '{"a": "\"q\""}')
= INSERT INTO countries VALUES ('it', 'Italy'), ('es', 'Spain') RETURNING code
= UPDATE countries SET name = upper(name) WHERE code <> 'de'
= DELETE FROM countries WHERE code = 'xx'
= INSERT INTO plain (x) VALUES (9) RETURNING id
= INSERT INTO plain (x) SELECT x + 1 FROM plain
= INSERT INTO data (value) VALUES ('no key')
= INSERT INTO data SELECT x, 'y' FROM plain ORDER BY x DESC ON CONFLICT DO NOTHING
= INSERT INTO data VALUES (100 + nextval('plain_id_seq'), 'x') RETURNING id
= INSERT INTO data VALUES (1 + 1, 'x')
= INSERT INTO data VALUES (1 - 1, 'x'), (NULL, 'y') LIMIT 0
= INSERT INTO people SELECT value || id FROM data WHERE value IS NOT NULL
= INSERT INTO data DEFAULT VALUES
= INSERT INTO countries VALUES ('rr', random()::text)
! UPDATE countries SET name = random()::text
= UPDATE countries SET name = (SELECT max(value) FROM data) WHERE code = 'rr'
! UPDATE data SET id = 50 WHERE id = 2
= UPDATE data SET id = 51 WHERE id = 21
= UPDATE data SET id = id, value = value || '.'
= UPDATE data SET value = c.name FROM countries c WHERE c.code = 'de' AND id % 4 = 0
= UPDATE data SET value = (SELECT max(name) FROM people) WHERE id % 3 = 0
= DELETE FROM data USING countries c WHERE c.name = data.value
= INSERT INTO plain (x) SELECT id FROM data WHERE id < 100 ORDER BY id
= DELETE FROM plain WHERE x NOT IN (SELECT customer FROM items)
! WITH gone AS (DELETE FROM data RETURNING *) SELECT * FROM gone
= MERGE INTO data USING (SELECT DISTINCT x FROM plain) p ON p.x = data.id WHEN MATCHED THEN UPDATE SET value = 'merged'
= MERGE INTO data d USING (VALUES (70, 'new')) s (id, value) ON d.id = s.id WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (s.id, s.value)
! MERGE INTO data USING plain ON plain.x = data.id WHEN NOT MATCHED THEN INSERT VALUES (x)
= WITH gone AS (DELETE FROM data WHERE id = 70 RETURNING *) INSERT INTO data SELECT id + 1, value FROM gone RETURNING *
! WITH gone AS (DELETE FROM data WHERE id = 71 RETURNING *) INSERT INTO data SELECT 70 - id + 2, value FROM gone
= INSERT INTO items VALUES (1, (SELECT max(number) + 1 FROM items WHERE customer = 1)) RETURNING number

-- Generated values
= CREATE DOMAIN short AS varchar(3) NOT NULL DEFAULT 'x'
= CREATE TABLE tickets (id serial PRIMARY KEY, n bigint GENERATED ALWAYS AS IDENTITY (START 10), code varchar(3), tag short, list int[], price numeric(4,1), twice int GENERATED ALWAYS AS (id * 2) STORED)
= INSERT INTO tickets DEFAULT VALUES RETURNING *
= INSERT INTO tickets (code, list, price) VALUES ('a', '{1}', 1.26), (DEFAULT, NULL, '2'), (12, ARRAY[2, 3], 3), ('d  ', '{}', NULL) RETURNING *
= SELECT currval('tickets_id_seq'), lastval()
= INSERT INTO tickets (code) SELECT * FROM unnest('{u,v,w,x}'::varchar[]) RETURNING id, code
= INSERT INTO tickets (code) SELECT p0::varchar FROM (VALUES ('k', 1), ('l', 0), ('m', 2)) AS sen (p0, counter) ORDER BY counter RETURNING id, code
= INSERT INTO tickets VALUES (100, DEFAULT, 'own'), (DEFAULT, DEFAULT, 'new') RETURNING id, n
= INSERT INTO tickets (n) VALUES (1)
= INSERT INTO tickets (n) OVERRIDING SYSTEM VALUE VALUES (1), (2) RETURNING id, n
= INSERT INTO tickets (n) OVERRIDING USER VALUE VALUES (1), (2) RETURNING id, n
= INSERT INTO tickets AS t (id) VALUES (3), (2), (1), (40) ON CONFLICT (id) DO UPDATE SET code = t.code || '+' RETURNING id, code
= INSERT INTO tickets (code) VALUES ('too long')
= INSERT INTO tickets (tag) VALUES ('too long')
= SELECT setval('tickets_id_seq', 200), setval('tickets_n_seq', 300)
= WITH codes AS (SELECT code FROM tickets WHERE id < 5) INSERT INTO tickets (code) SELECT * FROM codes ORDER BY 1 RETURNING id, n, code
! UPDATE tickets SET n = DEFAULT
= SELECT * FROM tickets ORDER BY id
= TRUNCATE tickets RESTART IDENTITY
= ALTER TABLE tickets ADD later serial
= INSERT INTO tickets (code) VALUES ('a'), ('b'), ('c'), ('d') RETURNING *
= ALTER TABLE events ALTER id SET DEFAULT gen_random_uuid()
= INSERT INTO events (kind) SELECT 'made' FROM generate_series(1, 20)
= SELECT count(*) FROM events e WHERE EXISTS (SELECT FROM events f WHERE f.id = e.id)
= ALTER TABLE countries ADD number int, ADD token uuid
= ALTER TABLE countries ALTER number SET DEFAULT nextval('tickets_id_seq'), ALTER token SET DEFAULT gen_random_uuid()
= INSERT INTO countries (code) VALUES ('aa'), ('bb') RETURNING number
= SELECT count(DISTINCT token) FROM countries CROSS JOIN data
= ALTER TABLE countries DROP token

-- Temporary tables, DO and CALL
= CREATE TEMP TABLE staged (LIKE data INCLUDING ALL)
= INSERT INTO staged VALUES (2, 'staged'), (800, 'staged')
= CREATE INDEX staged_value ON staged (value)
= CREATE TEMP TABLE picked AS SELECT id FROM data WHERE id < 9
= SELECT * FROM picked LEFT JOIN staged USING (id) JOIN data USING (id)
= INSERT INTO data SELECT * FROM staged ON CONFLICT (id) DO UPDATE SET value = excluded.value
! DELETE FROM data WHERE id IN (SELECT id FROM staged WHERE id > 100)
= BEGIN
= UPDATE data SET value = value WHERE id = 8
= DROP TABLE staged
= ROLLBACK
= ALTER TABLE staged RENAME TO renamed
= TRUNCATE renamed
= DROP INDEX staged_value
! DROP TABLE picked, plain
! CREATE TEMP TABLE data (a int)
! CREATE TEMP VIEW part AS SELECT * FROM data
= CREATE TEMP TABLE plain (other text)
= SELECT * FROM plain, data
= DROP TABLE plain, picked, renamed
= DO $$ BEGIN INSERT INTO plain (x) VALUES (77); SET app.done = 'yes'; CREATE TEMP TABLE made AS SELECT 1 AS a; END $$
= SELECT id, a, current_setting('app.done') FROM data, made
= DROP TABLE made
= DO $$ BEGIN CREATE TYPE size AS ENUM ('s'); EXCEPTION WHEN duplicate_object THEN NULL; END $$
= DO $$ BEGIN CREATE TYPE size AS ENUM ('m'); EXCEPTION WHEN duplicate_object THEN RAISE NOTICE 'exists'; END $$
= DO $$ BEGIN IF NOT EXISTS (SELECT FROM information_schema.columns WHERE column_name = 'size') THEN ALTER TABLE items ADD size size DEFAULT 's'; END IF; END $$
= SELECT customer, size::text FROM items
! DO $$ BEGIN IF EXISTS (SELECT FROM plain) THEN ALTER TABLE items DROP size; END IF; END $$
! DO $$ BEGIN ALTER TABLE items ADD CHECK (customer > 1); EXCEPTION WHEN others THEN ALTER TABLE items DROP size; END $$
! DO $$ BEGIN CREATE UNIQUE INDEX ON data (value, (id + 1)); END $$
! DO $$ BEGIN DELETE FROM data; END $$
! DO $$ BEGIN DELETE FROM countries; END $$
= CREATE PROCEDURE bump(INOUT n int) LANGUAGE plpgsql AS $$ BEGIN UPDATE plain SET x = x + n; COMMIT; n := n + 1; END $$
= CALL bump(1)
= CREATE PROCEDURE wipe() LANGUAGE sql AS 'DELETE FROM data'
! CALL wipe()

-- Definitions
= CREATE TABLE later (a int PRIMARY KEY, b text)
= INSERT INTO later VALUES (1, 'x')
= CREATE INDEX ON data (value)
= DROP INDEX CONCURRENTLY data_value_idx
= ALTER TABLE data ADD COLUMN more int DEFAULT 7
= SELECT * FROM data ORDER BY id
= CREATE TABLE later (a int)
= ALTER TABLE data DROP COLUMN more
= CREATE TYPE mood AS ENUM ('low', 'high')
= ALTER TABLE people ADD COLUMN mood mood
= UPDATE people SET mood = 'low' WHERE age > 30
= TRUNCATE items
= SELECT count(*) FROM items
= DROP TABLE later
= SELECT * FROM later

-- Final contents
= SELECT * FROM data ORDER BY id
= SELECT customer, number, amount, placed, note FROM orders ORDER BY customer, number
= SELECT * FROM countries ORDER BY code
= SELECT name, age FROM people ORDER BY name
= SELECT * FROM plain ORDER BY id
= SELECT id::text FROM data ORDER BY data.id
= SELECT id FROM data ORDER BY id LIMIT 9223372036854775807 OFFSET 1
= SELECT 5, count(*) FROM data GROUP BY 1
= SELECT id+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1 AS n FROM data ORDER BY n
= INSERT INTO people VALUES ('001'::int, 1), ('0002'::int, 2), ('03'::int, 3), ('04'::int, 4)
= SELECT age FROM people WHERE name = '1' OR name = '2'
= SELECT age FROM people WHERE name = '3'
= SELECT pg_try_advisory_lock(id) FROM data WHERE id = 7
! ALTER TABLE data ALTER id TYPE bigint USING id + 100
! ALTER TABLE data DROP COLUMN id
! ALTER TABLE data DROP CONSTRAINT quartet_shard
! CREATE UNIQUE INDEX CONCURRENTLY ON data (value)
! ALTER TABLE data ALTER value TYPE text USING nextval('plain_id_seq')
! ALTER TABLE data ADD x int REFERENCES plain
! ALTER TABLE items ADD FOREIGN KEY (number) REFERENCES data
= ALTER TABLE countries ADD COLUMN made timestamptz DEFAULT now()
= SELECT count(*) FROM (SELECT DISTINCT made FROM countries) AS times
= SELECT count(*) FROM data
= CLOSE ALL
= UNLISTEN *
= SELECT 1 FROM data HAVING true
= UPDATE countries SET made = 'now'
= BEGIN
= UPDATE orders SET placed = now(), note = 'now'
= SELECT count(*), min(note) FROM orders WHERE placed = 'NOW' AND placed::time = time 'now' AND note = 'now'
= ROLLBACK
! UPDATE pg_settings SET setting = 'UTC' WHERE name = 'TimeZone'
= BEGIN
= UPDATE data SET value = 'last'
= SET TRANSACTION READ ONLY
= COMMIT
= SELECT DISTINCT value FROM data
