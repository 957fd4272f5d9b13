//! Parses the output of `mariadbd --wsrep-recover`.

use quartet_client::galera::Position;

const RECOVERED: &str = "WSREP: Recovered position: ";

/// None if the output has no position.
pub fn position(output: &str) -> Option<Result<Position, NoHistory>> {
    let text = output.lines().rev().find_map(|line| line.split_once(RECOVERED))?.1;
    // A GTID may follow: `UUID:SEQNO,0-1-2`.
    let position = text.split([',', ' ']).next().unwrap_or(text).trim();
    Some(position.parse().map_err(|_| NoHistory(position.to_owned())))
}

/// The data has never been part of a cluster, or has lost its position.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the data has no valid position in a cluster: {0}")]
pub struct NoHistory(pub String);

/// The first errors in a server's log, without timestamps. Later ones are usually consequences.
pub fn errors<'a>(lines: impl Iterator<Item = &'a str>) -> Option<String> {
    let refused = |line: &'a str| line.split_once("[Warning] ").filter(|(_, text)| text.contains(REFUSED));
    let errors =
        lines.filter_map(|line| Some(line.split_once("[ERROR] ").or_else(|| refused(line))?.1.trim()));
    let first: Vec<&str> = errors.filter(|error| *error != "Aborting").take(ERRORS_MAX).collect();
    let first: String = first.join("; ").chars().take(ERROR_CHARS_MAX).collect();
    (!first.is_empty()).then_some(first)
}

/// Whether InnoDB reports corrupt data, and no other error that could be the real cause.
pub fn is_corrupt(output: &str) -> bool {
    let mut errors =
        output.lines().filter_map(|line| Some(line.split_once("[ERROR] ")?.1.to_ascii_lowercase()));
    let mut corrupt = false;
    let no_other_reason = errors.all(|error| {
        corrupt |= CORRUPT.contains(&error.trim_end());
        !OTHER_REASONS.iter().any(|reason| error.contains(reason))
    });
    corrupt && no_other_reason
}

/// InnoDB's errors for corrupt data. If a file is missing or has the wrong size, it reports a generic error instead.
const CORRUPT: &[&str] = &[
    "innodb: plugin initialization aborted with error data structure corruption",
    "innodb: plugin initialization aborted with error page read from tablespace is corrupted.",
];
/// Parts of errors that are caused by the host, the settings or another version of the server.
const OTHER_REASONS: &[&str] = &[
    "operating system error",
    "errno",
    "errcode",
    "os error",
    "no space",
    "disk is full",
    "memory",
    "permission",
    "cannot open",
    "crypt",
    "unknown variable",
    "unknown option",
    "unsupported redo log",
    "upgrade",
    "downgrade",
    "page size",
    "page_size",
];

/// The reason for a failed join, which Galera logs only as a warning.
const REFUSED: &str = "State transfer to ";
/// The server continues after some errors, such as a missing plugin. They must not hide the one that stops it.
const ERRORS_MAX: usize = 4;
const ERROR_CHARS_MAX: usize = 500;

#[cfg(test)]
mod tests {
    use super::*;

    /// The output of MariaDB 10.11.19 after a kill.
    const KILLED: &str = "\
2026-11-21 13:51:52 0 [Note] Recovering after a crash using tc.log
2026-11-21 13:51:52 0 [Note] Crash table recovery finished.
2026-11-21 13:51:52 0 [Note] WSREP: Recovered position: 7bec1de7-e5b2-11f1-8da7-aa0419e22e6c:1
";
    const NEVER: &str =
        "2026-11-21 13:51:55 0 [Note] WSREP: Recovered position: 00000000-0000-0000-0000-000000000000:-1";
    const DAMAGED: &str = "\
2026-11-21 13:51:56 0 [ERROR] InnoDB: Invalid log header checksum
2026-11-21 13:51:56 0 [ERROR] InnoDB: Plugin initialization aborted with error Data structure corruption
2026-11-21 13:51:56 0 [Note] InnoDB: Starting shutdown...
2026-11-21 13:51:56 0 [ERROR] Plugin 'InnoDB' registration as a STORAGE ENGINE failed.
2026-11-21 13:51:56 0 [Note] Plugin 'FEEDBACK' is disabled.
2026-11-21 13:51:56 0 [ERROR] Unknown/unsupported storage engine: InnoDB
2026-11-21 13:51:56 0 [ERROR] Aborting
";

    #[test]
    fn the_position_is_parsed_with_and_without_a_gtid() {
        let expected = "7bec1de7-e5b2-11f1-8da7-aa0419e22e6c:1".parse().unwrap();
        assert_eq!(position(KILLED), Some(Ok(expected)));
        assert_eq!(position(&KILLED.replace(":1\n", ":1,0-1-2\n")), Some(Ok(expected)));
    }

    #[test]
    fn an_invalid_position_differs_from_a_missing_one() {
        assert!(matches!(position(NEVER), Some(Err(NoHistory(_)))));
        assert_eq!(position(DAMAGED), None);
    }

    #[test]
    fn data_is_corrupt_only_if_no_other_error_explains_it() {
        assert!(is_corrupt(DAMAGED));
        assert!(is_corrupt(
            &DAMAGED.replace("Data structure corruption", "Page read from tablespace is corrupted.")
        ));
        assert!(!is_corrupt(KILLED) && !is_corrupt(NEVER) && !is_corrupt(""));
        for reason in [
            "InnoDB: Operating system error number 28 in a file operation.",
            "mariadbd: Out of memory (Needed 134217728 bytes)",
            // InnoDB reports this as corrupt, too.
            "InnoDB: Data file './ibdata1' uses page size 16384, but the innodb_page_size start-up parameter is 8192",
            "InnoDB: Obtaining redo log encryption key version 1 failed",
            "mariadbd: unknown variable 'innodb_nonsense=1'",
            "InnoDB: Unsupported redo log format. The redo log was created with MariaDB 11.8.",
        ] {
            let line = format!("2026-11-21 13:51:55 0 [ERROR] {reason}\n");
            assert!(!is_corrupt(&format!("{line}{DAMAGED}")), "{reason}");
            assert!(!is_corrupt(&line), "{reason}");
        }
        let other = DAMAGED.replace("Data structure corruption", "Generic error");
        assert!(!is_corrupt(&other));
    }

    #[test]
    fn the_first_errors_are_returned() {
        assert_eq!(
            errors(DAMAGED.lines()).unwrap(),
            "InnoDB: Invalid log header checksum; InnoDB: Plugin initialization aborted with error Data structure corruption; \
             Plugin 'InnoDB' registration as a STORAGE ENGINE failed.; Unknown/unsupported storage engine: InnoDB"
        );
        assert_eq!(errors(KILLED.lines()), None);
        let refused = "\
2026-12-23  3:27:31 0 [Warning] WSREP: 1.0 (shop-1): State transfer to 2.0 (shop-2) failed: Connection refused
2026-12-23  3:27:31 0 [ERROR] WSREP: ./gcs/src/gcs_group.cpp:1225: Will never receive state. Need to abort.
";
        assert!(errors(refused.lines()).unwrap().contains("shop-2) failed: Connection refused; WSREP: "));
    }
}
