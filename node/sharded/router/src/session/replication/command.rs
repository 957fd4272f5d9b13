//! Reads the commands of the replication protocol, as PostgreSQL's `repl_scanner.l` does.

use quartet_client::database::Lsn;
use quartet_pgwire::{SqlError, SqlState};
use quartet_topology::slots::SlotCommand;

/// Returns the command with the name of its slot, or None for SQL and for commands that only show something.
pub(super) fn parse(text: &str) -> Result<Option<(String, SlotCommand)>, SqlError> {
    // The server's keywords are in upper case, and end at any other character than those of a name.
    let first = text.trim_start().split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next();
    let words: Vec<_> =
        text.split(['(', ';']).next().unwrap_or_default().split_ascii_whitespace().take(5).collect();
    let (name, command) = match words[..] {
        ["CREATE_REPLICATION_SLOT", name, "LOGICAL", ..] => (name, SlotCommand::Create { temporary: false }),
        ["CREATE_REPLICATION_SLOT", name, "TEMPORARY", "LOGICAL", ..] => {
            (name, SlotCommand::Create { temporary: true })
        }
        ["START_REPLICATION", "SLOT", name, "LOGICAL", position] => {
            let position = position
                .parse::<Lsn>()
                .map_err(|error| SqlError::new(SqlState::SYNTAX_ERROR, error.to_string()))?;
            (name, SlotCommand::Start(position))
        }
        ["ALTER_REPLICATION_SLOT", name, ..] => (name, SlotCommand::Alter),
        ["DROP_REPLICATION_SLOT", name, ..] => (name, SlotCommand::Drop),
        // All commands but SHOW have an underscore, and no SQL statement begins with such a word.
        _ if first.is_some_and(|it| it.contains('_') && it != "IDENTIFY_SYSTEM") => return Err(not_logical()),
        _ => return Ok(None),
    };
    let quoted = name.strip_prefix('"').and_then(|name| name.strip_suffix('"'));
    let name = quoted.map_or_else(|| name.to_ascii_lowercase(), str::to_owned);
    let is_valid = name.len() < 64 && name.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_'));
    if !is_valid || name.starts_with("quartet_") {
        let why = "the name of a slot must have at most 63 lower-case letters, digits and '_', and not begin with quartet_";
        return Err(SqlError::new(SqlState::INVALID_NAME, why));
    }
    Ok(Some((name, command)))
}

pub(super) fn not_logical() -> SqlError {
    SqlError::unsupported(
        "only logical replication is supported",
        "Use replication=database and a logical slot. A physical copy would contain all databases and passwords.",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sql_and_commands_for_logical_slots_pass() {
        let start = parse("START_REPLICATION SLOT \"a\" LOGICAL 1/A(\"x\" '1')").unwrap();
        assert_eq!(start, Some(("a".into(), SlotCommand::Start(Lsn(0x1_0000_000A)))));
        assert_eq!(parse("\nDROP_REPLICATION_SLOT Ab;").unwrap(), Some(("ab".into(), SlotCommand::Drop)));
        for text in ["IDENTIFY_SYSTEM;", "SHOW wal_level", "(SELECT a_b)", ""] {
            assert_eq!(parse(text).unwrap(), None, "{text}");
        }
        for text in [
            "\x0b BASE_BACKUP(LABEL 'a')",
            "START_REPLICATION 0/0",
            "START_REPLICATION SLOT\"a\"LOGICAL 0/0",
            "CREATE_REPLICATION_SLOT a PHYSICAL",
            "DROP_REPLICATION_SLOT QUARTET_1",
            "DROP_REPLICATION_SLOT \"quartet_1\"WAIT",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
