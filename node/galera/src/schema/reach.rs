//! What SQL needs beyond the privileges of one database's owner. Pure.
//!
//! Only text that the superuser has written is judged here, so a wrong answer gives a user nothing. If it is too
//! little, the server denies the statement.

use std::collections::BTreeSet;

use super::split::{is_versioned, skipped};
use super::statement::{identifier, pattern};

/// Words that begin or belong to statements on the server or on files.
const SERVER_WORDS: &str = "GRANT REVOKE KILL FLUSH PURGE SHUTDOWN INSTALL UNINSTALL SONAME OUTFILE DUMPFILE \
    INFILE LOAD_FILE BINLOG SQL_LOG_BIN SQL_LOG_OFF PSEUDO_THREAD_ID SKIP_REPLICATION";
const SERVER_VARIABLES: [&str; 3] = ["WSREP_", "BINLOG_", "GTID_"];
const SYSTEM_DATABASES: &str = "MYSQL SYS PERFORMANCE_SCHEMA INFORMATION_SCHEMA QUARTET";
/// The tables of `information_schema` that list whatever an account has some privilege on.
const LISTS: &str = "SCHEMATA TABLES COLUMNS STATISTICS PARTITIONS KEY_COLUMN_USAGE TABLE_CONSTRAINTS \
    REFERENTIAL_CONSTRAINTS";
/// The forms of `SHOW` that an owner may use.
const SHOWN_TO_OWNERS: &str = "TABLES TABLE COLUMNS FIELDS INDEX INDEXES KEYS TRIGGERS EVENTS VARIABLES STATUS \
    WARNINGS ERRORS";
const DYNAMIC: &str = "PREPARE EXECUTE";
/// Follows each quoted part of dynamic SQL. The text may continue there in any way.
const END_OF_PART: &str = "'";
const CHANGES: &str = "CREATE REPLACE ALTER DROP RENAME";

/// A word, a quoted name or a sign, and the offset of its end.
#[derive(Debug)]
pub(super) struct Token {
    /// In upper case, without quotes.
    pub(super) text: String,
    /// The same, as it was written.
    written: String,
    pub(super) end: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Needs {
    /// Further privileges, as `GRANT` takes them. Usually none.
    Privileges(Vec<String>),
    /// It manages accounts, files or the server.
    Superuser,
}

/// For `initSql`. `databases`: the names of all databases of the server.
pub(super) fn leaves(text: &str, database: &str, databases: &[String]) -> bool {
    let tokens = tokens(text);
    is_dynamic(&tokens) || needs(&tokens, database, databases) != Needs::Privileges(Vec::new())
}

/// For stored code. Dynamic SQL needs what its quoted parts name. What a caller passes in gets nothing more.
pub(super) fn of_code(text: &str, database: &str, databases: &[String]) -> Needs {
    let mut tokens = tokens(text);
    if is_dynamic(&tokens) {
        for part in quoted_texts(text) {
            tokens.extend(self::tokens(part));
            tokens.push(Token { text: END_OF_PART.to_owned(), written: String::new(), end: part.len() });
        }
    }
    needs(&tokens, database, databases)
}

fn is_dynamic(tokens: &[Token]) -> bool {
    tokens.iter().any(|token| is_among(&token.text, DYNAMIC))
}

fn needs(tokens: &[Token], database: &str, databases: &[String]) -> Needs {
    let words: Vec<&str> = tokens.iter().map(|token| token.text.as_str()).collect();
    let others = |name: &str| -> Vec<&String> {
        databases.iter().filter(|other| *other != database && other.eq_ignore_ascii_case(name)).collect()
    };
    let is_own = |name: &str| name.eq_ignore_ascii_case(database) && others(name).is_empty();

    let mut privileges = BTreeSet::new();
    for at in 0..words.len() {
        match &words[at..] {
            ["INFORMATION_SCHEMA", ".", list, ..] if is_among(list, LISTS) => {
                privileges.insert("REFERENCES ON *.*".to_owned());
            }
            [name, ".", ..] if is_among(name, SYSTEM_DATABASES) => return Needs::Superuser,
            [name, ".", ..] => {
                let table = table_at(tokens, at).map_or("*".to_owned(), identifier);
                for other in others(name) {
                    let other = if table == "*" { pattern(other) } else { identifier(other) };
                    privileges.insert(format!("ALL PRIVILEGES ON {other}.{table}"));
                }
            }
            rest if manages_server(rest, is_own) => return Needs::Superuser,
            _ => {}
        }
    }
    Needs::Privileges(privileges.into_iter().collect())
}

/// The table after the database's name at `at`. None for a routine, or for a name that is computed.
fn table_at(tokens: &[Token], at: usize) -> Option<&str> {
    let word = |at: Option<usize>| tokens.get(at?).map(|token| token.text.as_str());
    let before = word(at.checked_sub(1)).unwrap_or_default();
    let is_routine = before == "CALL"
        || (word(Some(at + 3)) == Some("(") && !is_among(before, "INTO INSERT REPLACE TABLE EXISTS"));

    let name = tokens.get(at + 2)?;
    let is_whole = word(Some(at + 3)) != Some(END_OF_PART);
    let is_plain = name.text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    (is_whole && is_plain && !is_routine).then_some(name.written.as_str())
}

/// Looks at the beginning.
fn manages_server(words: &[&str], is_own: impl Fn(&str) -> bool) -> bool {
    let names_own = |rest: &[&str]| {
        rest.iter().find(|word| !is_among(word, "IF NOT EXISTS")).is_some_and(|name| is_own(name))
    };

    match words {
        ["USE", "INDEX" | "KEY", ..] | [] => false,
        ["USE", rest @ ..] => !names_own(rest),
        ["SHOW", "FULL" | "GLOBAL" | "SESSION", what, ..] | ["SHOW", what, ..] => {
            !is_among(what, SHOWN_TO_OWNERS)
        }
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
    }
}

/// The contents of all single and double quotes.
fn quoted_texts(text: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let length = skipped(rest).filter(|_| !is_versioned(rest)).unwrap_or(first.len_utf8());
        if matches!(first, '\'' | '"') {
            found.push(rest[..length].trim_matches(first));
        }
        rest = &rest[length..];
    }
    found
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
            found.push(Token { text: word.to_ascii_uppercase(), written: word.to_owned(), end: at });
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

    #[test]
    fn stored_code_needs_what_it_names() {
        let databases = ["shop", "my_other", "mysql"].map(String::from);
        let needs =
            |body: &str| of_code(&format!("CREATE PROCEDURE p() BEGIN {body}; END"), "shop", &databases);
        let table = "ALL PRIVILEGES ON `my_other`.`Log`";
        let database = "ALL PRIVILEGES ON `my\\_other`.*";

        for (body, wanted) in [
            ("SHOW FULL COLUMNS FROM t; EXECUTE IMMEDIATE CONCAT('DROP TABLE ', name)", None),
            ("SELECT 'my_other.Log', 'KILL'", None),
            ("INSERT INTO my_other.Log (n) SELECT my_other.`Log`.n FROM my_other.Log", Some(table)),
            ("EXECUTE IMMEDIATE CONCAT('DELETE FROM my_other.Log WHERE ', filter)", Some(table)),
            ("EXECUTE IMMEDIATE CONCAT('DELETE FROM my_other.log_', year, ' WHERE done')", Some(database)),
            ("CALL my_other.p", Some(database)),
            ("DO my_other.f(1)", Some(database)),
            ("SELECT 1 FROM information_schema.columns", Some("REFERENCES ON *.*")),
        ] {
            assert_eq!(
                needs(body),
                Needs::Privileges(wanted.into_iter().map(String::from).collect()),
                "{body}"
            );
        }
        let view = of_code("CREATE VIEW v AS SELECT 1 FROM `my_other`.`Log`", "shop", &databases);
        assert_eq!(view, Needs::Privileges(vec![table.to_owned()]));

        for body in [
            "SHOW FULL PROCESSLIST",
            "SELECT 1 FROM information_schema.processlist",
            "DELETE FROM mysql.db",
            "PREPARE s FROM CONCAT(\"CREATE USER \", name)",
        ] {
            assert_eq!(needs(body), Needs::Superuser, "{body}");
        }
    }
}
