//! What the text of a DDL statement says about its effects. The server has parsed it already, so it is valid. Pure.

mod skipped;

use std::ops::Range;

use crate::schema::repeatable::{is_among, is_name};
use crate::schema::tokens::{Quoting, Token, tokens};

/// Functions whose value depends on the member or the session. No stored function is allowed in a column's default.
const VOLATILE: &str = "UUID UUID_SHORT UUID_V4 UUID_V7 SYS_GUID RAND RANDOM_BYTES ENCRYPT SYSDATE NEXTVAL LASTVAL SETVAL \
    CONNECTION_ID USER SESSION_USER SYSTEM_USER VERSION ROWNUM LAST_INSERT_ID ROW_COUNT FOUND_ROWS";
const OBJECTS: &str = "TABLE TABLES VIEW INDEX TRIGGER PROCEDURE FUNCTION PACKAGE EVENT SEQUENCE DATABASE SCHEMA SERVER USER ROLE";
/// All words of an event's schedule, except for functions and units.
const SCHEDULE: &str = "AT EVERY STARTS ENDS INTERVAL CURRENT_TIMESTAMP CURRENT_DATE CURRENT_TIME LOCALTIME LOCALTIMESTAMP \
    UTC_TIMESTAMP UTC_DATE UTC_TIME TIMESTAMP DATETIME DATE TIME AS FROM DIV MOD CASE WHEN THEN ELSE END AND OR NOT NULL";
const UNITS: &str = "YEAR QUARTER MONTH WEEK DAY HOUR MINUTE SECOND MICROSECOND";
const AFTER_SCHEDULE: &str = "ON RENAME ENABLE DISABLE COMMENT DO";

#[derive(Clone)]
pub(super) struct Statement<'a> {
    /// `SET STATEMENT … FOR`.
    settings: Vec<Token<'a>>,
    tokens: Vec<Token<'a>>,
}

/// An `ALTER TABLE` whose result can differ between members, if the table has rows.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Filling {
    /// A new column gets values that each member computes by itself.
    Volatile,
    /// Rows are numbered or dropped in the order in which they are stored.
    Ordered,
    /// Partitions are added or changed.
    Partitions { removes_rows: bool },
}

impl<'a> Statement<'a> {
    pub(super) fn parse(text: &'a [u8], quoting: Quoting) -> Self {
        let mut tokens = tokens(text, quoting);
        let mut settings = Vec::new();
        while words(&tokens).starts_with(&["SET", "STATEMENT"])
            && let Some(end) = outside_parentheses(&words(&tokens), "FOR").next()
        {
            settings.extend(tokens.drain(..=end));
        }
        Self { settings, tokens }
    }

    /// Its first word, and the kind of object, such as `("CREATE", "VIEW")`.
    pub(super) fn command(&self) -> (&str, &str) {
        let verb = self.tokens.first().map_or("", |token| &token.word);
        (verb, self.object().map_or("", |at| &self.tokens[at].word))
    }

    fn object(&self) -> Option<usize> {
        // An account's name and host need no quotes.
        let follows_sign = |at: usize| at > 0 && is_among(&self.tokens[at - 1].word, "= @ .");
        (0..self.tokens.len()).find(|at| is_among(&self.tokens[*at].word, OBJECTS) && !follows_sign(*at))
    }

    /// The tokens after the kind of object.
    fn rest(&self) -> &[Token<'a>] {
        self.object().map_or(&[], |at| &self.tokens[at + 1..])
    }

    pub(super) fn has_if_not_exists(&self) -> bool {
        words(self.rest()).starts_with(&["IF", "NOT", "EXISTS"])
    }

    /// The offset at which `IF NOT EXISTS` belongs.
    pub(super) fn end_of_command(&self) -> Option<usize> {
        Some(self.tokens[self.object()?].end)
    }

    /// The place of `DEFINER = …` or of `SQL SECURITY …` before the kind of object. `first`: its first word.
    pub(super) fn option(&self, first: &str) -> Option<Range<usize>> {
        let head = &self.tokens[..=self.object()?];
        let words = words(head);
        let is_start =
            |at: &usize| matches!(words[*at..], ["DEFINER", "=", ..] | ["SQL", "SECURITY", ..] | [_]);
        let mut starts = (0..words.len()).filter(is_start).skip_while(|at| words[*at] != first);
        Some(head[starts.next()?].start()..head[starts.next()?].start())
    }

    /// Whether its `SET STATEMENT` has this variable.
    pub(super) fn sets(&self, variable: &str) -> bool {
        self.settings.iter().filter_map(Token::name).any(|name| name.eq_ignore_ascii_case(variable))
    }

    /// The offset and the text with which it gets further settings. Of several `SET STATEMENT`, only the last one counts.
    pub(super) fn insertion(&self, assignments: &str) -> (usize, String) {
        match self.settings.last() {
            Some(end) => (end.start(), format!(", {assignments} ")),
            None => (0, format!("SET STATEMENT {assignments} FOR ")),
        }
    }

    /// The parts of a `SET`.
    pub(super) fn assignments(&self) -> Vec<&[Token<'a>]> {
        clauses(&self.tokens[usize::from(self.command().0 == "SET")..])
    }

    pub(super) fn deletes_history(&self) -> bool {
        words(&self.tokens).starts_with(&["DELETE", "HISTORY"])
    }

    pub(super) fn changes_tablespace(&self) -> bool {
        self.altered().is_some_and(|(_, changes)| matches!(words(changes)[..], ["DISCARD" | "IMPORT", ..]))
    }

    /// Whether the server has put a name into UTF-8 that the client has `written` in another character set. The other
    /// members would read it in the client's.
    pub(super) fn has_converted_name(&self, written: &[u8]) -> bool {
        let is_written =
            |letters: &[u8]| letters.is_empty() || written.windows(letters.len()).any(|part| part == letters);
        let head = self.rest().iter().take_while(|token| !is_among(&token.word, "AS BEGIN RETURN"));
        is_among(self.command().1, "VIEW PROCEDURE FUNCTION PACKAGE")
            && !head.flat_map(|token| token.text.split(u8::is_ascii)).all(is_written)
    }

    /// Whether it has no effect at all if it fails.
    pub(super) fn is_atomic(&self) -> bool {
        let words = words(&self.tokens);
        let is_list = words.contains(&",");
        match self.command() {
            // The old object is dropped first.
            ("CREATE", object) if words.get(1) == Some(&"OR") => is_among(object, "VIEW TRIGGER INDEX"),
            ("DROP", "DATABASE" | "SCHEMA") => false,
            ("DROP", _) | ("CREATE" | "ALTER" | "RENAME", "USER" | "ROLE") => !is_list,
            ("GRANT" | "REVOKE", _) => {
                let mut accounts = words.iter().rev().take_while(|word| !is_among(word, "TO FROM"));
                let has_parts =
                    if words.contains(&"ON") { accounts.any(|word| *word == ",") } else { is_list };
                !has_parts && !words.contains(&"(") && !words.contains(&"IDENTIFIED")
            }
            (verb, _) => is_among(verb, "CREATE ALTER RENAME TRUNCATE OPTIMIZE ANALYZE REPAIR FLUSH SET"),
        }
    }

    /// Whether a parameter, a setting or a schedule needs a value that only the statement's own session has.
    pub(super) fn reads_session(&self) -> bool {
        let has_parameter = self.settings.iter().chain(&self.tokens).any(|token| token.word == "?");

        let settings = words(&self.settings);
        let reads_variable =
            settings.windows(3).any(|three| three[0] != "@" && three[1] == "@" && three[2] != "@");

        let words = if self.command().1 == "EVENT" { words(self.rest()) } else { Vec::new() };
        let head = words.split(|word| *word == "DO").next().unwrap_or_default();
        let start = head.windows(2).position(|two| two == ["ON", "SCHEDULE"]).map_or(head.len(), |at| at + 2);
        let schedule = head[start..].split(|word| is_among(word, AFTER_SCHEDULE)).next().unwrap_or_default();

        has_parameter
            || reads_variable
            || (0..schedule.len()).any(|at| is_volatile(&schedule[at..]) || is_variable(&schedule[at..]))
    }

    /// Whether it defines a table that each member would go on changing by itself: with InnoDB's own transaction IDs as
    /// times, or with new partitions.
    pub(super) fn has_local_history(&self) -> bool {
        if self.command().1 != "TABLE" {
            return false;
        }

        let words = words(self.rest());
        let has_ids = words.split(|word| *word == ",").any(|column| {
            let is_number = column.iter().any(|word| is_among(word, "BIGINT INT8 SERIAL"));
            is_number && column.windows(3).any(|three| three == ["AS", "ROW", "START"])
        });
        let partitioning =
            words.windows(2).position(|two| two == ["BY", "SYSTEM_TIME"]).map(|at| &words[at..]);
        has_ids || partitioning.is_some_and(|words| outside_parentheses(words, "AUTO").next().is_some())
    }

    pub(super) fn filling(&self) -> Option<Filling> {
        let (_, changes) = self.altered()?;
        if let [verb, "PARTITION", ref names @ ..] = words(changes)[..]
            && names.first() != Some(&"BY")
        {
            let removes_rows = is_among(verb, "DROP TRUNCATE EXCHANGE CONVERT") && names != ["ALL"];
            return Some(Filling::Partitions { removes_rows });
        }
        let clauses = clauses(changes);

        let begins_with =
            |clause: &[Token], verbs| clause.first().is_some_and(|first| is_among(&first.word, verbs));
        let added: Vec<&Token> =
            clauses.iter().filter(|clause| begins_with(clause, "ADD")).copied().flatten().collect();
        let is_added = |column: &Token| {
            let lower = |token: &Token| token.name().map(|name| name.to_lowercase());
            added.iter().any(|token| lower(token) == lower(column))
        };
        // `ALTER c SET DEFAULT` also fills a column that the same statement adds.
        let fills = |clause: &[Token]| {
            let column = clause.windows(2).find(|two| two[1].word == "SET").map(|two| &two[0]);
            begins_with(clause, "ADD") || (begins_with(clause, "ALTER") && column.is_some_and(is_added))
        };
        if clauses.iter().any(|clause| fills(clause) && has_volatile_default(&words(clause))) {
            return Some(Filling::Volatile);
        }

        let numbers_rows = |clause: &[Token]| {
            let words = words(clause);
            let is_counter = |at: usize| is_among(words[at], "AUTO_INCREMENT SERIAL") && !is_name(&words, at);
            begins_with(clause, "ADD MODIFY CHANGE") && (0..words.len()).any(is_counter)
        };
        let ignores = self.tokens[..self.object()?].iter().any(|token| token.word == "IGNORE");
        (ignores || clauses.iter().any(|clause| numbers_rows(clause))).then_some(Filling::Ordered)
    }

    /// The database, if it is named, and the table of a `CREATE TABLE` or `ALTER TABLE`. None if they are not UTF-8.
    pub(super) fn table(&self) -> Option<(Option<String>, String)> {
        match self.split_at_name()?.0 {
            [database, _, table] => Some((Some(database.name()?), table.name()?)),
            name => Some((None, name.last()?.name()?)),
        }
    }

    /// The name and the changes of an `ALTER TABLE`.
    fn altered(&self) -> Option<(&[Token<'a>], &[Token<'a>])> {
        if self.command() != ("ALTER", "TABLE") {
            return None;
        }
        let (name, rest) = self.split_at_name()?;
        let wait_length = match words(rest)[..] {
            ["WAIT", ..] => 2,
            ["NOWAIT", ..] => 1,
            _ => 0,
        };
        Some((name, rest.get(wait_length..)?))
    }

    /// The object's name, and what follows it.
    fn split_at_name(&self) -> Option<(&[Token<'a>], &[Token<'a>])> {
        let rest = self.rest();
        let rest = match words(rest)[..] {
            ["IF", "EXISTS", ..] => &rest[2..],
            ["IF", "NOT", "EXISTS", ..] => &rest[3..],
            _ => rest,
        };
        let name_length = match words(rest)[..] {
            [".", ..] => 2,
            [_, ".", ..] => 3,
            _ => 1,
        };
        rest.split_at_checked(name_length)
    }
}

/// Whether only the signs of a `/*!…*/` separate two words. The server removes them from the text of a stored object.
pub(super) fn joins_words(text: &[u8], quoting: Quoting) -> bool {
    let is_word = |at: usize| text[at].is_ascii_alphanumeric() || text[at] == b'_';
    tokens(text, quoting).windows(2).any(|two| {
        let gap = &text[two[0].end..two[1].start()];
        let is_removed = gap.starts_with(b"*/") || gap.contains(&b'!');
        is_removed
            && !gap.iter().any(u8::is_ascii_whitespace)
            && is_word(two[0].end - 1)
            && is_word(two[1].start())
    })
}

fn words<'a>(tokens: &'a [Token]) -> Vec<&'a str> {
    tokens.iter().map(|token| token.word.as_str()).collect()
}

/// The parts of a list with commas.
fn clauses<'a, 'b>(list: &'b [Token<'a>]) -> Vec<&'b [Token<'a>]> {
    let mut clauses = Vec::new();
    let mut start = 0;
    for end in outside_parentheses(&words(list), ",").chain([list.len()]) {
        clauses.push(&list[start..end]);
        start = end + 1;
    }
    clauses
}

/// The places of this word.
fn outside_parentheses(words: &[&str], wanted: &str) -> std::vec::IntoIter<usize> {
    let mut places = Vec::new();
    let mut depth = 0;
    for (at, word) in words.iter().enumerate() {
        depth += i32::from(*word == "(") - i32::from(*word == ")");
        if depth == 0 && *word == wanted {
            places.push(at);
        }
    }
    places.into_iter()
}

fn has_volatile_default(words: &[&str]) -> bool {
    let mut values = (1..words.len()).filter(|at| words[at - 1] == "DEFAULT").map(|at| &words[at..]);
    values.any(|value| (0..length_of_value(value)).any(|at| is_volatile(&value[at..])))
}

/// The length of the literal, name, call or parentheses at the beginning.
fn length_of_value(words: &[&str]) -> usize {
    let mut depth = 0;
    for (at, word) in words.iter().enumerate() {
        depth += i32::from(*word == "(") - i32::from(*word == ")");
        let continues = *word == "." || words.get(at + 1).is_some_and(|next| is_among(next, "( ."));
        if depth <= 0 && !continues {
            return at + 1;
        }
    }
    words.len()
}

/// Whether the words begin with a value that depends on the member or the session.
fn is_volatile(words: &[&str]) -> bool {
    match words {
        ["@", ..] | ["NEXT" | "PREVIOUS", "VALUE", ..] | [".", "NEXTVAL" | "CURRVAL", ..] => true,
        // `ENCRYPT` chooses a salt if it gets none, and `RAND` with a seed depends on the order of rows.
        [function, "(", ..] => is_among(function, VOLATILE),
        _ => false,
    }
}

/// Whether a schedule continues with a variable of a stored program.
fn is_variable(words: &[&str]) -> bool {
    let [word, rest @ ..] = words else { return false };
    let is_name = word.starts_with(|first: char| first.is_alphabetic() || first == '`');
    let is_unit = word.trim_start_matches("SQL_TSI_").split('_').all(|part| is_among(part, UNITS));
    is_name && rest.first() != Some(&"(") && !is_unit && !is_among(word, SCHEDULE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Statement<'_> {
        Statement::parse(text.as_bytes(), Quoting { backslash_escapes: true, double_quotes_name: false })
    }

    #[test]
    fn only_a_new_column_is_filled_with_its_default() {
        for (change, wanted) in [
            ("ADD c UUID DEFAULT uuid()", Some(Filling::Volatile)),
            ("NOWAIT ADD (a INT, c INT DEFAULT (1 + /*!100200 rand() */))", Some(Filling::Volatile)),
            ("ADD c INT DEFAULT NEXT VALUE FOR s", Some(Filling::Volatile)),
            ("ADD c INT DEFAULT @n", Some(Filling::Volatile)),
            ("ADD C UUID, ALTER COLUMN `c` SET DEFAULT uuid()", Some(Filling::Volatile)),
            ("ADD c UUID, ALTER d SET DEFAULT uuid(), MODIFY e UUID DEFAULT uuid()", None),
            ("ADD c INT DEFAULT 0 REFERENCES user (id) COMMENT 'it\\'s DEFAULT uuid()'", None),
            ("ADD c DATETIME(6) DEFAULT now(6), ADD d INT DEFAULT (version + 1)", None),
            ("ADD id SERIAL", Some(Filling::Ordered)),
            ("MODIFY id INT AUTO_INCREMENT KEY", Some(Filling::Ordered)),
            ("ADD serial TEXT, AUTO_INCREMENT 5", None),
        ] {
            let text = format!("SET STATEMENT sql_mode = '' FOR alter table if exists `a``b`.é {change}");
            assert_eq!(parse(&text).filling(), wanted, "{change}");
            assert_eq!(parse(&text).table(), Some((Some("a`b".into()), "é".into())));
        }
        assert_eq!(parse("ALTER IGNORE TABLE t ADD UNIQUE (a)").filling(), Some(Filling::Ordered));
        assert_eq!(parse("CREATE PROCEDURE p() ALTER TABLE t ADD id SERIAL").filling(), None);
    }

    #[test]
    fn a_schedule_must_not_read_variables() {
        for (schedule, reads) in [
            ("EVERY @n DAY", true),
            ("EVERY days DAY", true),
            ("AT NOW() + INTERVAL RAND() * 9 HOUR", true),
            ("EVERY '1:30' HOUR_MINUTE STARTS CURRENT_DATE + INTERVAL 1 DAY ON COMPLETION PRESERVE", false),
        ] {
            let text = format!("CREATE DEFINER = user@host EVENT e ON SCHEDULE {schedule} DO SET @n = n");
            assert_eq!(parse(&text).reads_session(), reads, "{schedule}");
        }
    }

    #[test]
    fn lists_and_replacements_can_fail_partly() {
        for text in
            ["DROP USER a, b", "DROP VIEW a, b", "CREATE OR REPLACE TABLE t (a INT)", "GRANT r, s TO a"]
        {
            assert!(!parse(text).is_atomic(), "{text}");
        }
        for text in
            ["DROP USER a", "RENAME TABLE a TO b, c TO d", "GRANT SELECT, INSERT ON t TO a", "TRUNCATE t"]
        {
            assert!(parse(text).is_atomic(), "{text}");
        }
    }
}
