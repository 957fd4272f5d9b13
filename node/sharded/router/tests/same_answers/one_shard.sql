-- What needs one shard, and what Quartet owns. The format is that of statements.sql.
= CREATE MATERIALIZED VIEW sums AS SELECT customer, sum(amount) FROM orders GROUP BY 1
= DELETE FROM orders WHERE customer = 1
= REFRESH MATERIALIZED VIEW sums
= TABLE sums
= CREATE TABLE jobs (queue text) PARTITION BY LIST (queue)
= CREATE FUNCTION add_queue(name text) RETURNS int LANGUAGE plpgsql AS $$ BEGIN EXECUTE format('CREATE TABLE %I PARTITION OF jobs FOR VALUES IN (%1$L)', name); RETURN 1; END $$
= SELECT add_queue('mail')
= CREATE PROCEDURE fill() LANGUAGE plpgsql AS $$ BEGIN EXECUTE 'INSERT INTO jobs VALUES (''mail'')'; COMMIT; RAISE 'late'; END $$
= CALL fill()
= ALTER TABLE jobs DETACH PARTITION mail CONCURRENTLY
= TABLE mail
= CREATE RULE keep AS ON DELETE TO data DO INSTEAD NOTHING
= DELETE FROM data
= SELECT count(*) FROM pg_cursors
= PREPARE one (int) AS SELECT * FROM data WHERE id = $1
= CREATE TEMP TABLE picked AS EXECUTE one (2)
= TABLE picked
= DROP TABLE picked, mail
= SELECT 1 AS n INTO numbers UNION SELECT 2
= ALTER DATABASE postgres SET work_mem = '7MB'
! ALTER DATABASE postgres SET client_encoding = 'LATIN1'
! ALTER DATABASE postgres SET quartet.session = 'routed'
! ALTER DATABASE postgres CONNECTION LIMIT 0
! ALTER DATABASE postgres RENAME TO other
! ALTER ROLE app PASSWORD 'x'
> BEGIN
> CREATE TABLE undone ()
! PREPARE TRANSACTION 'x'
= TABLE undone
