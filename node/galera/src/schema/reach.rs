//! What SQL needs beyond the privileges of one database's owner, and what it can meet. Pure.
//!
//! Only text that the superuser has written is judged here. If the answer is too little, the server denies the statement.
//!
//! This module has its own scanner, [`tokens`], and its result decides privileges. It does not know the `sql_mode`, so it takes
//! `"other"` as a name, and it gives each name without its quotes. The module `tokens` takes that as a string unless the mode has
//! `ANSI_QUOTES`, and gives all quoted names the same word. With it, this module would find other needs in the same text.

use std::collections::BTreeSet;

use super::control::Catalog;
use super::split::{is_versioned, skipped};

/// Words that begin or belong to statements on the server.
const SERVER_WORDS: &str = "GRANT REVOKE KILL FLUSH PURGE SHUTDOWN BINLOG";
/// Variables of a session that an owner cannot set.
const SERVER_VARIABLES: &str = "SQL_LOG_BIN SQL_LOG_OFF PSEUDO_THREAD_ID WSREP_ON BINLOG_FORMAT BINLOG_ROW_IMAGE \
    BINLOG_ANNOTATE_ROW_EVENTS BINLOG_DIRECT_NON_TRANSACTIONAL_UPDATES GTID_DOMAIN_ID GTID_SEQ_NO ENFORCE_STORAGE_ENGINE";
const FILE_WORDS: &str = "UNINSTALL SONAME OUTFILE DUMPFILE INFILE LOAD_FILE";
/// Parts of the names of those tables in `information_schema` that show other sessions or accounts.
const SECRET_LISTS: [&str; 8] =
    ["PROCESSLIST", "INNODB_", "_STATISTICS", "_PRIVILEGES", "_ROLES", "_INFO", "THREAD_POOL", "DISKS"];
const SECRETS_SHOWN: &str = "PROCESSLIST ENGINE GRANTS EXPLAIN ANALYZE";
const BEFORE_TABLE: &str = "FROM JOIN INTO UPDATE TABLE TRUNCATE INSERT REPLACE";
/// The forms of `SHOW` that an owner may use.
const SHOWN_TO_OWNERS: &str = "TABLES TABLE COLUMNS FIELDS INDEX INDEXES KEYS TRIGGERS EVENTS VARIABLES STATUS \
    WARNINGS ERRORS";
const DYNAMIC: &str = "PREPARE EXECUTE EXECUTE_PREPARED_STMT";
/// Follows each quoted part of dynamic SQL. The text may continue there in any way.
const END_OF_PART: &str = "'";
const CHANGES: &str = "CREATE REPLACE ALTER DROP RENAME";

/// A word, a quoted name or a sign, and the offset of its end.
#[derive(Debug)]
pub(super) struct Token {
    /// In upper case, without quotes.
    pub(super) text: String,
    /// The same, as it was written. [`Reach::of`] converts it as the server does with the name of a table.
    written: String,
    is_quoted: bool,
    pub(super) end: usize,
}

/// Privileges on the server itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    /// The names of other databases' objects in `information_schema`.
    Lists,
    /// `performance_schema` and `sys`.
    Statistics,
    /// Statements that manage the server, databases or accounts.
    Commands,
    /// `GRANT` of `ALL` or `EXECUTE`.
    FullGrant,
    /// Files, and what the server knows about other sessions and accounts.
    Secrets,
}

/// Of dynamic SQL, the quoted parts count.
#[derive(Debug, Default)]
pub(super) struct Reach {
    pub(super) needs: BTreeSet<Need>,
    /// Other databases, each with a table. None stands for a routine, or for a name that is computed.
    pub(super) named: BTreeSet<(String, Option<String>)>,
    /// Other databases whose name occurs anywhere, except before `.*`.
    pub(super) mentioned: BTreeSet<String>,
    /// Words in the place of a table of its own database.
    pub(super) tables: BTreeSet<String>,
    /// Words in the place of a routine, each after its database. Both are in upper case.
    pub(super) calls: BTreeSet<(String, String)>,
    pub(super) is_dynamic: bool,
    pub(super) alters_events: bool,
    /// It creates code for invokers, or may alter `SQL SECURITY`.
    pub(super) creates_invokers: bool,
}

impl Reach {
    pub(super) fn of(text: &str, database: &str, catalog: &Catalog) -> Self {
        let mut tokens = tokens(text);
        // `EXECUTE` is also a privilege.
        let is_dynamic =
            tokens.windows(2).any(|two| is_among(&two[0].text, DYNAMIC) && !is_among(&two[1].text, "ON ,"));
        if is_dynamic {
            for part in quoted_texts(text) {
                tokens.extend(self::tokens(part));
                tokens.push(Token {
                    text: END_OF_PART.to_owned(),
                    written: String::new(),
                    is_quoted: false,
                    end: part.len(),
                });
            }
        }

        catalog.names.convert(tokens.iter_mut().map(|token| &mut token.written));

        let words: Vec<&str> = tokens.iter().map(|token| token.text.as_str()).collect();
        let mut reach = Self {
            is_dynamic,
            creates_invokers: words.windows(2).any(|two| two == ["SQL", "SECURITY"])
                && (words.contains(&"INVOKER") || words.contains(&"ALTER")),
            ..Self::default()
        };
        for (at, token) in tokens.iter().enumerate() {
            reach.needs.extend(need(&tokens[at..], &words[at..], database));
            reach.alters_events |= matches!(words[at..], ["ALTER", "EVENT" | "DEFINER", ..]);
            reach.add_name(token, &words, at, database);

            let is_other = token.written != database && catalog.databases.contains_key(&token.written);
            if is_other && !words[at + 1..].starts_with(&[".", "*"]) {
                reach.mentioned.insert(token.written.clone());
            }
            if words.get(at + 1) != Some(&".") || (is_other && is_column(&words, at)) {
                continue;
            }

            let is_system = is_among(&token.written, "mysql quartet");
            match table_at(&tokens, at) {
                // With these, `information_schema` shows the privileges and the routines of everybody.
                None | Some("proc") if is_system => reach.needs.insert(Need::Secrets),
                table if is_system || is_other => {
                    reach.named.insert((token.written.clone(), table.map(String::from)))
                }
                _ => continue,
            };
        }
        reach
    }

    pub(super) fn leaves_database(&self) -> bool {
        !self.named.is_empty() || self.needs.iter().any(|need| *need != Need::Lists)
    }

    /// Whether it can open views in databases that it does not name.
    pub(super) fn meets_unnamed(&self) -> bool {
        self.is_dynamic || self.needs.contains(&Need::Lists) || self.needs.contains(&Need::Statistics)
    }

    /// Notes the word at `at` if it can be a table or a routine.
    fn add_name(&mut self, token: &Token, words: &[&str], at: usize, database: &str) {
        let own = database.to_ascii_uppercase();
        let (before, qualifier) = match &words[..at] {
            [before @ .., qualifier, "."] => (before, *qualifier),
            before => (before, own.as_str()),
        };

        let keyword = before.iter().rfind(|word| **word != "(").copied().unwrap_or_default();
        if is_among(keyword, BEFORE_TABLE) && qualifier == own {
            self.tables.insert(token.written.clone());
        }
        if keyword == "CALL" || (words.get(at + 1) == Some(&"(") && keyword != "INTO") {
            self.calls.insert((qualifier.to_owned(), token.written.to_uppercase()));
        }
    }
}

/// Whether `NAME.` at `at` is a table or an alias that has the name of a database.
fn is_column(words: &[&str], at: usize) -> bool {
    let follows = |at: usize, keywords| at > 0 && is_among(words[at - 1], keywords);
    let is_table = |other: usize| {
        words[other] == words[at]
            && words.get(other + 1) != Some(&".")
            && follows(other, "FROM JOIN UPDATE AS")
    };
    let is_database =
        follows(at, BEFORE_TABLE) || follows(at, "CALL") || matches!(words.get(at + 3), Some(&("." | "(")));
    !is_database && (0..words.len()).any(is_table)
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

/// Looks at the beginning. `words` are the texts of `tokens`.
fn need(tokens: &[Token], words: &[&str], database: &str) -> Option<Need> {
    let unless_own = |start: usize| {
        let name = tokens[start..].iter().find(|token| !is_among(&token.text, "IF NOT EXISTS"));
        name.is_none_or(|name| name.written != database).then_some(Need::Commands)
    };

    match words {
        ["INFORMATION_SCHEMA", ".", list, ..] if SECRET_LISTS.iter().any(|part| list.contains(part)) => {
            Some(Need::Secrets)
        }
        ["INFORMATION_SCHEMA", ".", ..]
        | ["USE", "INFORMATION_SCHEMA", ..]
        | ["SHOW", "DATABASES" | "SCHEMAS", ..] => Some(Need::Lists),
        ["PERFORMANCE_SCHEMA" | "SYS", ".", ..] | ["USE", "SYS", ..] => Some(Need::Statistics),
        _ if tokens[0].is_quoted => None,
        ["USE", "INDEX" | "KEY", ..] | [] => None,
        ["USE", ..] => unless_own(1),
        ["SHOW", "FULL" | "GLOBAL" | "SESSION" | "CREATE", what, ..] | ["SHOW", what, ..] => {
            let need = if is_among(what, SECRETS_SHOWN) { Need::Secrets } else { Need::Commands };
            (!is_among(what, SHOWN_TO_OWNERS)).then_some(need)
        }
        [change, "DATABASE" | "SCHEMA", ..] if is_among(change, CHANGES) => unless_own(2),
        [change, "USER" | "ROLE" | "SERVER", ..] if is_among(change, CHANGES) => Some(Need::Commands),
        ["GRANT", "ALL" | "EXECUTE", ..] => Some(Need::FullGrant),
        ["GLOBAL", _, "=" | ":" | ".", ..]
        | ["GLOBAL", ".", _, "=" | ":", ..]
        | ["GLOBAL", "TRANSACTION", ..]
        | ["DEFINER", "=", ..]
        | ["CHANGE" | "RESET" | "START" | "STOP", "MASTER" | "SLAVE" | "REPLICA", ..] => Some(Need::Commands),
        ["PASSWORD", "FOR", ..] | ["DEFAULT", "ROLE", ..] | ["DATA" | "INDEX", "DIRECTORY", ..] => {
            Some(Need::Secrets)
        }
        [word, "=" | ":", ..] => is_among(word, SERVER_VARIABLES).then_some(Need::Commands),
        [word, ..] if is_among(word, FILE_WORDS) => Some(Need::Secrets),
        [word, ..] => is_among(word, SERVER_WORDS).then_some(Need::Commands),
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
            found.push(Token {
                text: word.to_ascii_uppercase(),
                written: word.to_owned(),
                is_quoted: word.len() < length,
                end: at,
            });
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
    use crate::schema::control::Control;
    use crate::server::table_names::TableNames;

    #[test]
    fn with_names_in_lower_case_every_spelling_of_a_database_counts() {
        let databases = ["shop", "other"].map(|name| (name.to_owned(), Control::Replace)).into();
        let catalog = Catalog { databases, code: Vec::new(), names: TableNames::LowerCase };
        let reach = |text| Reach::of(text, "shop", &catalog);

        assert!(!reach("CREATE DATABASE IF NOT EXISTS Shop; USE SHOP; DELETE FROM Shop.T").leaves_database());
        assert!(reach("SELECT 1 FROM `Other`.T").mentioned.contains("other"));
        assert!(reach("DELETE FROM MySQL.Proc").needs.contains(&Need::Secrets));
    }

    #[test]
    fn only_other_databases_and_statements_on_the_server_need_the_superuser() {
        let databases = ["shop", "other"].map(|name| (name.to_owned(), Control::Replace)).into();
        let catalog = Catalog { databases, code: Vec::new(), names: TableNames::CaseSensitive };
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
            "CREATE PROCEDURE p() BEGIN EXECUTE IMMEDIATE 'FLUSH STATUS'; END",
        ];
        for text in inside.into_iter().chain(outside) {
            assert_eq!(
                Reach::of(text, "shop", &catalog).leaves_database(),
                outside.contains(&text),
                "{text}"
            );
        }
    }
}
