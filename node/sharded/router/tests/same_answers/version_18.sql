-- The format is that of statements.sql.

-- A partition takes the values of its table's identity column.
= CREATE TABLE tickets (id int, day int, number int GENERATED ALWAYS AS IDENTITY) PARTITION BY LIST (day)
= CREATE TABLE early PARTITION OF tickets FOR VALUES IN (1)
= CREATE TABLE late (number int NOT NULL, day int, id int) PARTITION BY LIST (day)
= ALTER TABLE tickets ATTACH PARTITION late DEFAULT
= CREATE TABLE latest PARTITION OF late DEFAULT
= INSERT INTO early (id, day) VALUES (1, 1), (2, 1), (3, 1), (4, 1) RETURNING number
= INSERT INTO latest (id, day) VALUES (5, 2) RETURNING number
= ALTER SEQUENCE tickets_number_seq RENAME TO numbers
= INSERT INTO latest (id, day) SELECT generate_series(6, 9), 2 RETURNING number
= BEGIN ISOLATION LEVEL REPEATABLE READ
= ALTER SEQUENCE numbers RENAME TO other_numbers
= INSERT INTO early (id, day) VALUES (10, 1), (11, 1) RETURNING number
= COMMIT
= SELECT * FROM tickets

-- Keys without overlaps
= CREATE EXTENSION btree_gist
= CREATE TABLE orders (customer int, during int4range, other int, PRIMARY KEY (customer, during WITHOUT OVERLAPS))
= CREATE TABLE items (customer int, during int4range, UNIQUE (customer, during WITHOUT OVERLAPS), FOREIGN KEY (customer, PERIOD during) REFERENCES orders (customer, PERIOD during))
= INSERT INTO orders SELECT generate_series(1, 8), '[1,5)'
= INSERT INTO orders VALUES (3, '[4,6)')
= INSERT INTO orders VALUES (3, '[5,6)'), (4, '[5,6)')
= INSERT INTO items VALUES (3, '[2,6)'), (4, '[2,6)')
= INSERT INTO items VALUES (5, '[2,6)')
= DELETE FROM orders WHERE during = '[5,6)'
= SELECT * FROM orders JOIN items USING (customer)
! ALTER TABLE orders ADD UNIQUE (other, during WITHOUT OVERLAPS)

-- Virtual columns
= CREATE TABLE data (id int PRIMARY KEY, n int, twice int GENERATED ALWAYS AS (2 * n) VIRTUAL)
= INSERT INTO data VALUES (1, 1), (9, 9)
= ALTER TABLE data ALTER twice SET EXPRESSION AS (3 * n)
= INSERT INTO data VALUES (2, 2), (8, 8)
= SELECT * FROM data
! UPDATE data SET id = 7 WHERE id = 1
= ALTER TABLE data ADD CHECK (n > 0)
= ALTER TABLE data ALTER twice SET EXPRESSION AS (4 * n)
= ALTER TABLE tickets ADD next_day int GENERATED ALWAYS AS (day + 1) VIRTUAL
= ALTER TABLE tickets ALTER next_day SET EXPRESSION AS (day + 2)
= ALTER TABLE latest ALTER next_day SET EXPRESSION AS (day + 3)
= SELECT * FROM latest
= SELECT * FROM early
= CREATE TABLE countries (code text, upper text GENERATED ALWAYS AS (upper(code)) VIRTUAL)
= INSERT INTO countries VALUES ('de')
= ALTER TABLE countries ALTER upper SET EXPRESSION AS (initcap(code))
= SELECT * FROM countries, data
