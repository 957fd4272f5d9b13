//! Messages of the server that say nothing about its health. They are logged at the level `debug`.
//!
//! Unknown messages are always logged. The manager evaluates all messages, also these.

/// How such notes of Galera begin.
const OF_GALERA: &[&str] = &[
    // The start of the provider and of its threads.
    "Changing maximum packet size",
    "CRC-32C",
    "Donor monitor thread",
    "EVS version",
    "GCache DEBUG",
    "gcomm thread scheduling",
    "GMCast version",
    "Initializing allowlist",
    "Joiner monitor thread",
    "PC protocol upgrade",
    "protonet asio",
    "Resolved symbol",
    "Starting applier thread",
    "Starting rollbacker thread",
    "Using CRC-32C",
    "wsrep_init_schema",
    // The steps of each change of the group. Its result is logged.
    "#######",
    "declaring ",
    "Flow-control interval",
    "Lowest cert index boundary",
    "Min available from gcache",
    "REPL Protocols",
    "Service thread queue flushed",
    "Skipping cert index reset",
    "STATE EXCHANGE",
    "STATE_EXCHANGE",
    // Each state transfer.
    "Cert index ",
    "Detected STR version",
    "IST sender ",
];
/// The same for the script of a state transfer.
const OF_TRANSFER: &[&str] = &[
    "Cleaning up temporary",
    "Disabling all progress",
    "Estimating ",
    "Evaluating ",
    "Progress reporting tool",
    "Sleeping before",
    // It says `DISABLED` also if `before-script.bash` encrypts the transfer.
    "SSL configuration",
    "SST footprint",
    "Streaming GTID",
    "Streaming with",
    "Total time on",
    "Using ",
];
/// Only MariaDB 11 needs this setting of [`super::config`].
const UNKNOWN_SETTING: &str = ": unknown variable 'loose_plugin_wsrep_provider=OFF'";

/// `level` and `text`: see [`super::logs::split_level`].
pub(super) fn is_detail(level: &str, text: &str) -> bool {
    let (source, details) = match level {
        "Note" => ("WSREP: ", OF_GALERA),
        "" => ("WSREP_SST: [INFO] ", OF_TRANSFER),
        "Warning" => return text.strip_prefix(super::PROGRAM) == Some(UNKNOWN_SETTING),
        _ => return false,
    };
    text.strip_prefix(source).is_some_and(|text| details.iter().any(|start| text.starts_with(start)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_and_unknown_messages_are_no_details() {
        let exchange = "WSREP: STATE EXCHANGE: failed for a member";
        assert!(is_detail("Note", "WSREP: STATE EXCHANGE: sent state msg"));
        assert!(!is_detail("Warning", exchange) && !is_detail("ERROR", exchange));
        assert!(!is_detail("Note", "WSREP: Shifting SYNCED -> OPEN"));
        assert!(!is_detail("Warning", "/usr/sbin/mariadbd: unknown variable 'loose_other=1'"));
    }
}
