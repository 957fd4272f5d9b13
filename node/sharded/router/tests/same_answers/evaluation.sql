-- In the format of statements.sql. `data` has the ids 1 to 5 on shard 0, `tickets` is sharded by hash, `home` is unsharded.
= DROP TABLE data
= CREATE TABLE data (id int PRIMARY KEY, n int, m int, word text)
= CREATE TABLE tickets (id int PRIMARY KEY, n int, m int)
= CREATE TABLE home (id int PRIMARY KEY, name text)
= INSERT INTO data VALUES (1, 1, 5), (2, 2, 5), (6, 3, 0), (7, 1, 4), (8, 2, 2)
= INSERT INTO tickets SELECT i, i % 3 + 1, i FROM generate_series(1, 20) i
= INSERT INTO home VALUES (1, 'one'), (2, 'two'), (3, 'three')

-- An expression fails only for rows that PostgreSQL evaluates it for. The row 6 has m = 0.
= SELECT s.* FROM (SELECT home.id, 100 / count(u.n) FROM home LEFT JOIN data u ON u.n = home.id GROUP BY 1) s JOIN tickets t ON t.n = s.id WHERE t.id = 12
= SELECT s.* FROM (SELECT u.n, 100 / count(u.n) FROM home LEFT JOIN data u ON u.n = home.id GROUP BY 1) s JOIN tickets t ON t.n = s.n WHERE t.id = 12
= SELECT s.* FROM (SELECT home.id, 100 / (SELECT count(*) FROM data u WHERE u.n = home.id AND u.m < home.id * 100) FROM home OFFSET 0) s JOIN tickets t ON t.n = s.id WHERE t.id = 12
= SELECT home.id FROM home LEFT JOIN data u ON u.n = home.id JOIN tickets t ON t.n = home.id WHERE t.id = 12 AND 100 / coalesce(u.n, 0) > 1
= SELECT * FROM (SELECT n, sum(100 / m) FROM data GROUP BY n) s WHERE n = 1
= SELECT n, sum(100 / m) FROM data GROUP BY n HAVING n = 1
= SELECT a FROM (SELECT n AS a, sum(100 / m) AS unused FROM data GROUP BY n) s
= SELECT id, CASE WHEN id > 5 THEN (SELECT sum(100 / m) FROM data) END FROM home
= SELECT id, CASE WHEN id > 5 THEN (SELECT count(*) FROM data WHERE 100 / m > 0) END FROM home
= SELECT id, (SELECT count(*) FROM data WHERE n = home.id AND 100 / m > 0) FROM home WHERE id = 1
= SELECT id, 100 / m FROM data ORDER BY id LIMIT 1
= SELECT (SELECT 100 / m FROM data ORDER BY id LIMIT 1)
= UPDATE tickets SET m = 1 WHERE n IN (SELECT n FROM (SELECT n, sum(100 / m) AS total FROM data GROUP BY n) s WHERE n = 1 AND total > 0)
= BEGIN ISOLATION LEVEL REPEATABLE READ
= SELECT s.* FROM (SELECT home.id, 100 / count(u.n) FROM home LEFT JOIN data u ON u.n = home.id GROUP BY 1) s JOIN tickets t ON t.n = s.id WHERE t.id = 12
= SELECT home.id FROM home LEFT JOIN data u ON u.n = home.id JOIN tickets t ON t.n = home.id WHERE t.id = 12 AND 100 / coalesce(u.n, 0) > 1
= SELECT * FROM (SELECT n, sum(100 / m) FROM data GROUP BY n) s WHERE n = 1
= SELECT n, sum(100 / m) FROM data GROUP BY n HAVING n = 1
= SELECT id, 100 / m FROM data ORDER BY id LIMIT 1
= UPDATE tickets SET m = 1 WHERE n IN (SELECT n FROM (SELECT n, sum(100 / m) AS total FROM data GROUP BY n) s WHERE n = 1 AND total > 0)
= COMMIT
= BEGIN
= SELECT s.* FROM (SELECT u.n, 100 / count(u.n) FROM home LEFT JOIN data u ON u.n = home.id GROUP BY 1) s JOIN tickets t ON t.n = s.n WHERE t.id = 12
= SELECT id, CASE WHEN id > 5 THEN (SELECT sum(100 / m) FROM data) END FROM home
= SELECT id, 100 / m FROM data ORDER BY id LIMIT 1
= UPDATE tickets SET m = 1 WHERE n IN (SELECT n FROM (SELECT n, sum(100 / m) AS total FROM data GROUP BY n) s WHERE n = 1 AND total > 0)
= SELECT id, 100 / m FROM data ORDER BY id LIMIT 3
= COMMIT
= SELECT * FROM (SELECT n, sum(100 / m) FROM data GROUP BY n) s WHERE n = 3
= SELECT n, sum(100 / m) FROM data GROUP BY n HAVING n = 3

-- A statement sees the settings that it changes
= SET app.n = '1'
= SELECT set_config('app.n', '2', true), (SELECT sum(id) FROM tickets WHERE n = current_setting('app.n')::int)
= CREATE FUNCTION choose(text) RETURNS text LANGUAGE sql AS $$SELECT set_config('app.n', $1, true)$$
= CREATE FUNCTION chosen() RETURNS int STABLE LANGUAGE sql AS $$SELECT current_setting('app.n')::int$$
= SELECT choose('3'), (SELECT count(*) FROM data JOIN tickets USING (n) WHERE n = chosen())
= SELECT set_config('TimeZone', 'Asia/Tokyo', true), (SELECT max(to_char(placed, 'HH24')) FROM orders)
= INSERT INTO data (id, word) VALUES (3, set_config('app.n', '7', true)), (13, current_setting('app.n')) RETURNING word
= ALTER TABLE data ALTER word SET DEFAULT current_setting('app.n')
= WITH changed AS (SELECT set_config('app.n', '8', true)) INSERT INTO data (id) SELECT i FROM changed, unnest('{4,14}'::int[]) i RETURNING word
= CREATE VIEW chosen_tickets AS SELECT * FROM tickets WHERE n = chosen()
! SELECT set_config('app.n', '2', true), (SELECT sum(id) FROM chosen_tickets)
= DELETE FROM data WHERE n IS NULL

-- SQL that the router prints means the same
= INSERT INTO data (id, word) VALUES (3, 'abc'::text::pg_catalog.bpchar), (13, 'abc'::text::pg_catalog.bpchar) RETURNING word
= INSERT INTO data (id, word) (VALUES (4, 'abc'::text::pg_catalog.bpchar), (14, 't'::boolean)) RETURNING word
= INSERT INTO data (id, word) SELECT id + 20, word::pg_catalog.bpchar FROM data RETURNING 1
= SELECT max(word::pg_catalog.bpchar), min(word::char), count(*) FILTER (WHERE 't'::boolean) FROM data
= SELECT count(*) FROM data, home WHERE word::pg_catalog.bpchar = 'abc'
= CREATE UNLOGGED TABLE copied AS SELECT word::pg_catalog.bpchar FROM data
= TABLE copied
= DELETE FROM data WHERE n IS NULL

-- One clock. The first statement takes the time of shard 0.
= CREATE DOMAIN present AS timestamptz CHECK (VALUE = CURRENT_TIMESTAMP)
= ALTER TABLE data ADD at timestamptz CONSTRAINT fresh CHECK (at >= now()), ADD seen timestamptz
= ALTER TABLE data ALTER at SET DEFAULT now()
= CREATE VIEW current WITH (security_barrier) AS SELECT id, CURRENT_TIMESTAMP(3) AS rounded FROM data WHERE at = now()
= CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN NEW.word := 'marked'; RETURN NEW; END$$
= CREATE TRIGGER mark BEFORE INSERT ON data FOR EACH ROW WHEN (NEW.at = now()) EXECUTE FUNCTION mark()
= BEGIN
= SELECT pg_sleep(0.05)
= INSERT INTO data (id) VALUES (11) RETURNING word
= UPDATE data SET seen = now()::present WHERE id = 11
= SELECT id, rounded = now()::timestamptz(3) FROM current
= SELECT id FROM current WHERE id = 11
= COMMIT
= SELECT pg_get_constraintdef(oid), convalidated FROM pg_constraint WHERE conname IN ('fresh', 'present_check')
= DELETE FROM data WHERE n IS NULL

-- A function that reads an unsharded table works for every key
= CREATE FUNCTION label(int) RETURNS text STABLE LANGUAGE sql AS 'SELECT name FROM home WHERE id = $1'
= CREATE VIEW names AS TABLE home
= CREATE FUNCTION named(int) RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT name FROM names WHERE id = $1); END'
= CREATE FUNCTION shouted(int) RETURNS text LANGUAGE sql AS 'SELECT upper(named($1))'
= CREATE OPERATOR ### (RIGHTARG = int, FUNCTION = label)
= SELECT label(n) FROM data WHERE id = 1
= SELECT label(n) FROM data WHERE id = 7
= SELECT shouted(n) FROM data WHERE id = 7
= SELECT ### n FROM data WHERE id = 7
= SELECT id FROM data WHERE ### n = 'one'
= INSERT INTO data (id, word, at) VALUES (12, label(2), NULL) RETURNING word
= INSERT INTO data (id, word, at) SELECT 13, label(n), NULL FROM data WHERE id = 7 RETURNING word
= BEGIN
= SET LOCAL quartet.key = '7'
= SET LOCAL quartet."table" = 'data'
= SELECT label(n) FROM data WHERE id = 7
= COMMIT

-- The catalog says what a function is, not its name
= CREATE AGGREGATE array_cat(int[]) (sfunc = array_cat, stype = int[], initcond = '{}')
= SELECT cardinality(array_cat(ARRAY[id])) FROM data
= SELECT n, cardinality(array_cat(ARRAY[data.id])) FROM data JOIN home ON home.id = n GROUP BY n
= CREATE FUNCTION longer(int, text) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1 + coalesce(length($2), 1)'
= CREATE FUNCTION longer(int, boolean) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1 + 1'
= CREATE AGGREGATE max(boolean) (sfunc = longer, stype = int, initcond = '0')
= SELECT max(id > 0) FROM data
= CREATE AGGREGATE sum(text) (sfunc = longer, stype = int, initcond = '0')
= SELECT sum(word), avg(id), count(*) FROM data
= CREATE FUNCTION mode(int) RETURNS bigint LANGUAGE sql AS $$SELECT nextval('plain_id_seq') * 0 + $1$$
= SELECT mode(id) FROM data GROUP BY id
= CREATE FUNCTION abs(text) RETURNS SETOF int IMMUTABLE LANGUAGE sql AS 'VALUES (1), (2)'
= SELECT id, abs(id::text) FROM data ORDER BY id, 2 LIMIT 3 OFFSET 2
= CREATE FUNCTION lower(int) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT name FROM home WHERE id = $1'
= SELECT id FROM data WHERE lower(n) = 'one'
