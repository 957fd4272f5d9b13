//! Quotes parts of SQL statements, classifies statements, and redacts passwords. Pure.
//!
//! [`words`] is a scanner of its own, for the first three words of an `initSql` statement. Unlike `tokens`, it drops all signs
//! and quotes, and skips only the comments before the statement. So the two find different words in the same text.

use sha1::{Digest, Sha1};

/// `` `name` ``.
pub(crate) fn identifier(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Follows the name in `FROM`. The statement then fails with [`IS_VIEW`] before it evaluates anything of a view.
pub(crate) const NO_VIEW: &str = "USE INDEX ()";
/// `ER_KEY_DOES_NOT_EXISTS`
pub(crate) const IS_VIEW: u16 = 1176;

/// A database's name for GRANT, which expects a pattern: `_` and `%` are escaped.
pub(crate) fn pattern(database: &str) -> String {
    identifier(&database.replace('\\', "\\\\").replace('_', "\\_").replace('%', "\\%"))
}

/// `'name'@'%'`
pub(super) fn account(name: &str) -> String {
    format!("'{}'@'%'", name.replace('\\', "\\\\").replace('\'', "\\'"))
}

/// The hash that MariaDB stores (`mysql_native_password`). With it, no statement contains a plain password.
pub(super) fn password_hash(password: &str) -> String {
    let twice = Sha1::digest(Sha1::digest(password.as_bytes()));
    format!("*{}", hex::encode_upper(twice))
}

/// How a statement can be combined with the record of its completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Writes rows. Commits together with its record.
    Rows,
    /// Affects only the session, or starts or ends the user's own transactions. Never recorded, and executed again in
    /// every session. Statements in such a transaction are recorded in it.
    Session,
    /// Locks tables, which Galera does not support. Skipped: completed statements could not be recorded under such a
    /// lock, and no other client writes to the database yet.
    Lock,
    /// Commits by itself, or may do so.
    Other,
}

pub(super) fn kind(statement: &str) -> Kind {
    let words = words(statement);
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["SET", "STATEMENT", ..]
        | ["INSERT" | "REPLACE" | "UPDATE" | "DELETE" | "WITH" | "SELECT" | "DO", ..] => Kind::Rows,
        ["BEGIN", "NOT", ..] => Kind::Other,
        ["SET" | "USE" | "BEGIN" | "COMMIT" | "ROLLBACK" | "SAVEPOINT" | "RELEASE", ..]
        | ["START", "TRANSACTION", ..] => Kind::Session,
        ["LOCK" | "UNLOCK", "TABLE" | "TABLES", ..] => Kind::Lock,
        _ => Kind::Other,
    }
}

/// Whether this is a DDL statement that is executed completely or not at all, even if it is interrupted. A table that
/// is filled by a SELECT may exist without its rows.
pub(super) fn is_atomic(statement: &str) -> bool {
    let words = words(statement);
    let defines =
        words.first().is_some_and(|word| ["CREATE", "ALTER", "DROP", "RENAME"].contains(&word.as_str()));
    let is_filled =
        || statement.to_ascii_uppercase().split(|c: char| !c.is_alphanumeric()).any(|word| word == "SELECT");
    defines && !(words.get(1).is_some_and(|word| word == "TABLE") && is_filled())
}

/// Adds `INCREMENT BY 0` to a `CREATE SEQUENCE` that names no increment. Galera would refuse its default cache.
pub(super) fn with_unique_values(statement: &str) -> String {
    let tokens = super::reach::tokens(statement);
    let words: Vec<&str> = tokens.iter().map(|token| token.text.as_str()).collect();
    let (["CREATE", "SEQUENCE", rest @ ..] | ["CREATE", "OR", "REPLACE", "SEQUENCE", rest @ ..]) =
        words.as_slice()
    else {
        return statement.to_owned();
    };
    let options = match rest.strip_prefix(&["IF", "NOT", "EXISTS"]).unwrap_or(rest) {
        [_, ".", _, options @ ..] | [_, options @ ..] if !rest.contains(&"INCREMENT") => options,
        _ => return statement.to_owned(),
    };

    let (start, end) = statement.split_at(tokens[words.len() - options.len() - 1].end);
    format!("{start} INCREMENT BY 0{end}")
}

/// The first three words, in upper case. For a versioned comment (`/*!40101 SET …`), those of its content.
fn words(statement: &str) -> Vec<String> {
    let mut rest = super::split::after_comments(statement);
    if let Some(versioned) = rest.strip_prefix("/*!").or_else(|| rest.strip_prefix("/*M!")) {
        rest = versioned.trim_start_matches(|c: char| c.is_ascii_digit());
    }
    let words = rest.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| !word.is_empty()).take(3).map(str::to_ascii_uppercase).collect()
}

const STATEMENT_CHARS_MAX: usize = 200;
const ERROR_CHARS_MAX: usize = 300;

/// The statement for reports: short, on one line, without a password.
pub(super) fn redact(statement: &str) -> String {
    let line = one_line(statement);
    match find_password(&line) {
        Some(at) => truncate(&format!("{} …", line.get(..at).unwrap_or_default()), STATEMENT_CHARS_MAX),
        None => truncate(&line, STATEMENT_CHARS_MAX),
    }
}

/// MariaDB's error for reports. It can quote parts of the statement. If the statement contains a password, everything
/// from the first quote on is removed.
pub(super) fn redact_error(statement: &str, error: &str) -> String {
    let line = one_line(error);
    match (find_password(&one_line(statement)), line.find(['\'', '"', '`'])) {
        (Some(_), Some(at)) => truncate(&format!("{}…", line.get(..at).unwrap_or_default()), ERROR_CHARS_MAX),
        _ => truncate(&line, ERROR_CHARS_MAX),
    }
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn truncate(text: &str, chars_max: usize) -> String {
    if text.chars().count() <= chars_max {
        return text.to_owned();
    }
    text.chars().take(chars_max).chain(['…']).collect()
}

/// The end of the keyword before a password: `IDENTIFIED BY 'x'`, `PASSWORD('x')`, `password = 'x'`,
/// `SET PASSWORD FOR u = 'x'`. A column named `password` does not count.
fn find_password(line: &str) -> Option<usize> {
    let capitals = line.to_ascii_uppercase();
    let identified = capitals.find("IDENTIFIED").map(|at| at + "IDENTIFIED".len());
    let mut passwords = capitals.match_indices("PASSWORD").map(|(at, word)| at + word.len());
    let password = passwords.find(|end| {
        let next = capitals.get(*end..).unwrap_or_default().trim_start();
        capitals.contains("SET PASSWORD") || is_quoted(next)
    });
    [identified, password].into_iter().flatten().min()
}

fn is_quoted(text: &str) -> bool {
    text.trim_start_matches([' ', '=', '(']).starts_with(['\'', '"'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_characters_in_names_are_escaped() {
        assert_eq!(identifier("a`b"), "`a``b`");
        assert_eq!(pattern("shop_1"), "`shop\\_1`");
        assert_eq!(account("o'neil\\"), "'o\\'neil\\\\'@'%'");
    }

    #[test]
    fn the_password_hash_is_the_same_as_the_servers() {
        // SELECT PASSWORD('x') in MariaDB 10.11.
        assert_eq!(password_hash("x"), "*B69027D44F6E5EDC07F1AEAD1477967B16F28227");
    }

    #[test]
    fn statements_are_classified_by_their_first_words() {
        for (statement, expected) in [
            ("insert into a values (1)", Kind::Rows),
            ("-- a comment\n/* another */ UPDATE a SET b=1", Kind::Rows),
            ("SET STATEMENT max_statement_time=1 FOR DELETE FROM a", Kind::Rows),
            ("/*!40101 SET NAMES utf8 */", Kind::Session),
            ("/*M!100616 SET @a=1 */", Kind::Session),
            ("use`shop`", Kind::Session),
            ("begin", Kind::Session),
            ("START  TRANSACTION", Kind::Session),
            ("ROLLBACK TO SAVEPOINT a", Kind::Session),
            ("COMMIT", Kind::Session),
            ("BEGIN NOT ATOMIC SELECT 1; END", Kind::Other),
            ("LOCK TABLES a WRITE", Kind::Lock),
            ("unlock tables", Kind::Lock),
            ("CREATE TABLE a (b INT)", Kind::Other),
            ("CALL p()", Kind::Other),
        ] {
            assert_eq!(kind(statement), expected, "{statement}");
        }
    }

    #[test]
    fn statements_that_can_be_half_executed_are_not_atomic() {
        for statement in [
            "create table a (b INT)",
            "DROP VIEW a",
            "CREATE VIEW a AS SELECT 1",
            "/* */ RENAME TABLE a TO b",
        ] {
            assert!(is_atomic(statement), "{statement}");
        }
        for statement in
            ["CREATE TABLE a AS SELECT 1", "CALL p()", "BEGIN NOT ATOMIC CREATE TABLE a (b INT); END"]
        {
            assert!(!is_atomic(statement), "{statement}");
        }
    }

    #[test]
    fn a_sequence_without_an_increment_gets_unique_values() {
        for wanted in [
            "create sequence s INCREMENT BY 0 nocache",
            "CREATE OR REPLACE SEQUENCE `a b`.`s` INCREMENT BY 0 NOCACHE ENGINE=InnoDB",
            "CREATE SEQUENCE IF NOT EXISTS s INCREMENT BY 0 -- increment",
            "CREATE SEQUENCE s INCREMENT BY 5 NOCACHE",
            "CREATE TABLE sequence (id INT)",
        ] {
            assert_eq!(with_unique_values(&wanted.replace(" INCREMENT BY 0", "")), wanted);
        }
    }

    #[test]
    fn reported_statements_are_short_and_have_no_password() {
        assert_eq!(redact("CREATE  TABLE\n a (b INT)"), "CREATE TABLE a (b INT)");
        assert_eq!(redact("ALTER USER 'a'@'%' identified by 'secret'"), "ALTER USER 'a'@'%' identified …");
        assert_eq!(redact("CREATE TABLE users (password VARCHAR(60) DEFAULT '')"), {
            "CREATE TABLE users (password VARCHAR(60) DEFAULT '')"
        });
        for statement in [
            "SET PASSWORD FOR 'a'@'%' = PASSWORD ( 'secret')",
            "SET PASSWORD FOR 'a'@'%' = '*secret'",
            "CREATE SERVER s FOREIGN DATA WRAPPER mysql OPTIONS (USER 'a', PASSWORD \"secret\")",
            "UPDATE users SET password='secret'",
            "CHANGE MASTER TO MASTER_PASSWORD = 'secret'",
            "GRANT ALL ON a.* TO b IDENTIFIED/**/BY 'secret'",
        ] {
            assert!(!redact(statement).contains("secret"), "{}", redact(statement));
        }
        assert_eq!(redact(&"x".repeat(1000)).chars().count(), STATEMENT_CHARS_MAX + 1);
    }

    #[test]
    fn reported_errors_have_no_password() {
        let near = "You have an error in your SQL syntax near ''secret' WHIT GRANT' at line 1";
        let grant = "GRANT ALL ON a.* TO b IDENTIFIED BY 'secret' WHIT GRANT";
        assert_eq!(redact_error(grant, near), "You have an error in your SQL syntax near …");
        let other = "Table 'shop.a' already exists";
        assert_eq!(redact_error("CREATE TABLE a (password TEXT)", other), other);
        assert_eq!(redact_error("SELECT", &"x".repeat(1000)).chars().count(), ERROR_CHARS_MAX + 1);
    }
}
