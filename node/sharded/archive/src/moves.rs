//! What routers and managers both know about the traces of a move in PostgreSQL.

/// WAL senders, slots and workers of an instance. Each subscription needs two of each.
pub const STREAMS: u16 = 128;

/// Records on a new shard that the move has switched to it. Until then, its manager creates no databases and archives no
/// WAL. No dump has the settings of `template0`.
pub const OPEN: &str = "ALTER DATABASE template0 SET quartet.opened = 'true'";
pub const IS_OPEN: &str = "SELECT EXISTS (SELECT FROM pg_db_role_setting JOIN pg_database ON oid = setdatabase \
    WHERE datname = 'template0' AND 'quartet.opened=true' = ANY (setconfig))";

/// Undoes what a move has done to a database.
pub const THAW: &str = "DO $$ BEGIN IF pg_catalog.to_regproc('quartet.thaw') IS NOT NULL THEN PERFORM quartet.thaw(); END IF; END $$";

/// Drops the slots of a move, or first ends their users. Repeat it until it returns no row. More conditions may follow.
pub const DROP_SLOTS: &str = "SELECT CASE WHEN active THEN pg_terminate_backend(active_pid)::text \
    ELSE pg_drop_replication_slot(slot_name)::text END \
    FROM pg_replication_slots WHERE slot_name ~ '^(quartet_move|pg_[0-9]+_sync)_'";

/// Drops the roles of a move. One that a user's code has made an owner stays, without its login and its rights.
pub const DISMISS: &str = "DO $$ DECLARE role regrole; granted regrole; BEGIN \
    FOR role IN SELECT oid FROM pg_roles WHERE rolname ~ '^quartet move ' LOOP BEGIN EXECUTE format('DROP ROLE %s', role); \
    EXCEPTION WHEN dependent_objects_still_exist THEN EXECUTE format('ALTER ROLE %s NOLOGIN NOBYPASSRLS NOREPLICATION', role); \
    FOR granted IN SELECT roleid FROM pg_auth_members WHERE member = role LOOP EXECUTE format('REVOKE %s FROM %s', granted, role); END LOOP; \
    END; END LOOP; END $$";
