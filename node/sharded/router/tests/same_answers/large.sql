-- More rows than the router holds, and than the 64 MiB that it may buffer. The format is that of statements.sql.
= CREATE TYPE mood AS ENUM ('low', 'high')
= CREATE TABLE tickets (id int PRIMARY KEY, gone int, kind mood, tags text[], body text)
= ALTER TABLE tickets DROP gone
= INSERT INTO tickets SELECT n, 'high', ARRAY[n::text], repeat(md5(n::text), 100) FROM generate_series(1, 24000) n
= SELECT md5(string_agg(t::text, '' ORDER BY id)) FROM tickets t
= SELECT id, kind, body FROM tickets ORDER BY body OFFSET 23998
= SELECT count(DISTINCT left(body, 900)) FROM tickets
= SELECT count(*) FROM tickets a JOIN tickets b ON a.id = b.id + 1 WHERE a.kind = 'high' AND b.kind = 'high'
= SHOW enable_nestloop
= INSERT INTO countries SELECT id, body FROM tickets WHERE id <= 3000
= BEGIN READ ONLY
= DECLARE sorted CURSOR WITH HOLD FOR SELECT row_number() OVER (ORDER BY id), tags, length(body) FROM tickets ORDER BY id
= MOVE 5 sorted
= COMMIT
= FETCH 3 sorted
= MOVE ALL sorted
= CLOSE sorted
= SELECT count(*) FROM pg_cursors WHERE name LIKE 'quartet%'
= UPDATE data SET value = md5(t.body) FROM tickets t WHERE t.id = data.id + 1 AND t.id < 3000
= SELECT * FROM data
= SELECT count(*) FROM tickets JOIN countries ON code = id::text AND name = body
= INSERT INTO items (customer, number) SELECT id, id % 1000 FROM tickets WHERE id <= 3000
= UPDATE items SET sku = (SELECT md5(t::text) FROM tickets t WHERE t.id = number AND t.id < 2000)
= SELECT count(sku), md5(string_agg(sku, '' ORDER BY customer, sku)) FROM items
