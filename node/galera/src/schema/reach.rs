//! Whether SQL needs more than the privileges of one database's owner. Pure.
//!
//! Only text that the superuser has written is judged here, so a wrong answer gives a user nothing. With a wrong "no",
//! the server denies the statement.

use super::split::{is_versioned, skipped};

/// Words that begin or belong to statements on the server, on files, or whose text is computed.
const SERVER_WORDS: &str = "GRANT REVOKE KILL SHOW FLUSH PURGE SHUTDOWN INSTALL UNINSTALL SONAME OUTFILE DUMPFILE \
    INFILE LOAD_FILE EXECUTE PREPARE BINLOG SQL_LOG_BIN SQL_LOG_OFF PSEUDO_THREAD_ID SKIP_REPLICATION";
const SERVER_VARIABLES: [&str; 3] = ["WSREP_", "BINLOG_", "GTID_"];
const CHANGES: &str = "CREATE REPLACE ALTER DROP RENAME";

/// A word, a quoted name or a sign, and the offset of its end.
#[derive(Debug)]
pub(super) struct Token {
    /// In upper case, without quotes.
    pub(super) text: String,
    pub(super) end: usize,
}

/// `databases`: the names of all databases of the server.
pub(super) fn leaves(text: &str, database: &str, databases: &[String]) -> bool {
    let tokens = tokens(text);
    let words: Vec<&str> = tokens.iter().map(|token| token.text.as_str()).collect();
    let is_other =
        |name: &str| databases.iter().any(|other| other != database && other.eq_ignore_ascii_case(name));
    let names_own = |rest: &[&str]| {
        let name = rest.iter().find(|word| !is_among(word, "IF NOT EXISTS"));
        name.is_some_and(|name| name.eq_ignore_ascii_case(database) && !is_other(name))
    };

    (0..words.len()).any(|at| match &words[at..] {
        [name, ".", ..] if is_other(name) => true,
        ["USE", "INDEX" | "KEY", ..] | [] => false,
        ["USE", rest @ ..] => !names_own(rest),
        [change, "DATABASE" | "SCHEMA", rest @ ..] if is_among(change, CHANGES) => !names_own(rest),
        [change, "USER" | "ROLE" | "SERVER", ..] if is_among(change, CHANGES) => true,
        ["SET" | "@" | ",", "GLOBAL", ..]
        | ["DEFINER", "=", ..]
        | ["PASSWORD", "FOR", ..]
        | ["DEFAULT", "ROLE", ..]
        | ["CHANGE" | "RESET" | "START" | "STOP", "MASTER" | "SLAVE" | "REPLICA", ..]
        | ["DATA" | "INDEX", "DIRECTORY", ..] => true,
        [word, ..] => {
            is_among(word, SERVER_WORDS) || SERVER_VARIABLES.iter().any(|start| word.starts_with(start))
        }
    })
}

/// Leaves out comments and text in single quotes.
pub(super) fn tokens(text: &str) -> Vec<Token> {
    let is_word = |it: char| it.is_alphanumeric() || matches!(it, '_' | '$');
    let (mut found, mut at) = (Vec::new(), 0);
    while let Some(first) = text[at..].chars().next() {
        let rest = &text[at..];
        let (length, word) = if is_versioned(rest) {
            let code = rest.trim_start_matches(['/', '*', 'M']).trim_start_matches('!');
            (rest.len() - code.trim_start_matches(|it: char| it.is_ascii_digit()).len(), "")
        } else if rest.starts_with("*/") {
            (2, "")
        } else if let Some(length) = skipped(rest) {
            let is_name = matches!(first, '`' | '"');
            (length, if is_name { rest[..length].trim_matches(first) } else { "" })
        } else {
            let length = if is_word(first) {
                rest.find(|it| !is_word(it)).unwrap_or(rest.len())
            } else {
                first.len_utf8()
            };
            (length, rest[..length].trim())
        };
        at += length;
        if !word.is_empty() {
            found.push(Token { text: word.to_ascii_uppercase(), end: at });
        }
    }
    found
}

fn is_among(word: &str, words: &str) -> bool {
    words.split(' ').any(|known| known == word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_databases_and_statements_on_the_server_need_the_superuser() {
        let databases = ["shop", "other", "mysql"].map(String::from);
        let inside = [
            "CREATE DATABASE IF NOT EXISTS `shop`; USE shop; CREATE TABLE shop.t (user TEXT, role TEXT)",
            "INSERT INTO t VALUES ('GRANT other.t') -- DROP USER a",
            "UPDATE t USE INDEX (i) SET password = 'x', role = t.other",
            "CREATE SQL SECURITY DEFINER VIEW v AS SELECT 1",
            "/*!40101 SET NAMES utf8 */",
        ];
        let outside = [
            "CREATE TABLE `other` . t (id INT)",
            "USE other",
            "CREATE DATABASE more",
            "create or replace user a",
            "/*!50013 DEFINER=`root`@`localhost` */",
            "SET @@GLOBAL.max_connections = 50",
            "/*M!100100 SET wsrep_on = OFF */",
            "CREATE PROCEDURE p() BEGIN EXECUTE IMMEDIATE @text; END",
        ];
        for text in inside.into_iter().chain(outside) {
            assert_eq!(leaves(text, "shop", &databases), outside.contains(&text), "{text}");
        }
    }
}
