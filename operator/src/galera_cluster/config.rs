//! Parses `spec.config`, the user's part of my.cnf. The result has only lines for `[mysqld]`, and none that the
//! operator sets.

use std::ops::RangeInclusive;

/// Sections that the server reads.
const SECTIONS: [&str; 5] = ["mysqld", "mariadbd", "mariadb", "server", "galera"];
/// Fewer leave no room for the connections of the member's manager.
const CONNECTIONS: RangeInclusive<u32> = 20..=10_000;
/// Only this name is accepted. Its abbreviations and prefixes are [`RESERVED`].
const TABLE_NAMES: &str = "lower_case_table_names";
/// Settings on which data safety or the operation of the cluster depends, and the field to use instead, if there is
/// one.
const RESERVED: [(&str, &str); 32] = [
    ("innodb_buffer_pool_size", "spec.server.bufferPoolSize"),
    ("innodb_snapshot_isolation", "spec.server.snapshotIsolation"),
    ("autocommit", ""),
    ("binlog_format", ""),
    ("bind_address", ""),
    ("bootstrap", ""),
    ("datadir", ""),
    ("default_storage_engine", ""),
    ("innodb", ""),
    ("innodb_autoinc_lock_mode", ""),
    ("innodb_data_file_path", ""),
    ("innodb_data_home_dir", ""),
    ("innodb_doublewrite", ""),
    ("innodb_flush_log_at_trx_commit", ""),
    ("innodb_force_recovery", ""),
    ("innodb_log_group_home_dir", ""),
    ("innodb_page_size", ""),
    ("innodb_read_only", ""),
    ("innodb_undo_directory", ""),
    ("log_error", ""),
    (TABLE_NAMES, "a line with its full name and no prefix"),
    ("pid_file", ""),
    ("plugin_wsrep_provider", ""),
    ("port", ""),
    ("read_only", ""),
    ("secure_file_priv", ""),
    ("skip_grant_tables", ""),
    ("skip_name_resolve", ""),
    ("skip_networking", ""),
    ("socket", ""),
    ("unix_socket", ""),
    ("user", ""),
];
/// Galera settings that users may set.
const GALERA: [&str; 10] = [
    "wsrep_debug",
    "wsrep_dirty_reads",
    "wsrep_log_conflicts",
    "wsrep_max_ws_rows",
    "wsrep_max_ws_size",
    "wsrep_retry_autocommit",
    "wsrep_slave_threads",
    "wsrep_sync_wait",
    "wsrep_trx_fragment_size",
    "wsrep_trx_fragment_unit",
];

/// Settings with which members have different data, and nobody notices. Each has the values that are safe, and advice.
const DIVERGING: [(&str, &[&str], &str); 16] = [
    ("binlog_do_db", &[], FILTER),
    ("binlog_ignore_db", &[], FILTER),
    ("replicate_do_db", &[], FILTER),
    ("replicate_do_table", &[], FILTER),
    ("replicate_ignore_db", &[], FILTER),
    ("replicate_ignore_table", &[], FILTER),
    ("replicate_rewrite_db", &[], FILTER),
    ("replicate_wild_do_table", &[], FILTER),
    ("replicate_wild_ignore_table", &[], FILTER),
    ("slave_exec_mode", &["STRICT"], "a member must not skip a change that it cannot apply"),
    ("slave_skip_errors", &["OFF"], "a member must not skip a change that it cannot apply"),
    ("slave_type_conversions", &[""], "a member must not convert the values that it receives"),
    ("slave_run_triggers_for_rbr", &["NO"], "triggers must run only on the member that a client writes to"),
    ("secure_timestamp", &["NO"], "all members must use the time of the client's statement"),
    ("enforce_storage_engine", &["", "InnoDB"], "only InnoDB is replicated"),
    ("init_file", &[], "each member would run the file by itself. Use spec.databases[].initSql"),
];
const FILTER: &str =
    "each member needs all changes. To limit a replica outside of the cluster, set a filter there";
/// The server accepts any number of these before a name, in any order.
const PREFIXES: [&str; 6] = ["loose_", "skip_", "disable_", "enable_", "maximum_", "autoset_"];

/// Returns an error for each rejected line.
pub(super) fn faults(text: &str) -> Vec<String> {
    let fault = |(number, line): (u32, &str)| {
        let why = match setting(line) {
            Ok(setting) => divergence(&setting?)?,
            Err(why) => why,
        };
        Some(format!("line {number}: {why}"))
    };
    (1..).zip(lines(text)).filter_map(fault).collect()
}

/// Returns one line per setting of an accepted spec.
///
/// It keeps a setting of [`DIVERGING`] that an earlier release has accepted. The members may differ already, and without
/// that setting the majority would replace the data of the others. The user must decide whose data to keep.
pub(super) fn settings(text: &str) -> String {
    lines(text).filter_map(|line| Some(setting(line).ok()?? + "\n")).collect()
}

pub(super) fn has_lower_case_names(text: &str) -> bool {
    let settings = settings(text);
    settings.lines().rev().find_map(|line| line.strip_prefix(TABLE_NAMES)) == Some(" = 1")
}

fn lines(text: &str) -> impl Iterator<Item = &str> {
    quartet_input::text::unmarked(text).lines().map(str::trim)
}

/// Returns `NAME = VALUE` with the name as in the MariaDB documentation, or None if the line has no setting.
fn setting(line: &str) -> Result<Option<String>, String> {
    if line.is_empty() || line.starts_with(['#', ';']) {
        return Ok(None);
    }
    if let Some(section) = line.strip_prefix('[').and_then(|line| line.split(']').next()) {
        // A section with a version, like [mariadb-10.11], is rejected: only that version reads it, and an upgrade would
        // drop the settings.
        let known = SECTIONS.contains(&section.trim().to_ascii_lowercase().as_str());
        let why = || format!("[{section}] is not allowed; use only [mysqld]");
        return if known { Ok(None) } else { Err(why()) };
    }
    let (name, value) = line.split_once('=').map_or((line, None), |(name, value)| (name, Some(value.trim())));
    let name = name.trim().to_ascii_lowercase().replace('-', "_");
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.')) {
        return Err(format!("\"{line}\" is not NAME=VALUE"));
    }
    if name.trim_start_matches("loose_") == TABLE_NAMES {
        return match value.map(unquoted) {
            Some(value @ ("0" | "1")) => Ok(Some(format!("{TABLE_NAMES} = {value}"))),
            _ => Err(format!("{TABLE_NAMES} must be 0 or 1")),
        };
    }
    if let Some((own, field)) = reserved(&name) {
        let instead = if field.is_empty() { "the operator; remove this line" } else { field };
        return Err(format!("{own} is set by {instead}"));
    }
    if name == "max_connections" {
        let number =
            value.and_then(|value| value.split(['#', ' ']).next()?.trim_matches(['"', '\'']).parse().ok());
        if number.is_none_or(|number| !CONNECTIONS.contains(&number)) {
            let (least, most) = (CONNECTIONS.start(), CONNECTIONS.end());
            return Err(format!("max_connections must be between {least} and {most}"));
        }
    }
    Ok(Some(value.map_or(name.clone(), |value| format!("{name} = {value}"))))
}

/// The reserved setting that `name` refers to, and the field to use instead.
fn reserved(name: &str) -> Option<(&str, &'static str)> {
    meanings(name).find_map(|name| {
        let is_galera = name.starts_with("wsrep") && !GALERA.contains(&name);
        let ours = RESERVED
            .iter()
            .filter(|(own, _)| own.starts_with(name))
            .min_by_key(|(own, _)| own.len())
            .copied();
        ours.or(is_galera.then_some((name, "")))
    })
}

/// Why this result of [`setting`] would make the members differ.
fn divergence(setting: &str) -> Option<String> {
    let (name, value) =
        setting.split_once(" = ").map_or((setting, None), |(name, value)| (name, Some(value)));
    let (known, safe_values, advice) =
        meanings(name).find_map(|name| DIVERGING.iter().find(|(known, ..)| known.starts_with(name)))?;

    // Most prefixes replace the value.
    let is_plain = known.starts_with(name.trim_start_matches("loose_"));
    let is_safe = is_plain
        && value
            .is_some_and(|value| safe_values.iter().any(|safe| safe.eq_ignore_ascii_case(unquoted(value))));
    (!is_safe).then(|| format!("{known} would make the members differ: {advice}; remove this line"))
}

/// The names, or beginnings of names, that the server may take this one for. It ignores what comes before a dot.
fn meanings(name: &str) -> impl Iterator<Item = &str> {
    let after_dot = name.split_once('.').map_or(name, |(_, rest)| rest);
    std::iter::successors(Some(after_dot), |&name| {
        PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix))
    })
    .filter(|name| !name.is_empty())
}

fn unquoted(value: &str) -> &str {
    value.split('#').next().unwrap_or_default().trim().trim_matches(['"', '\''])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_of_my_cnf_is_accepted_in_any_common_format() {
        let text = "\u{feff}# tuned\r\n[MySQLd]\r\nMax-Connections=500 # peak\r\n\r\n; more\r\nsql_mode = \"A,B\"\r\n\
                    skip-log-bin\r\nWSREP_slave_threads=4\r\n\t innodb-io-capacity = 2000\r\n[mariadb]";
        let wanted = "max_connections = 500 # peak\nsql_mode = \"A,B\"\nskip_log_bin\nwsrep_slave_threads = 4\n\
                        innodb_io_capacity = 2000\n";
        assert_eq!((settings(text).as_str(), faults(text)), (wanted, vec![]));
        assert_eq!(settings("\n"), "");
    }

    #[test]
    fn reserved_and_invalid_settings_are_rejected_with_a_reason() {
        for (line, why) in [
            ("datadir=/tmp", "line 2: datadir is set by the operator; remove this line"),
            ("innodb-flush-log-at-trx-commit=0", "innodb_flush_log_at_trx_commit is set"),
            ("innodb_flush_log_at_trx=0", "innodb_flush_log_at_trx_commit is set"),
            ("loose-skip-innodb-doublewrite", "innodb_doublewrite is set"),
            ("skip-loose-binlog-format=MIXED", "binlog_format is set"),
            ("cache.datadir=/tmp", "datadir is set"),
            ("Innodb_Buffer_Pool_Size=1G", "is set by spec.server.bufferPoolSize"),
            ("wsrep_provider_options=gcs.fc_limit=1", "wsrep_provider_options is set"),
            ("disable-wsrep-on", "wsrep_on is set"),
            ("lower_case_table_names=2", "lower_case_table_names must be 0 or 1"),
            ("lower_case_table_names", "lower_case_table_names must be 0 or 1"),
            ("lower_case_table=1", "a line with its full name"),
            ("skip-lower-case-table-names", "a line with its full name"),
            ("max_connections=5", "max_connections must be between 20 and 10000"),
            ("max_connections=1000000", "max_connections must be between 20 and 10000"),
            ("max_connections: 500", "is not NAME=VALUE"),
            ("!include /etc/my.cnf", "is not NAME=VALUE"),
            ("[client]", "[client] is not allowed"),
        ] {
            let wrong = faults(&format!("long_query_time=1\n{line}")).join("; ");
            assert!(wrong.contains(why), "{line}: {wrong}");
        }
    }

    #[test]
    fn settings_that_make_members_differ_are_rejected_in_every_spelling() {
        for (name, ..) in DIVERGING {
            let abbreviated = &name[..name.len() - 1];
            for spelling in [name, abbreviated, &name.to_uppercase(), &name.replace('_', "-")] {
                for prefix in
                    ["", "loose-", "loose_loose_", "enable-", "maximum-loose-", "skip_", "x.", "x.loose-"]
                {
                    let wrong = faults(&format!("{prefix}{spelling} = blog")).concat();
                    assert!(wrong.contains(&format!("{name} would make")), "{prefix}{spelling}: {wrong}");
                }
            }
        }
        assert_eq!(faults("enable-slave-exec-mode = STRICT\nslave-skip-errors").len(), 2);

        let harmless = "slave_exec_mode = 'strict' # default\nloose-slave-skip-errors=OFF\nslave_type_conversions=\n\
                        binlog_row_metadata = FULL\nreplicate_annotate_row_events\ninit_connect = 'SET NAMES utf8mb4'\n\
                        hot.key_buffer_size = 1M\nskip_slave_start";
        assert_eq!(faults(harmless), [""; 0]);
    }
}
