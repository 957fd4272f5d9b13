-- Runs on the source, without a client, and removes the import's publications, slots and triggers when they could do harm or are
-- no longer used. So the source is safe while the importing side is down, and after it was deleted.
DO $watchdog$
DECLARE
    used timestamptz := clock_timestamp();
    checked timestamptz := used;
    is_due boolean := {AT_ONCE};
    is_unpublished boolean := false;
    publication name;
BEGIN
    PERFORM set_config(name, '0', false) FROM pg_settings WHERE name = 'client_connection_check_interval';
    RAISE INFO 'quartet waits';
    WHILE NOT is_due LOOP
        -- A long transaction would hold back VACUUM.
        COMMIT;
        -- Updates fail while a table without a key is published, so this checks as often as 2 % of a core allow.
        PERFORM pg_sleep_for(least('1 s', greatest('50 ms', 50 * (clock_timestamp() - checked))));
        checked := clock_timestamp();
        IF EXISTS (SELECT FROM {SLOTS} AND active) THEN
            used := clock_timestamp();
        END IF;
        is_due := clock_timestamp() - used > interval '5 min'
            OR EXISTS (SELECT FROM {SLOTS} AND pg_current_wal_lsn() - restart_lsn > {WAL_BYTES})
            OR NOT EXISTS (SELECT FROM pg_publication WHERE pubname = '{NAME}')
            OR EXISTS ({UNIDENTIFIED});
    END LOOP;

    WHILE NOT is_unpublished OR EXISTS (SELECT FROM {SLOTS}) LOOP
        -- A migration may have locked the publications, through the trigger. The slots must not wait for its end.
        BEGIN
            FOR publication IN SELECT pubname FROM pg_publication WHERE pubname ~ '^{STREAMS}$' ORDER BY oid LOOP
                EXECUTE format('DROP PUBLICATION IF EXISTS %I', publication);
            END LOOP;
            IF EXISTS (SELECT FROM pg_event_trigger WHERE evtname = '{NAME}') THEN
                DROP EVENT TRIGGER IF EXISTS {NAME}_start, {NAME};
            END IF;
            is_unpublished := true;
        EXCEPTION WHEN lock_not_available THEN NULL;
        END;
        COMMIT;

        BEGIN
            PERFORM CASE WHEN active THEN pg_terminate_backend(active_pid)::text ELSE pg_drop_replication_slot(slot_name)::text END FROM {SLOTS};
        EXCEPTION WHEN object_in_use OR undefined_object THEN NULL;
        END;
        PERFORM pg_sleep(0.02);
    END LOOP;

    IF to_regnamespace('"{NAME} trigger"') IS NOT NULL THEN
        DROP SCHEMA "{NAME} trigger" CASCADE;
    END IF;
END $watchdog$
