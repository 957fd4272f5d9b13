-- What depends on the database's settings, and what logical replication leaves out.
ALTER DATABASE app SET TimeZone = 'Asia/Tokyo';
ALTER DATABASE app SET DateStyle = German;
SET TimeZone = 'Asia/Tokyo';
SET DateStyle = German;
CREATE EXTENSION unaccent;
CREATE FUNCTION plain(text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN unaccent($1); END';
CREATE FUNCTION is_word(text) RETURNS boolean IMMUTABLE LANGUAGE sql AS 'SELECT length(plain($1)) > 0';
CREATE TABLE visits (name text PRIMARY KEY CHECK (is_word(name)), at timestamptz);
CREATE INDEX ON visits (plain(name));
INSERT INTO visits VALUES ('Zoë', '2030-01-01 20:00Z');
CREATE UNLOGGED TABLE hens (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, egg int, more json, twice int GENERATED ALWAYS AS (2 * egg) STORED);
CREATE UNLOGGED TABLE eggs (id int PRIMARY KEY, hen int REFERENCES hens, tags text[]);
ALTER TABLE hens ADD FOREIGN KEY (egg) REFERENCES eggs;
INSERT INTO hens (more) VALUES ('"it''s \\ é"'), (NULL);
INSERT INTO eggs VALUES (1, 1, '{NULL,""}');
UPDATE hens SET egg = 1;
CREATE MATERIALIZED VIEW days AS SELECT at::date::text AS day, (SELECT count(*) FROM eggs) FROM visits;
