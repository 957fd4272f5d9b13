-- Reads
TABLE home
TABLE countries
TABLE pg_class
TABLE recent
SELECT a FROM orders FOR UPDATE

-- Changes
INSERT INTO orders VALUES (11, 1), (12, 2)
INSERT INTO orders (a, k) VALUES (1, 1), (2, 21) ON CONFLICT (k) DO UPDATE SET a = 0 RETURNING b
INSERT INTO tickets (a) VALUES (1)
INSERT INTO orders (k, a) SELECT k, '1' FROM home
UPDATE orders SET a = a + 1
DELETE FROM orders o USING items i WHERE i.k = o.k
UPDATE countries SET a = 1
UPDATE countries SET a = random()
UPDATE orders SET a = nextval('numbers')
WITH gone AS (DELETE FROM orders RETURNING k) TABLE gone
DELETE FROM recent

-- Stored code
SELECT twice(a) FROM orders WHERE k = 11
SELECT numbered() FROM orders WHERE k = 11
SELECT compiled(a) FROM orders WHERE k = 11
SELECT ### a FROM orders WHERE k = 11
SELECT total()
CALL run('SELECT 1')
SELECT set_config('app.' || 'x', '', false)

-- Commands
ALTER TABLE orders ADD c int DEFAULT 1 CHECK (c > 0)
ALTER TABLE orders ALTER k TYPE text
ALTER TABLE orders ALTER a TYPE int USING numbered()
CREATE UNIQUE INDEX CONCURRENTLY ON orders (k, a) WHERE b > 0
CREATE UNIQUE INDEX CONCURRENTLY ON orders (a)
DO 'BEGIN CREATE TYPE mood AS ENUM (); EXCEPTION WHEN duplicate_object THEN NULL; END'
PREPARE TRANSACTION 'x'
