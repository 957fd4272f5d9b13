CREATE TABLE data (id bigint PRIMARY KEY, value text);
CREATE TABLE orders (
  customer int NOT NULL, number int NOT NULL, amount numeric(12,2), placed timestamptz, day date, note text,
  region text COLLATE "C", weight float8, paid boolean, tags text[], code char(5), span interval, PRIMARY KEY (customer, number)
);
CREATE TABLE items (customer int, number int, sku text, quantity smallint, price numeric);
CREATE TABLE people (name text PRIMARY KEY, age int);
CREATE TABLE events (id uuid PRIMARY KEY, kind text, body jsonb);
CREATE TABLE countries (code text PRIMARY KEY, name text);
CREATE TABLE plain (id serial PRIMARY KEY, x int);
INSERT INTO data VALUES (1, 'one'), (2, 'two'), (3, 'three'), (4, 'four'), (5, NULL), (6, 'six'), (7, 'seven'), (8, 'Äpfel'), (9, 'äpfel'), (10, 'two');
INSERT INTO orders VALUES (1, 1, 10.50, '2024-01-01 10:00+00', '2024-01-01', 'first', 'north', 1.5, true, '{a,b}', 'x', '1 day');
INSERT INTO orders VALUES (1, 2, 20.25, '2024-01-02 10:00+00', '2024-01-02', NULL, 'South', 2.5, false, '{}', 'y', '2 hours'), (2, 1, 5, '2024-02-01 00:30+02', '2024-02-01', 'b"q', 'north', NULL, true, NULL, 'x', NULL), (3, 1, NULL, NULL, NULL, '', 'south', 0.1, NULL, '{"a b"}', NULL, '1 month'), (4, 1, 100000000.01, '2023-12-31 23:59:59.123456+00', '2023-12-31', 'a\b', NULL, 0.2, false, '{a}', 'zz', '-1 day'), (5, 1, 0.01, '2024-06-30 12:00+00', '2024-06-30', 'Ünder', 'East', -1, true, '{x,y,z}', 'x', '00:00:01'), (6, 1, 33.33, '2024-01-01 10:00+00', '2024-01-01', 'under', 'east', 7, true, '{NULL}', 'y', '1 day'), (7, 3, -4.5, '2025-01-01 00:00+00', '2025-01-01', '_under', 'north', 1e100, false, NULL, 'x', '1 year');
INSERT INTO items VALUES (1, 1, 'pen', 3, 0.5), (1, 1, 'ink', 1, 7.25), (1, 2, 'pen', 10, 0.45), (2, 1, 'cup', 1, 5), (4, 1, 'car', 1, 100000000.01), (5, 1, 'nail', 100, 0.0001), (6, 1, 'pen', 2, NULL), (9, 9, 'none', NULL, 1);
INSERT INTO people VALUES ('Ada', 36), ('alan', 41), ('Grace', 85), ('émile', 20), ('Zoe', 20), ('linus', NULL);
INSERT INTO events VALUES ('a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', 'click', '{"x": 1}'), ('b0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', 'view', '{"x": [1, 2]}'), ('c0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', 'click', NULL);
INSERT INTO countries VALUES ('de', 'Germany'), ('fr', 'France'), ('xx', NULL);
INSERT INTO plain (x) VALUES (3), (1), (2);
