-- More places for the code of `probe.sql`.
SET search_path = public, apps;
CREATE TABLE pairs (a int PRIMARY KEY CHECK (probe() = 1), b int GENERATED ALWAYS AS (a + probe()) STORED,
    c text DEFAULT '{1}'::probed[]::text || now(), d probed DEFAULT probe());
CREATE INDEX ON pairs ((a + probe())) WHERE a > probe();
CREATE STATISTICS sums ON (a + probe()) FROM pairs;
CREATE TABLE countries (LIKE pairs INCLUDING ALL);
CREATE TABLE later (LIKE pairs INCLUDING ALL);
CREATE TABLE parts (tenant int REFERENCES countries, day int) PARTITION BY RANGE ((day + probe()));
CREATE TABLE early PARTITION OF parts FOR VALUES FROM (0) TO (5);
CREATE TABLE late PARTITION OF parts DEFAULT;
CREATE INDEX ON parts ((day * probe()));
CREATE POLICY own ON pairs USING ('{1}'::probed[] IS NOT NULL AND now() IS NOT NULL);
CREATE FUNCTION timed(probed[] DEFAULT '{1}') RETURNS timestamptz RETURN now();
CREATE MATERIALIZED VIEW once AS SELECT probe(), '{1}'::probed[];
INSERT INTO pairs VALUES (1), (40);
INSERT INTO countries VALUES (0), (1);
INSERT INTO parts VALUES (0, 1), (1, 9);

-- What a role without a superuser's rights may fail to restore or to read.
CREATE EXTENSION citext;
CREATE SCHEMA closed CREATE TABLE journal (name citext PRIMARY KEY);
INSERT INTO closed.journal VALUES ('A');
CREATE TYPE mood AS ENUM ('glad');
CREATE CAST (text AS mood) WITH INOUT;
CREATE TYPE span AS RANGE (subtype = float8);
REVOKE ALL ON closed.journal FROM app;
REVOKE CREATE ON SCHEMA closed FROM app;
ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC;
COMMENT ON DATABASE app IS 'probed';

RESET search_path;
