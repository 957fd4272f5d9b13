//! Hands restored data over to the new resource, before a server accepts clients.

use std::fmt::Write;

use quartet_client::galera::Settings;

use super::OWN_TABLES;

/// The passwords of the earlier resource's users stop working. [`super::make`] then sets the new ones, and drops users
/// that the new resource does not list. The system accounts log in only through the socket, as in a new cluster. The
/// table is updated directly because account statements do not work with `--bootstrap`.
///
/// The revision of the earlier resource says nothing about the settings of the new one.
const STATEMENTS: [&str; 3] = [
    "UPDATE mysql.global_priv SET Priv = JSON_REMOVE(JSON_SET(Priv, '$.plugin', 'mysql_native_password', \
     '$.authentication_string', '*THISISNOTAVALIDPASSWORDTHATCANBEUSEDHERE'), '$.auth_or') \
     WHERE Host = '%' AND BINARY RTRIM(User) IN (SELECT BINARY name FROM quartet.users)",
    "UPDATE mysql.global_priv SET Priv = JSON_REMOVE(JSON_SET(Priv, '$.plugin', 'unix_socket', \
     '$.authentication_string', ''), '$.auth_or') WHERE Host = 'localhost' AND User IN ('root', 'mysql')",
    "DELETE FROM quartet.revision",
];

/// Input for `mariadbd --bootstrap`. It also records `initSql` as finished in each restored database. One that the
/// backup has interrupted keeps its record, and continues.
pub(crate) fn script(settings: &Settings) -> String {
    let mut script = "SET SESSION sql_mode = 'NO_ENGINE_SUBSTITUTION';\n".to_owned();
    // Writing to a String cannot fail.
    for statement in OWN_TABLES.iter().chain(&STATEMENTS) {
        let _ = writeln!(script, "{statement};");
    }
    for database in settings.databases.iter().filter(|database| database.init_sql.is_some()) {
        let name = database.name.bytes().fold(String::new(), |hex, byte| format!("{hex}{byte:02x}"));
        let _ = writeln!(
            script,
            "INSERT IGNORE INTO quartet.initialised (`database`, sha256, finished) SELECT SCHEMA_NAME, '', TRUE \
             FROM information_schema.SCHEMATA WHERE BINARY SCHEMA_NAME = x'{name}';"
        );
    }
    script
}
