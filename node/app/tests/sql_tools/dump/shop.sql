CREATE EXTENSION pg_trgm;
CREATE SCHEMA audit;
CREATE TYPE mood AS ENUM ('sad', 'fine', 'glad');
CREATE DOMAIN stamp AS timestamptz DEFAULT now() CHECK (VALUE > '2000-01-01');
CREATE SEQUENCE invoices START 1000;

CREATE TABLE countries (code char(2) PRIMARY KEY, name text NOT NULL, since date DEFAULT CURRENT_DATE);
CREATE TABLE customers (
  id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  name text NOT NULL CHECK (name <> ''),
  country char(2) REFERENCES countries,
  moods mood[],
  created timestamptz DEFAULT CURRENT_TIMESTAMP(3),
  letters int GENERATED ALWAYS AS (length(name)) STORED
);
CREATE TABLE purchases (
  customer bigint REFERENCES customers ON DELETE CASCADE,
  number serial,
  price numeric(8, 2),
  weight float8,
  details jsonb,
  receipt bytea,
  changed timestamptz DEFAULT now(),
  PRIMARY KEY (customer, number)
);
CREATE TABLE visits (page text, seen stamp);
CREATE TABLE audit.notes (id serial PRIMARY KEY, "Odd ""name""" text, written timestamp DEFAULT LOCALTIMESTAMP);
CREATE TABLE audit.replies (note int REFERENCES audit.notes);
CREATE INDEX ON customers USING gin (name gin_trgm_ops);

INSERT INTO countries VALUES ('de', 'Germany', '1990-10-03'), ('is', 'Ísland', NULL);
INSERT INTO customers (name, country, moods, created)
  SELECT 'name ' || n || E'\t\\N\n"é''', (ARRAY['de', 'is', NULL])[n % 3 + 1], '{sad,glad}', '2030-01-02 03:04:05+00'
  FROM generate_series(1, 150) AS n;
INSERT INTO purchases (customer, price, weight, details, receipt, changed)
  SELECT n % 150 + 1, n / 4.0, 1 / n::float8, jsonb_build_object('n', n), int4send(n), NULL FROM generate_series(1, 300) AS n;
INSERT INTO visits VALUES ('/', '2030-01-01'), (E'\\.', NULL), (NULL, NULL), ('', NULL), (E'a\tb\\', NULL), ('é ', NULL);
INSERT INTO audit.notes VALUES (DEFAULT, 'quartet.now() is only text here', NULL);
SELECT nextval('invoices');

-- A restore that fired it would change the rows.
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  NEW.changed := greatest(NOW(), current_timestamp);
  RETURN NEW;
END $$;
CREATE TRIGGER touch BEFORE INSERT OR UPDATE ON purchases FOR EACH ROW EXECUTE FUNCTION touch();
CREATE FUNCTION age_of(since date, until date DEFAULT CURRENT_DATE) RETURNS int STABLE RETURN until - since;
CREATE VIEW audit.recent AS SELECT id FROM audit.notes WHERE written > now() - interval '1 day';
CREATE VIEW spending AS SELECT customer, sum(price) FROM purchases GROUP BY customer;
CREATE POLICY past ON visits USING (seen < now());
COMMENT ON TABLE customers IS 'Who buys';
GRANT SELECT ON countries TO PUBLIC;
CREATE TABLE payments (customer int, year int) PARTITION BY LIST (year);
CREATE TABLE payments_2030 PARTITION OF payments FOR VALUES IN (2030);
INSERT INTO payments SELECT generate_series(1, 9), 2030;
CREATE MATERIALIZED VIEW audit.size AS SELECT count(*) FROM audit.notes;
SELECT lo_from_bytea(7, 'a large object');
