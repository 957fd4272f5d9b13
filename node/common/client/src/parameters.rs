//! The parameters of PostgreSQL that users can set in a ShardedDatabase.

use std::collections::BTreeMap;

use serde_json::Value;

const VALUE_BYTES_MAX: usize = 1024;
/// Managers, routers and replicas need some of the connections.
const CONNECTIONS: std::ops::RangeInclusive<u32> = 50..=10_000;

/// Names that Quartet sets or relies on, with the reason. `*` stands for any ending.
const RESERVED: [(&str, &str); 6] = [
    (
        "include* config_file data_directory hba_file ident_file external_pid_file listen_addresses port \
         unix_socket_* cluster_name password_encryption ssl* logging_collector log_destination allow_alter_system",
        "Quartet manages the files, ports and logs of the server",
    ),
    (
        "fsync full_page_writes synchronous_commit data_sync_retry zero_damaged_pages ignore_* \
         allow_system_table_mods",
        "confirmed writes depend on it",
    ),
    (
        "wal_level hot_standby max_wal_senders max_replication_slots max_prepared_transactions primary_* \
         synchronous_standby_names recovery_* promote_trigger_file archive_* restore_command wal_sender_timeout \
         wal_receiver_* wal_retrieve_retry_interval idle_replication_slot_timeout",
        "Quartet manages replication. See spec.replication",
    ),
    (
        "min_wal_size max_wal_size wal_keep_size max_slot_wal_keep_size",
        "it follows spec.storage.size, so that the volume does not fill up",
    ),
    (
        "quartet.* session_replication_role event_triggers standard_conforming_strings client_encoding \
         default_transaction_read_only role session_authorization",
        "the routers rely on its default",
    ),
    ("idle_session_timeout", "it would close the connections of routers and managers"),
];

/// The entries of `postgresql.conf`, or the first wrong name with the reason. YAML makes numbers and booleans of some
/// values. Whether PostgreSQL knows a name and accepts its value is checked by each instance.
pub fn read(given: &BTreeMap<String, Value>) -> Result<BTreeMap<String, String>, (String, String)> {
    let mut parameters = BTreeMap::new();
    for (written, value) in given {
        let name = written.to_ascii_lowercase();
        let value = check(&name, value).map_err(|why| (written.clone(), why))?;
        if parameters.insert(name, value).is_some() {
            return Err((written.clone(), "is given twice: names are not case-sensitive".into()));
        }
    }
    Ok(parameters)
}

fn check(name: &str, value: &Value) -> Result<String, String> {
    let is_word = |word: &str| {
        word.starts_with(|c: char| c.is_ascii_alphabetic())
            && word.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    if name.len() > 127 || !name.splitn(2, '.').all(is_word) {
        return Err("is not the name of a parameter: use letters, digits, '_' and at most one '.'".into());
    }
    let matches =
        |pattern: &str| pattern.strip_suffix('*').map_or(name == pattern, |it| name.starts_with(it));
    if let Some((_, why)) = RESERVED.iter().find(|(names, _)| names.split_whitespace().any(matches)) {
        return Err(format!("cannot be set: {why}"));
    }
    let value = match value {
        Value::String(text) => text.trim_matches(['\r', '\n']).to_owned(),
        Value::Number(number) => number.to_string(),
        Value::Bool(on) => if *on { "on" } else { "off" }.to_owned(),
        _ => return Err("must be a text, a number or a boolean".into()),
    };
    if value.len() > VALUE_BYTES_MAX || value.contains(['\r', '\n', '\0']) {
        return Err(format!("must be one line of at most {VALUE_BYTES_MAX} bytes"));
    }
    if name == "max_connections" && !value.trim().parse().is_ok_and(|number| CONNECTIONS.contains(&number)) {
        return Err(format!("must be between {} and {}", CONNECTIONS.start(), CONNECTIONS.end()));
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn of(given: Value) -> Result<BTreeMap<String, String>, (String, String)> {
        read(&serde_json::from_value(given).unwrap())
    }

    #[test]
    fn values_are_read_as_yaml_gives_them() {
        let read =
            of(json!({"TimeZone": "UTC\n", "jit": false, "random_page_cost": 1.1, "pg_trgm.x": 2})).unwrap();
        assert_eq!(
            json!(read),
            json!({"timezone": "UTC", "jit": "off", "random_page_cost": "1.1", "pg_trgm.x": "2"})
        );
    }

    #[test]
    fn wrong_entries_are_refused_by_name() {
        for (name, value, why) in [
            ("FSync", json!("off"), "cannot be set"),
            ("include_if_exists", json!("/etc/passwd"), "cannot be set"),
            ("quartet.session", json!("direct"), "cannot be set"),
            ("a = 1\nfsync", json!("off"), "not the name"),
            ("work_mem", json!("1MB\nfsync = off"), "one line"),
            ("work_mem", json!(["1MB"]), "must be a text"),
            ("max_connections", json!(5), "between 50 and 10000"),
        ] {
            let refused = of(json!({name: value})).unwrap_err();
            assert!(refused.0 == name && refused.1.contains(why), "{refused:?}");
        }
        assert!(of(json!({"jit": "on", "JIT": "off"})).unwrap_err().1.contains("twice"));
    }
}
