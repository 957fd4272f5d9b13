-- Stored code with quartet.key, views and partitions. The format is that of statements.sql.
= CREATE FUNCTION value_of(wanted bigint) RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT value FROM data WHERE id = wanted); END'
= CREATE PROCEDURE put(key bigint) LANGUAGE plpgsql AS $$ BEGIN INSERT INTO data SELECT key, max(name) FROM countries; END $$
= CREATE PROCEDURE draw(key bigint) LANGUAGE sql AS $$ INSERT INTO data VALUES (key, nextval('plain_id_seq')) $$
! SELECT value_of(7)
! SET quartet.key = '7'
= BEGIN
= SET LOCAL quartet.key = '7'
> SET LOCAL quartet.table = 'public.Data'
= SELECT value_of(7)
= CALL put(11)
= DO $$ BEGIN UPDATE data SET value = 'x' WHERE id = 8; END $$
= INSERT INTO plain (x) VALUES (7) RETURNING id
= SAVEPOINT s
! CALL put(0 + 1)
= ROLLBACK TO s
= CALL draw(12)
= SELECT value_of(12)
! SELECT value_of(2)
= ROLLBACK TO s
! UPDATE data SET value = '' WHERE id = 1
= ROLLBACK TO s
! DELETE FROM data WHERE id = 7 OR id = ANY ('{2,8}')
= ROLLBACK TO s
! TRUNCATE data
= ROLLBACK TO s
= SELECT set_config('quartet.key', '1', true)
= SELECT value_of(1) FROM generate_series(1, 9)
= ROLLBACK TO s
= SELECT value_of(8)
= SET LOCAL quartet.key = ''
= SELECT * FROM data
= COMMIT
-- Shard 0 has a plan of the function from the transaction.
! DO $$ BEGIN EXECUTE 'SELECT value' || '_of(7)'; END $$

= CREATE TABLE tickets (id int, number serial, day date NOT NULL DEFAULT '2030-01-01') PARTITION BY RANGE (day)
= CREATE TABLE tickets_30 PARTITION OF tickets FOR VALUES FROM ('2030-01-01') TO ('2031-01-01')
= CREATE TABLE tickets_31 (LIKE tickets INCLUDING ALL)
= ALTER TABLE tickets ATTACH PARTITION tickets_31 FOR VALUES FROM ('2031-01-01') TO ('2032-01-01')
= INSERT INTO tickets (id, day) SELECT n, date '2030-01-01' + 40 * n FROM generate_series(1, 16) n
= INSERT INTO tickets_30 (id) VALUES (1), (2), (3), (4)
= SELECT * FROM tickets_31
= SELECT tableoid::regclass::text AS part, count(*) FROM tickets GROUP BY 1 ORDER BY part DESC
= SELECT tableoid::regclass::text, max(number) FROM tickets GROUP BY tableoid HAVING count(*) > 1
= SELECT t.tableoid::regclass::text, count(*) FROM tickets t JOIN countries ON true GROUP BY t.tableoid::regclass
! SELECT tableoid, count(*) FROM tickets GROUP BY 1
! SELECT tableoid::regclass::oid, count(*) FROM tickets GROUP BY tableoid
! SELECT tableoid::regclass, id FROM tickets GROUP BY 1, 2 ORDER BY 2
! CREATE UNIQUE INDEX ON tickets_31 (number)
! DO $$ BEGIN DELETE FROM tickets_31; END $$
! DO $$ BEGIN EXECUTE 'TRUNCATE tickets_31'; END $$
= ALTER TABLE tickets DETACH PARTITION tickets_31
= SELECT * FROM tickets_31
= SELECT * FROM tickets
= ALTER TABLE tickets ATTACH PARTITION tickets_31 DEFAULT
= TRUNCATE tickets_31
= DROP TABLE tickets_31

= CREATE VIEW first_tickets AS SELECT number AS id, id AS owner, id * 2 AS twice FROM tickets WHERE id < 20 WITH CHECK OPTION
= INSERT INTO first_tickets (owner) VALUES (5), (6), (7), (8) RETURNING *
= INSERT INTO first_tickets VALUES (100, 1), (101, 2), (102, 3), (103, 4)
= INSERT INTO first_tickets VALUES (104, 21)
= UPDATE first_tickets SET id = id + 1000 WHERE id > 100
= DELETE FROM first_tickets WHERE owner = 3 OR id = 2 RETURNING *
= CREATE VIEW owners AS SELECT id FROM tickets
! INSERT INTO owners VALUES (1)
= CREATE VIEW odd AS SELECT owner AS who, id FROM first_tickets WHERE owner % 2 = 1
= CREATE VIEW odder AS TABLE odd
= INSERT INTO odder (who) VALUES (9), (11), (13), (14) RETURNING *
= INSERT INTO odder VALUES (21, 1)
= UPDATE odder SET id = -id WHERE who > 5 RETURNING *
= DELETE FROM odd WHERE who = 11 OR id = 1100 RETURNING *
= CREATE VIEW all_owners AS TABLE owners
! INSERT INTO all_owners VALUES (1)
= SELECT * FROM tickets

-- Objects that involve no distributed table
= CREATE MATERIALIZED VIEW sums AS SELECT x, count(*) FROM plain GROUP BY x
= CREATE UNIQUE INDEX ON sums (x)
= DO $$ BEGIN INSERT INTO plain (x) VALUES (8); COMMIT; INSERT INTO plain (x) VALUES (9); ROLLBACK; END $$
= REFRESH MATERIALIZED VIEW CONCURRENTLY sums
= SELECT * FROM sums JOIN data ON id = x
! CREATE MATERIALIZED VIEW parts AS TABLE data
= CREATE RULE keep AS ON DELETE TO plain DO INSTEAD NOTHING
= DELETE FROM plain
! CREATE RULE keep AS ON DELETE TO data DO INSTEAD NOTHING
= BEGIN ISOLATION LEVEL REPEATABLE READ
= UPDATE data SET value = 'y'
= COMMIT AND CHAIN
= DELETE FROM data
= ROLLBACK AND CHAIN
= SHOW transaction_isolation
= COMMIT
= COMMIT AND CHAIN
= SELECT * FROM data
