-- A subscription needs 20 s to copy this table, and then hangs in its last row.
CREATE FUNCTION delay(id int) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF current_setting('session_replication_role') = 'replica' THEN
        RAISE LOG 'copying row %', id;
        PERFORM pg_sleep(CASE id WHEN 100 THEN 3600 ELSE 0.2 END);
    END IF;
    RETURN true;
END $$;
CREATE TABLE slow (id int PRIMARY KEY CHECK (delay(id)));
INSERT INTO slow SELECT generate_series(1, 100);
