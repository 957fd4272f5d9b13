-- An application with its own schema, on a server with extensions. The superuser runs this.
ALTER ROLE app RENAME TO shop;
CREATE ROLE web LOGIN PASSWORD 'secret';
CREATE ROLE report;
ALTER ROLE web SET TimeZone = 'Asia/Tokyo';
CREATE SCHEMA shop AUTHORIZATION shop;
GRANT USAGE ON SCHEMA shop TO web, report;

CREATE EXTENSION pg_cron;
SELECT cron.schedule('0 3 1 1 *', 'SELECT 1');
CREATE VIEW shop.jobs AS SELECT command FROM cron.job;
CREATE EXTENSION postgis;
INSERT INTO spatial_ref_sys SELECT 990000, 'own', 990000, srtext, proj4text FROM spatial_ref_sys WHERE srid = 3857;

SET ROLE shop;
CREATE TABLE films (id int PRIMARY KEY, fulltext tsvector);
INSERT INTO films VALUES (1, to_tsvector('two crocodiles'));
CREATE PUBLICATION news FOR TABLE films;
CREATE FUNCTION price() RETURNS int RETURN 7;
REVOKE ALL ON FUNCTION price FROM PUBLIC;
GRANT EXECUTE ON FUNCTION price TO web;
ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO web;

CREATE TABLE orders (id int PRIMARY KEY, tenant text);
INSERT INTO orders VALUES (1, 'one'), (2, 'two');
ALTER TABLE orders ENABLE ROW LEVEL SECURITY;
CREATE POLICY one ON orders TO report USING (tenant = 'one');
GRANT SELECT ON orders TO report;
CREATE VIEW reported AS TABLE orders;
GRANT SELECT ON reported TO web;

-- Logical replication could not store these rows as they are.
CREATE DOMAIN amount AS int;
CREATE TABLE stock (id int PRIMARY KEY, count amount, place geometry CHECK (ST_SRID(ST_Transform(place, 990000)) > 0));
INSERT INTO stock VALUES (-1, -1, 'SRID=4326;POINT(1 1)');
ALTER TABLE stock ADD CHECK (id > 0) NOT VALID;
ALTER DOMAIN amount ADD CHECK (VALUE > 0) NOT VALID;
CREATE FUNCTION add_one() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.count := NEW.count + 1; RETURN NEW; END';
CREATE TRIGGER add_one BEFORE INSERT ON stock FOR EACH ROW EXECUTE FUNCTION add_one();
ALTER TABLE stock ENABLE ALWAYS TRIGGER add_one;
CREATE TABLE events (body json);
INSERT INTO events VALUES (E'"a\\\\b"'), (NULL);

RESET ROLE;
ALTER VIEW shop.reported OWNER TO report;
UPDATE pg_database SET datlocprovider = 'i', daticulocale = 'en-US' WHERE datname = 'app';
