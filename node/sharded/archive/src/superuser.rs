//! What routers and managers both do when they open a session with more rights than a user has.

/// The first statement of such a session. It undoes all that users have set with `ALTER DATABASE` and `ALTER ROLE`, except
/// for how times and money are written. The options of the login must have fixed `search_path` and `role` before.
pub const UNDO_USERS_SETTINGS: &str = "SELECT set_config(name, boot_val, false) FROM pg_settings \
    WHERE context = 'user' AND source IN ('database', 'user', 'database user') \
    AND name NOT IN ('TimeZone', 'timezone_abbreviations', 'lc_monetary')";

/// A query for the OIDs of the relations on which an access level must have no privilege.
pub const DETOURS: &str = include_str!("detours.sql");

/// In the database `postgres`: a notification on this channel makes a manager look for missing extensions at once.
///
/// The `application_name` of its listening session is this name, a space, and the [`NOW_US`] at which its last complete
/// check began.
pub const EXTENSIONS_CHANNEL: &str = "quartet_extensions";
/// An expression for the server's time.
pub const NOW_US: &str = "(extract(epoch FROM clock_timestamp()) * 1000000)::bigint";
