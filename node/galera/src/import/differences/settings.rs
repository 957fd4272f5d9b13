//! Compares all global variables of both servers. They are the defaults of every session: MariaDB has none for a user
//! or a database.

use std::collections::BTreeMap;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use quartet_client::import::Difference;

const VARIABLES: &str = "SELECT LOWER(VARIABLE_NAME), IFNULL(GLOBAL_VALUE, ''), COMMAND_LINE_ARGUMENT IS NOT NULL, \
    GLOBAL_VALUE <=> DEFAULT_VALUE FROM information_schema.SYSTEM_VARIABLES WHERE VARIABLE_SCOPE <> 'SESSION ONLY'";
const VALUE_CHARS_MAX: usize = 300;
/// The years in which two time zones must have the same offsets.
const YEARS: std::ops::Range<u16> = 2015..2037;

/// Variables that decide no answer. `*` at either end stands for any text.
const IGNORED: [&str; 6] = [
    // Identity, files and network.
    "basedir datadir *tmpdir *_dir *_directory *_path *_filename pid_file socket *port hostname bind_address license \
     server_id server_uid version_* protocol_version have_* ssl_* tls_* tcp_* net_* back_log *connect_timeout proxy_* \
     skip_name_resolve skip_networking host_cache_size max_connect_errors extra_* plugin_* large_* *core* \
     require_secure_transport lower_case_file_system ignore_db_dirs redirect_url",
    // Replication, and the switch with which people stop the source's writers.
    "*binlog* gtid_* *slave* rpl_* replicate_* *relay_log* report_* *master* wsrep_* read_only *_read_only",
    // Logs and statistics.
    "log_* *_log *_log_file sql_log_* expire_logs_days long_query_time slow_* min_examined_row_limit performance_schema* \
     profiling* userstat server_audit_* feedback_* max_digest_length progress_report_time innodb_monitor_* innodb_status_* \
     innodb_print_* innodb_deadlock_report innodb_cmp_*",
    // Speed, memory and storage.
    "*cache* *buffer* *_buff_size *_block_size *_prealloc_size thread_* *_threads open_files_limit *optimizer_* histogram_* \
     analyze_* use_stat_tables eq_range_* in_predicate_* max_rowid_filter_size max_length_for_sort_data max_seeks_for_key \
     tmp_* max_tmp_* big_tables metadata_locks_* deadlock_* flush* sync_* locked_in_memory *encrypt* *key_management* \
     *compression* innodb_log_* innodb_flush* innodb_adaptive_* innodb_io_* innodb_lru_* innodb_max_* innodb_purge_* \
     innodb_stats_* *undo* innodb_use_* innodb_old_* *read_ahead* innodb_defragment* innodb_doublewrite innodb_file_per_table \
     innodb_open_files innodb_autoextend_increment innodb_checksum_algorithm innodb_fast_shutdown innodb_fill_factor \
     innodb_linux_aio innodb_numa_interleave *spin* innodb_buf_dump_* innodb_online_alter_* innodb_fatal_* innodb_alter_copy_bulk",
    // Other engines, and the rules for passwords, which are not imported.
    "aria_* myisam_* delay* concurrent_insert low_priority_updates *password* secure_auth cracklib_* pam_* gssapi_*",
    // They repeat other variables, or each client sets them.
    "character_set_client character_set_connection character_set_database character_set_results collation_connection \
     collation_database storage_engine system_time_zone auto_increment_offset",
];
/// Exceptions to [`IGNORED`].
const NEVER_IGNORED: [&str; 2] = ["wsrep_on", "wsrep_sync_wait"];
/// With another value, the same statements can show or lose rows without an error: a session has other roles, a delete
/// cascades, `ROLLBACK` undoes nothing, or history is read.
const BLOCKING: [&str; 4] = ["init_connect", "foreign_key_checks", "autocommit", "system_versioning_asof"];
/// A higher limit refuses nothing that the source allows.
const LIMITS: [&str; 2] = ["max_allowed_packet", "max_connections"];
/// `spec.config` cannot change these, or members need their values.
const FIXED: &str = "version autocommit default_storage_engine enforce_storage_engine \
    init_file innodb_page_size innodb_force_recovery innodb_strict_mode \
    secure_file_priv secure_timestamp skip_grant_tables";

struct Variable {
    value: String,
    /// Equal values have equal effects.
    effect: String,
    /// It can be set in my.cnf.
    is_option: bool,
    is_default: bool,
}

pub(super) async fn compare(source: &mut Conn, copy: &mut Conn) -> Result<Vec<Difference>, Error> {
    let theirs = read(source).await?;
    let ours = read(copy).await?;

    let mut found = Vec::new();
    for (name, their) in theirs.iter().filter(|(name, _)| !is_ignored(name)) {
        let message = match ours.get(name) {
            Some(our) if our.effect == their.effect || is_higher_limit(name, our, their) => continue,
            Some(our) => {
                let advice = advice(name, their, our);
                format!("It is '{}' on the source, and '{}' here. {advice}", their.value, our.value)
            }
            None => format!("It is '{}' on the source. This server has no such variable.", their.value),
        };
        found.push(Difference::new("setting", name, &message, BLOCKING.contains(&name.as_str())));
    }

    // The defaults of a newer series belong to `setting/version`.
    for (name, our) in &ours {
        if !(theirs.contains_key(name) || our.is_default || is_ignored(name)) {
            let message = format!("It is '{}' here. The source has no such variable.", our.value);
            found.push(Difference::new("setting", name, &message, false));
        }
    }
    Ok(found)
}

async fn read(connection: &mut Conn) -> Result<BTreeMap<String, Variable>, Error> {
    let variable = |(name, value, is_option, is_default): (String, Vec<u8>, bool, bool)| {
        let effect = String::from_utf8_lossy(&value).into_owned();
        (
            name,
            Variable { value: effect.chars().take(VALUE_CHARS_MAX).collect(), effect, is_option, is_default },
        )
    };
    let mut variables: BTreeMap<_, _> =
        connection.query_map(VARIABLES, variable).await?.into_iter().collect();

    if let Some(version) = variables.get_mut("version") {
        version.effect = version.value.split('.').take(2).collect::<Vec<_>>().join(".");
    }

    // `SYSTEM` is another zone on each server, and one zone can have several names.
    let system = variables.get("system_time_zone").map_or_default(|zone| zone.value.clone());
    if let Some(zone) = variables.get_mut("time_zone") {
        let days = YEARS.flat_map(|year| (1..=12).map(move |month| format!("'{year}-{month}-15'")));
        let times: Vec<_> =
            days.map(|day| format!("CONVERT_TZ({day}, '+00:00', @@global.time_zone)")).collect();
        let local_times = format!("SELECT MD5(CONCAT_WS(',', {}))", times.join(", "));
        zone.effect = connection.query_first(local_times).await?.unwrap_or_default();
        if zone.value == "SYSTEM" {
            zone.value = format!("SYSTEM ({system})");
        }
    }
    Ok(variables)
}

fn is_ignored(name: &str) -> bool {
    let matches =
        |pattern: &str| match (pattern.starts_with('*'), pattern.ends_with('*'), pattern.trim_matches('*')) {
            (true, true, part) => name.contains(part),
            (true, false, end) => name.ends_with(end),
            (false, true, start) => name.starts_with(start),
            (false, false, whole) => name == whole,
        };
    !NEVER_IGNORED.contains(&name) && IGNORED.iter().flat_map(|group| group.split_whitespace()).any(matches)
}

fn is_higher_limit(name: &str, our: &Variable, their: &Variable) -> bool {
    LIMITS.contains(&name) && our.value.parse::<u64>().ok() > their.value.parse().ok()
}

fn advice(name: &str, their: &Variable, our: &Variable) -> String {
    let option = match name {
        "wsrep_on" => return "With Galera, COMMIT can fail with error 1213, and XA is refused.".into(),
        "innodb_autoinc_lock_mode" | "auto_increment_increment" => {
            return "Here, the AUTO_INCREMENT values of one statement need not be consecutive.".into();
        }
        "system_versioning_alter_history" => return "Here, a system-versioned table can be altered.".into(),
        _ if FIXED.split_whitespace().any(|fixed| fixed == name) => {
            return "spec.config cannot change this. Check that the application does not depend on it."
                .into();
        }
        "innodb_snapshot_isolation" => return "spec.server.snapshotIsolation sets it.".into(),
        "time_zone" if their.value.starts_with("SYSTEM") => {
            return "To keep it, set default_time_zone in spec.config to the name of that zone, such as Europe/Berlin.".into();
        }
        "time_zone" => "default_time_zone",
        "tx_isolation" | "transaction_isolation" => "transaction_isolation",
        "character_set_server" | "collation_server" => name,
        _ if our.is_option => name,
        _ => return "To keep it, let the application set it in its sessions.".into(),
    };
    format!("To keep it, add this line to spec.config: {option} = '{}'", their.value)
}
