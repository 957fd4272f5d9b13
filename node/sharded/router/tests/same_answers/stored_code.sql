-- In the format of statements.sql. `data` has the ids 1 to 5 on shard 0, `plain` is unsharded.

-- DDL that runs code
= CREATE FUNCTION label(n bigint) RETURNS text STABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT x FROM plain WHERE id = n % 3 + 1); END'
= CREATE FUNCTION counted() RETURNS bigint STABLE LANGUAGE sql AS 'SELECT count(*) FROM data'
= CREATE FUNCTION noted(n bigint) RETURNS int LANGUAGE sql AS 'INSERT INTO plain VALUES (n + 100) RETURNING id'
= CREATE TABLE home (name text)
= INSERT INTO home VALUES ('data')
= ALTER TABLE home ADD note text DEFAULT label(1)
= SELECT label(id) FROM data WHERE id = 9
! ALTER TABLE data ALTER value TYPE text USING label(id)
! ALTER TABLE data ALTER value TYPE text USING noted(id)
! ALTER TABLE data ADD note text DEFAULT label(1)
! ALTER TABLE home ALTER name TYPE bigint USING counted()

-- Code that hides its use of a sharded table
= CREATE FUNCTION hidden() RETURNS bigint LANGUAGE sql AS 'WITH data AS (UPDATE data SET value = NULL RETURNING id) SELECT count(*) FROM data'
! SELECT hidden()
= CREATE EXTENSION tablefunc
! SELECT * FROM crosstab('SELECT id, 1, value FROM data ORDER BY 1') AS c (id bigint, value text)
= SELECT * FROM crosstab('SELECT id, 1, x FROM plain') AS c (id int, x int) JOIN data ON data.id = c.x + 4
= CREATE FUNCTION wipe() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN EXECUTE format('DELETE FROM %I WHERE id > 2', NEW.name); RETURN NULL; END$$
= CREATE CONSTRAINT TRIGGER wipe AFTER INSERT ON home INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wipe()
! INSERT INTO home VALUES ('data')
= INSERT INTO home VALUES ('plain')
= CREATE FUNCTION more(bigint) RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM data WHERE id > $1'
= CREATE OPERATOR ### (RIGHTARG = bigint, FUNCTION = more)
! SELECT ### id FROM data WHERE id = 1
! DO 'BEGIN CREATE TEMPORARY VIEW part AS TABLE data; END'
= CREATE TABLE alike (LIKE data INCLUDING ALL)
= DO 'BEGIN PERFORM FROM alike; END'
= SELECT stxname FROM pg_statistic_ext
= TABLE data

-- Types. The statement that fails uses up OIDs on shard 0.
= CREATE TABLE failed (x int PRIMARY KEY, CHECK (missing))
= CREATE TABLE tickets (id serial, span interval day, about regclass)
= INSERT INTO tickets (span, about) VALUES ('30', 'tickets'), ('31', 'home'), ('32', 'pg_class'), ('33', 'tickets')
= INSERT INTO tickets (span, about) SELECT '40', 'tickets' FROM generate_series(1, 4)
= SELECT id, span, about::text FROM tickets ORDER BY tickets.about, id
= SELECT about::text, count(*) FROM tickets GROUP BY tickets.about
= SELECT id, relname FROM tickets JOIN pg_class ON oid = about

-- Settings that compiled code changes
= CREATE EXTENSION pg_trgm
= SELECT set_limit(0.9)
= SELECT show_limit() FROM data WHERE id = 9

-- Unique keys
= CREATE COLLATION blind (provider = icu, locale = 'und-u-ks-level2', deterministic = false)
! CREATE UNIQUE INDEX ON people (name COLLATE blind)
! CREATE UNIQUE INDEX CONCURRENTLY ON people (name COLLATE blind)
= CREATE UNIQUE INDEX ON people (name COLLATE "C" text_pattern_ops)

-- Names have a scope
= WITH data AS (SELECT 1) SELECT * FROM data
= WITH data AS (SELECT id + 5 AS id FROM data) SELECT * FROM data WHERE id = 7
= WITH a AS (TABLE data), data AS (SELECT 9 AS id) SELECT * FROM a JOIN data USING (id)
= WITH RECURSIVE a AS (TABLE data), data AS (SELECT 9 AS id) TABLE a
= SELECT id, (WITH data AS (SELECT 1) SELECT count(*) FROM data) FROM data
= WITH data AS (SELECT 9 AS id) UPDATE data SET value = 'x' WHERE id IN (TABLE data)
= CREATE VIEW columns AS TABLE data
= WITH columns AS (SELECT 1) TABLE columns
= SELECT column_name FROM information_schema.columns WHERE table_name = 'data'

-- DDL in code. A later ALTER TABLE fails unless all shards have followed.
= CREATE SCHEMA work
= CREATE TABLE work.jobs (queue text, id serial) PARTITION BY LIST (queue)
= CREATE FUNCTION add_queue(name text) RETURNS int LANGUAGE plpgsql SET search_path = work AS $$ BEGIN EXECUTE format('CREATE TABLE %I (LIKE jobs); CREATE INDEX ON %1$I (id); ALTER TABLE jobs ATTACH PARTITION %1$I FOR VALUES IN (%1$L)', name); INSERT INTO jobs VALUES (name); RETURN 1; END $$
= SELECT add_queue(name) FROM unnest('{mail,print}'::text[]) name
= SELECT add_queue('mail')
= ALTER TABLE work.jobs DETACH PARTITION work.mail
= DO $$ BEGIN PERFORM add_queue('undone'); RAISE 'no'; EXCEPTION WHEN OTHERS THEN CREATE TABLE kept AS TABLE work.mail; DROP TABLE work.mail; DROP TABLE IF EXISTS missing; CREATE TEMP TABLE own (); END $$
= SELECT add_queue('undone'), add_queue('mail')
= ALTER TABLE kept ADD note text
= SELECT * FROM kept, work.jobs j JOIN data ON data.id = j.id + 5
= CREATE MATERIALIZED VIEW queues AS SELECT queue FROM work.jobs WITH NO DATA
= DO 'BEGIN REFRESH MATERIALIZED VIEW queues; END'
= TABLE queues
! DO 'BEGIN CREATE TABLE early (); COMMIT; END'
! DO $$ BEGIN EXECUTE 'CREATE TABLE early ()'; RESET ALL; END $$
! DO $$ BEGIN EXECUTE 'ALTER TABLE data ADD more int'; END $$
= TABLE early
