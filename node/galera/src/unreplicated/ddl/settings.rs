//! Settings of a session that change the result of DDL, and that MariaDB does not replicate.
//!
//! MariaDB has no interface with which a plugin reads them. So `audit.c` reports each successful `SET` that names one,
//! also in stored code and prepared statements. The other members get the values with `SET STATEMENT`.
//!
//! `SET STATEMENT … FOR CALL` *encloses* other statements, whose own text does not show the values. The server does not
//! report exactly when these values apply. So for the rest of the client's request, DDL that needs them is refused.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mysql_async::prelude::Queryable;

use super::Client;
use super::statement::Statement;
use crate::schema::repeatable::is_among;
use crate::schema::tokens::{Quoting, Token, tokens};
use crate::server::sql::{Sql, SqlError, disconnect, within};
use crate::unreplicated::READ_TIMEOUT;

/// The settings that are tracked. `audit.c` has the same list.
const NAMES: [&str; 12] = [
    "block_encryption_mode",
    "default_regex_flags",
    "default_week_format",
    "div_precision_increment",
    "innodb_compression_default",
    "innodb_default_encryption_key_id",
    "innodb_ft_enable_stopword",
    "innodb_ft_user_stopword_table",
    "max_sort_length",
    TIME_LIMIT,
    OLD_MODE,
    OLD_PASSWORDS,
];
/// Applies only to the origin.
const TIME_LIMIT: &str = "max_statement_time";
const OLD_MODE: &str = "old_mode";
const OLD_PASSWORDS: &str = "old_passwords";
/// Ended sessions are forgotten whenever the number of entries reaches a multiple of this.
const FORGET_EVERY: usize = 1024;
/// The parser reads the name `utf8` before `SET STATEMENT` takes effect.
const AMBIGUOUS_UTF8: &str = "This session has set old_mode, so utf8 could mean another character set on other members. Write utf8mb3 or utf8mb4";
const ENCLOSED: &str = "The other members do not get the values of SET STATEMENT ... FOR CALL, EXECUTE or a block. \
    Use SET, or put SET STATEMENT directly before the DDL";
/// Statements that cannot run other DDL: it is not allowed in functions and triggers.
const SIMPLE: &str = "( SELECT WITH VALUES INSERT REPLACE UPDATE DELETE LOAD DO SHOW EXPLAIN ANALYZE CHECK CHECKSUM \
    CREATE ALTER DROP RENAME TRUNCATE OPTIMIZE REPAIR GRANT REVOKE SET";

/// The settings that one session has changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings(BTreeMap<&'static str, Value>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Value {
    /// The value as SQL that means the same with every character set and `sql_mode`.
    Literal(String),
    /// The value is not known, for example because an expression has computed it.
    Unknown,
    /// An enclosing `SET STATEMENT` may have changed it.
    Enclosed,
}

/// The settings of all sessions, by their IDs.
#[derive(Clone, Default)]
pub(crate) struct Sessions(Arc<Mutex<HashMap<u64, Settings>>>);

impl Sessions {
    /// The settings that apply to the current statement of this session.
    pub(crate) fn settings(&self, client: Client) -> Settings {
        let mut settings = self.stored(client);
        if client.is_enclosed {
            settings.0.extend(NAMES.map(|name| (name, Value::Enclosed)));
        }
        settings
    }

    fn stored(&self, client: Client) -> Settings {
        if !client.has_settings {
            return Settings::default();
        }

        // The session has changed something. If the manager has no record of it, that could be any setting.
        let unknown = || Settings(NAMES.map(|name| (name, Value::Unknown)).into());
        self.lock().get(&client.id).cloned().unwrap_or_else(unknown)
    }

    /// Records a `SET` statement. Returns whether it is time to forget ended sessions.
    pub(crate) fn note_set(&self, client: Client, text: &[u8]) -> bool {
        let mut settings = self.stored(client);
        if client.is_enclosed {
            // The end of the enclosing statement may undo the change.
            settings.0.extend(changes(text, true).into_iter().map(|(name, _)| (name, Value::Unknown)));
        } else {
            settings.apply(text);
        }

        let mut all = self.lock();
        let is_new = all.insert(client.id, settings).is_none();
        is_new && all.len().is_multiple_of(FORGET_EVERY)
    }

    pub(super) async fn forget_ended(&self, sql: &Sql) -> Result<(), SqlError> {
        let mut connection = sql.connect().await?;
        let listing = connection.query::<u64, _>("SELECT ID FROM information_schema.PROCESSLIST");
        let open: HashSet<u64> = within(READ_TIMEOUT, listing).await?.into_iter().collect();

        // A session that is newer than this connection may be missing from the list.
        let newest = u64::from(connection.id());
        self.lock().retain(|id, _| *id > newest || open.contains(id));
        disconnect(connection).await;
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u64, Settings>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Settings {
    /// Whether the session or the statement sets a time limit.
    pub(super) fn limits_time(&self, statement: &Statement) -> bool {
        let is_limit = |value: &Value| !matches!(value, Value::Literal(seconds) if seconds == "0");
        statement.sets(TIME_LIMIT) || self.0.get(TIME_LIMIT).is_some_and(is_limit)
    }

    /// Whether [`Self::assignments`] are enough for the other members.
    pub(super) fn check(&self, statement: &Statement, text: &[u8]) -> Result<(), String> {
        if self.needed_by(statement).any(|(_, value)| *value == Value::Enclosed) {
            return Err(ENCLOSED.into());
        }
        if let Some((name, _)) = self.needed_by(statement).find(|(_, value)| **value == Value::Unknown) {
            return Err(format!(
                "The other members do not know this session's {name}. Set it to a number, a quoted value or DEFAULT"
            ));
        }

        if self.0.contains_key(OLD_MODE) && has_plain_utf8(text) {
            return Err(AMBIGUOUS_UTF8.into());
        }
        Ok(())
    }

    /// Whether the statement that was sent has got [`Self::assignments`]. Also true if the client's own `SET STATEMENT`
    /// names a setting that the session has changed.
    pub(super) fn were_added_to(&self, sent: &Statement) -> bool {
        self.0.keys().any(|name| *name != TIME_LIMIT && sent.sets(name))
    }

    /// What the other members need in the statement's `SET STATEMENT`, each as `name = value`.
    pub(super) fn assignments(&self, statement: &Statement) -> Vec<String> {
        let assignment = |(name, value): (&str, &Value)| match value {
            Value::Literal(literal) => Some(format!("{name} = {literal}")),
            Value::Unknown | Value::Enclosed => None,
        };
        self.needed_by(statement).filter_map(assignment).collect()
    }

    /// The settings that can change the statement's result, except those that it sets itself.
    fn needed_by<'a>(&'a self, statement: &'a Statement) -> impl Iterator<Item = (&'static str, &'a Value)> {
        let (verb, object) = statement.command();
        let builds_table = match verb {
            "CREATE" | "ALTER" => is_among(object, "TABLE INDEX SEQUENCE"),
            "DROP" => object == "INDEX",
            _ => is_among(verb, "OPTIMIZE REPAIR TRUNCATE"),
        };
        let sets_password = verb == "GRANT" || (is_among(verb, "CREATE ALTER") && object == "USER");

        let is_needed = move |name: &str| match name {
            TIME_LIMIT => false,
            OLD_PASSWORDS => builds_table || sets_password,
            _ => builds_table,
        };
        let all = self.0.iter().map(|(name, value)| (*name, value));
        all.filter(move |(name, _)| is_needed(name) && !statement.sets(name))
    }

    /// Applies a `SET` statement.
    fn apply(&mut self, text: &[u8]) {
        // The session's `sql_mode` is not known. If it decides where a string ends, no value is trusted.
        let with_escapes = changes(text, true);
        let without_escapes = changes(text, false);
        if with_escapes != without_escapes {
            let both = with_escapes.iter().chain(&without_escapes);
            self.0.extend(both.map(|(name, _)| (*name, Value::Unknown)));
            return;
        }

        for (name, value) in with_escapes {
            match value {
                Some(value) => self.0.insert(name, value),
                None => self.0.remove(name),
            };
        }
    }
}

/// Whether the text has a `SET STATEMENT` that changes one of the settings for other statements than its own.
pub(super) fn encloses(text: &[u8]) -> bool {
    // The session's `sql_mode` is not known, so both ways to read a backslash are tried.
    [true, false].into_iter().any(|backslash_escapes| {
        let words = words_with_strings(text, Quoting { backslash_escapes, double_quotes_name: false });
        (0..words.len()).any(|at| starts_with_enclosing(&words[at..]))
    })
}

fn starts_with_enclosing(words: &[String]) -> bool {
    let [set, statement, rest @ ..] = words else { return false };
    if set != "set" || statement != "statement" {
        return false;
    }

    let for_at = rest.iter().position(|word| word == "for").unwrap_or(rest.len());
    let changes_setting =
        rest[..for_at].iter().any(|word| word != TIME_LIMIT && NAMES.contains(&word.as_str()));
    let is_simple = rest.get(for_at + 1).is_some_and(|verb| is_among(&verb.to_ascii_uppercase(), SIMPLE));
    changes_setting && !is_simple
}

/// The words in lower case. Those inside of strings count too, because the server does not report stored code's dynamic SQL.
fn words_with_strings(text: &[u8], quoting: Quoting) -> Vec<String> {
    let mut all = Vec::new();
    for token in tokens(text, quoting) {
        match token.text {
            [b'\'' | b'"', inside @ .., _] => all.extend(tokens(inside, quoting)),
            _ => all.push(token),
        }
    }
    lower_names(&all)
}

/// The tracked settings that a `SET` statement assigns to the session. `None` resets one to the server's value.
fn changes(text: &[u8], backslash_escapes: bool) -> Vec<(&'static str, Option<Value>)> {
    let statement = Statement::parse(text, Quoting { backslash_escapes, double_quotes_name: true });
    let mut changes = Vec::new();
    // `GLOBAL` also applies to later names without a scope.
    let mut is_global = false;

    for assignment in statement.assignments() {
        let Some(equals) = assignment.iter().position(|token| token.word == "=") else { continue };

        // The colon belongs to `:=`.
        let target = lower_names(&assignment[..equals]);
        let target: Vec<&str> = target.iter().map(String::as_str).filter(|word| *word != ":").collect();
        if let [scope @ ("global" | "session" | "local"), _, ..] = target[..] {
            is_global = scope == "global";
        }

        let name = match target[..] {
            [name] | ["session" | "local", name] if !is_global => name,
            ["@", "@", name] | ["@", "@", "session" | "local", ".", name] => name,
            _ => continue,
        };
        if let Some(name) = NAMES.into_iter().find(|known| *known == name) {
            changes.push((name, parse_value(name, &assignment[equals + 1..])));
        }
    }
    changes
}

/// Reads the right side of an assignment. `None` is the server's value.
fn parse_value(name: &str, tokens: &[Token]) -> Option<Value> {
    let written: String = tokens.iter().map(|token| String::from_utf8_lossy(token.text)).collect();
    let lower = written.to_ascii_lowercase();
    if lower == "default" || lower.strip_prefix("@@global.") == Some(name) {
        return None;
    }

    if is_among(&lower, "on off true false null") || written.parse::<u32>().is_ok() {
        return Some(Value::Literal(written));
    }

    // Another word without quotes can be a variable of a stored program.
    let quoted = written.strip_prefix(['\'', '"']).and_then(|rest| rest.strip_suffix(['\'', '"']));
    let is_plain =
        |text: &&str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-,/ ".contains(&byte));
    match quoted.filter(is_plain) {
        // `sql_mode` can make an empty string NULL.
        Some("") => Some(Value::Literal("x''".into())),
        Some(text) => Some(Value::Literal(format!("'{text}'"))),
        None => Some(Value::Unknown),
    }
}

/// Whether the text has `utf8` without `mb3` or `mb4` after it.
fn has_plain_utf8(text: &[u8]) -> bool {
    let lower = String::from_utf8_lossy(text).to_ascii_lowercase();
    lower.split("utf8").skip(1).any(|rest| !rest.starts_with("mb"))
}

fn lower_names(tokens: &[Token]) -> Vec<String> {
    tokens.iter().map(|token| token.name().unwrap_or_default().to_ascii_lowercase()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plugin_reports_all_settings() {
        let source = include_str!("../../server/audit.c");
        for name in NAMES {
            assert!(source.contains(&format!("\"{name}\"")), "{name}");
        }
    }

    #[test]
    fn only_a_statement_that_can_run_ddl_encloses() {
        for (text, wanted) in [
            ("DO 1; SET STATEMENT `Old_Mode` = '' FOR /* select */ CALL p()", true),
            ("SET @s = CONCAT('SET STATEMENT max_sort_length = ', n, ' FOR ', rest)", true),
            ("SET STATEMENT old_mode = '' FOR ALTER TABLE t COMMENT '`'", false),
            ("SET STATEMENT max_statement_time = 1 FOR CALL p(@@old_mode)", false),
        ] {
            assert_eq!(encloses(text.as_bytes()), wanted, "{text}");
        }
    }

    #[test]
    fn only_literals_for_the_session_are_passed_on() {
        let text = b"ALTER TABLE t FORCE";
        let statement =
            Statement::parse(text, Quoting { backslash_escapes: true, double_quotes_name: false });
        for (set, wanted) in [
            ("SET NAMES latin1, @@SESSION.`Old_Mode` := \"A,B\", @old_mode = 1", Some("old_mode = 'A,B'")),
            (
                "SET GLOBAL a = f(1, 2), old_mode = 1, LOCAL b = 1, max_sort_length = 99",
                Some("max_sort_length = 99"),
            ),
            ("SET old_mode = 1, old_mode = @@global.old_mode, max_statement_time = 0.5", Some("")),
            ("SET old_mode = @saved", None),
            ("SET @a = '\\', old_mode = 1 -- '", None),
        ] {
            let mut settings = Settings::default();
            settings.apply(set.as_bytes());
            let found =
                settings.check(&statement, text).ok().map(|()| settings.assignments(&statement).concat());
            assert_eq!(found.as_deref(), wanted, "{set}");
        }
    }
}
