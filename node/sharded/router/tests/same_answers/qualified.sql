-- One statement per line. Each `@` in turn is another database, which must fail. Then all are the own one.

-- The system catalog, without Quartet's own objects
SELECT count(*) FROM @.information_schema.columns WHERE table_schema IN ('public', 'quartet')
SELECT column_name FROM"@".INFORMATION_SCHEMA.columns WHERE table_name = 'data' ORDER BY ordinal_position
SELECT @.pg_catalog.pg_class.relname FROM @ . /* c */ "pg_catalog".pg_class WHERE relname IN ('data', 'gate')
WITH n AS (TABLE @.pg_catalog.pg_namespace) SELECT @.pg_catalog.upper(nspname::@.pg_catalog.text) FROM n WHERE nspname > 'pp'
SELECT @.pg_catalog.pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = '@.public.data'::regclass
SELECT count(*) FROM @.pg_catalog.pg_am
SELECT id, relname FROM @.public.data JOIN @.pg_catalog.pg_class ON relname = 'data'

-- Queries
SELECT @.public.data.value FROM @.public.data WHERE @.public.data.id = 7
SELECT @.public.data.* FROM data ORDER BY @.public.data.id DESC LIMIT 3
SELECT value, @.pg_catalog.count(*), @.pg_catalog.avg(@.public.data.id) FROM @.public.data GROUP BY @.public.data.value
SELECT @.public.data.id, @.public.plain.x FROM @.public.data JOIN @.public.plain ON x = @.public.data.id
SELECT id, (SELECT @.pg_catalog.sum(amount) FROM @.public.orders WHERE number = @.public.data.id) FROM data
SELECT @.pg_catalog.to_json(@.public.data.*)::text, @.pg_catalog.rank() OVER (order by id) FROM data
SELECT value::@.pg_catalog.varchar(2) FROM data WHERE id OPERATOR(@.pg_catalog.>) 2 ORDER BY value COLLATE @.pg_catalog."C"
SELECT (ROW(id, value)::@.public.data).value FROM data WHERE id = '7'::@.pg_catalog.int8
SELECT count(DISTINCT @.pg_catalog.now()) FROM data
SELECT id FROM @.public.data ORDER BY id FOR UPDATE
SELECT @.pg_catalog.set_config('work_mem', '5MB', false)
SELECT @.pg_catalog.current_setting('work_mem') FROM data
PREPARE one (@.pg_catalog.int8) AS SELECT value FROM @.public.data WHERE id = $1
EXECUTE one(@.pg_catalog.abs(-7))
DECLARE held CURSOR WITH HOLD FOR SELECT id FROM @.public.data order by id
FETCH 7 FROM held
CLOSE held

-- Definitions
CREATE TYPE @.public.mood AS ENUM ('good', 'bad')
CREATE DOMAIN @.public.small AS @.pg_catalog.int4
CREATE SEQUENCE @.public.numbers
CREATE TABLE @.public.tickets (id @.pg_catalog.int4 PRIMARY KEY, n serial, m @.public.mood, made timestamptz DEFAULT @.pg_catalog.now())
ALTER TABLE @.public.tickets ADD code text REFERENCES @.public.countries, ADD seen timestamptz DEFAULT @.pg_catalog.now()
ALTER TABLE @.public.tickets ALTER id TYPE @.pg_catalog.int8
CREATE INDEX CONCURRENTLY ON @.public.tickets (n)
CREATE INDEX CONCURRENTLY IF NOT EXISTS tickets_n_idx ON @.public.tickets (n)
REINDEX INDEX @.public.tickets_n_idx
DROP INDEX CONCURRENTLY @.public.tickets_n_idx
COMMENT ON COLUMN @.public.tickets.n IS 'n'
GRANT SELECT ON @.public.tickets TO PUBLIC
CREATE FUNCTION @.public.twice(@.public.data.id%TYPE) RETURNS @.pg_catalog.int8 IMMUTABLE RETURN 2 * $1
CREATE FUNCTION value_of(key bigint) RETURNS int LANGUAGE sql AS 'SELECT x FROM @.public.plain WHERE id = key'
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.seen = postgres.pg_catalog.now(); PERFORM postgres.pg_catalog.count(*) FROM postgres.public.orders WHERE postgres.public.orders.customer = NEW.id; RETURN NEW; END'
CREATE TRIGGER stamp BEFORE INSERT ON @.public.tickets FOR EACH ROW EXECUTE FUNCTION @.public.stamp()
CREATE VIEW @.public.doubled AS SELECT @.public.twice(id) AS id FROM @.public.data
SELECT @.public.doubled.id FROM @.public.doubled
SELECT @.public.value_of(2)
CREATE TABLE @.public.copied AS SELECT * FROM @.public.data
SELECT id INTO @.public.selected FROM @.public.data
CREATE TABLE alike (LIKE @.public.data INCLUDING ALL)
ALTER TABLE @.public.copied RENAME TO renamed
VACUUM ANALYZE @.public.data
DO 'BEGIN ALTER TABLE @.public.tickets ADD extra int; END'

-- Changes
INSERT INTO @.public.tickets (id, m) VALUES (1, 'good'::@.public.mood), (2, NULL), (3, NULL) RETURNING @.public.tickets.n
INSERT INTO @.public.tickets (id) VALUES (100 + @.pg_catalog.nextval('@.public.numbers'))
INSERT INTO @.public.tickets (id) SELECT id + 10 FROM @.public.data order by id
SELECT count(*) FROM tickets WHERE made = seen
INSERT INTO @.public.data VALUES (1, 'a'), (11, 'b') ON CONFLICT (id) DO UPDATE SET value = @.public.data.value || 'x'
INSERT INTO @.public.items SELECT * FROM @.public.items
INSERT INTO @.public.countries VALUES ('it', @.pg_catalog.upper('Italy'))
UPDATE @.public.data SET value = @.pg_catalog.upper(@.public.data.value) RETURNING @.public.data.*
UPDATE @.public.data SET value = 'joined' FROM @.public.plain WHERE @.public.plain.x + 5 = @.public.data.id
UPDATE @.public.countries SET name = (SELECT @.pg_catalog.max(value) FROM @.public.data) RETURNING name
MERGE INTO @.public.data d USING @.public.plain ON d.id = x WHEN MATCHED THEN UPDATE SET value = 'merged'
DELETE FROM @.public.data WHERE id IN (SELECT x + 3 FROM @.public.plain)
COPY @.public.data (id) FROM STDIN
COPY @.public.tickets (id) FROM STDIN
COPY @.public.countries (code) FROM STDIN
COPY @.public.data TO STDOUT
COPY @.public.plain TO STDOUT
COPY (SELECT id, n FROM @.public.tickets ORDER BY id) TO STDOUT
TRUNCATE @.public.tickets, @.public.plain

-- Temporary objects
CREATE TABLE @.pg_temp.own AS SELECT id FROM @.public.data
SELECT count(*) FROM @.pg_temp.own JOIN data USING (id)
COMMENT ON TABLE @.pg_temp.own IS 'own'
DROP TABLE @.pg_temp.own

DROP TRIGGER stamp ON @.public.tickets
DROP VIEW @.public.doubled
DROP FUNCTION @.public.twice(@.pg_catalog.int8)
DROP TABLE IF EXISTS @.public.tickets, @.public.renamed CASCADE
DROP TYPE @.public.mood, @.public.small
