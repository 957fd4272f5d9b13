//! What routers and managers both do when they open a session with more rights than a user has.

/// The first statement of such a session. It undoes all that users have set with `ALTER DATABASE` and `ALTER ROLE`, except
/// for how times and money are written. The options of the login must have fixed `search_path` and `role` before.
pub const UNDO_USERS_SETTINGS: &str = "SELECT set_config(name, boot_val, false) FROM pg_settings \
    WHERE context = 'user' AND source IN ('database', 'user', 'database user') \
    AND name NOT IN ('TimeZone', 'timezone_abbreviations', 'lc_monetary')";

/// Keeps a superuser's polling out of the log and of `pg_stat_statements`, also if these are turned on later. Its errors
/// are still logged, and so is its DDL if statements were logged at its login.
///
/// It does nothing with `quartet.log_own_statements = on`, so that tests can search all statements for secrets.
pub const LOG_ONLY_DDL: &str = "SELECT set_config(name, quiet, false) FROM (VALUES \
    ('log_statement', CASE current_setting('log_statement') WHEN 'none' THEN 'none' ELSE 'ddl' END), \
    ('log_duration', 'off'), ('log_min_duration_statement', '-1'), ('pg_stat_statements.track', 'none')) AS own (name, quiet) \
    WHERE current_setting('quartet.log_own_statements', true) IS DISTINCT FROM 'on'";

/// A query for the OIDs of the relations on which an access level must have no privilege.
pub const DETOURS: &str = include_str!("detours.sql");

/// In the database `postgres`: a notification on this channel makes a manager look for missing extensions at once.
///
/// The `application_name` of its listening session is this name, a space, and the [`NOW_US`] at which its last complete
/// check began.
pub const EXTENSIONS_CHANNEL: &str = "quartet_extensions";
/// An expression for the server's time.
pub const NOW_US: &str = "(extract(epoch FROM clock_timestamp()) * 1000000)::bigint";

/// The first of the two keys of all advisory locks that routers take. A manager ends users' sessions that hold one.
pub const LOCK_KEY: u32 = 1_903_518_066;
