//! What the text of a DDL statement says about its effects. Pure.
//!
//! The server has already parsed the text, so it is valid, and patterns of words are enough to read it. A *word* is a token in
//! upper case. All strings have the same word, and so have all quoted names: see [`crate::schema::tokens`].
//!
//! ```text
//! SET STATEMENT a = 1 FOR   CREATE   OR REPLACE DEFINER = u   VIEW     v AS SELECT 1
//! settings                  verb     options                  object   after the object
//! ```

mod changes;
mod skipped;
mod volatile;

use std::ops::Range;

use crate::schema::repeatable::is_among;
use crate::schema::tokens::{Quoting, Token, tokens};

/// The kinds of objects.
const OBJECTS: &str = "TABLE TABLES VIEW INDEX TRIGGER PROCEDURE FUNCTION PACKAGE EVENT SEQUENCE DATABASE SCHEMA SERVER USER ROLE";

#[derive(Clone)]
pub(super) struct Statement<'a> {
    /// The tokens of `SET STATEMENT … FOR`, if the statement begins with that.
    settings: Vec<Token<'a>>,
    /// All other tokens.
    tokens: Vec<Token<'a>>,
}

/// Why the result of an `ALTER TABLE` can differ between members, if the table has rows.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Filling {
    /// A new column gets values that each member computes by itself.
    Volatile,
    /// Rows are numbered or dropped in the order in which they are stored.
    Ordered,
    /// Partitions are added, changed or removed. This matters only with `PARTITION BY SYSTEM_TIME`: see [`super::history`].
    Partitions { removes_rows: bool },
}

/// What a `DROP` names. It may not exist.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Dropped {
    Database(String),
    Table { database: String, name: String },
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

    /// For a statement whose `sql_mode` is not known. Double quotes may then enclose a name.
    pub(super) fn parse_without_mode(text: &'a [u8]) -> Self {
        Self::parse(text, Quoting { backslash_escapes: true, double_quotes_name: true })
    }

    /// The verb and the kind of object, such as `("CREATE", "VIEW")`. Each is empty if there is none.
    pub(super) fn command(&self) -> (&str, &str) {
        (self.verb(), self.object())
    }

    /// The database, if it is named, and the table of a `CREATE TABLE` or `ALTER TABLE`. `None` if they are not UTF-8.
    pub(super) fn table(&self) -> Option<(Option<String>, String)> {
        let (name, _) = self.split_after_name()?;
        match name {
            [database, _dot, table] => Some((Some(database.name()?), table.name()?)),
            _ => Some((None, name.last()?.name()?)),
        }
    }

    /// Empty unless the statement drops tables or a database. `current`: the session's database.
    pub(super) fn dropped(&self, current: &str) -> Vec<Dropped> {
        let list = self.after_object();
        let list = if words(list).starts_with(&["IF", "EXISTS"]) { &list[2..] } else { list };
        let table = |item: &[Token]| {
            let (database, name) = match item {
                [database, dot, name, ..] if dot.word == "." => (database.name()?, name),
                [dot, name, ..] if dot.word == "." => (current.to_owned(), name),
                _ => (current.to_owned(), item.first()?),
            };
            Some(Dropped::Table { database, name: name.name()? })
        };

        match self.command() {
            ("DROP", "TABLE" | "TABLES") => split_at_commas(list).into_iter().filter_map(table).collect(),
            ("DROP", "DATABASE" | "SCHEMA") => {
                list.first().and_then(Token::name).map(Dropped::Database).into_iter().collect()
            }
            _ => Vec::new(),
        }
    }

    pub(super) fn has_if_not_exists(&self) -> bool {
        words(self.after_object()).starts_with(&["IF", "NOT", "EXISTS"])
    }

    /// The offset at which `IF NOT EXISTS` belongs.
    pub(super) fn end_of_command(&self) -> Option<usize> {
        Some(self.tokens[self.object_index()?].end)
    }

    /// Where the option `DEFINER = …` or `SQL SECURITY …` is in the text. `first_word` is `DEFINER` or `SQL`.
    pub(super) fn option_span(&self, first_word: &str) -> Option<Range<usize>> {
        let head = &self.tokens[..=self.object_index()?];
        let words = words(head);

        // An option ends where the next one starts, or at the object, which is the last of these words.
        let is_boundary =
            |at: &usize| matches!(words[*at..], ["DEFINER", "=", ..] | ["SQL", "SECURITY", ..] | [_]);
        let mut boundaries = (0..words.len()).filter(is_boundary);
        let start = boundaries.find(|at| words[*at] == first_word)?;
        let end = boundaries.next()?;
        Some(head[start].start()..head[end].start())
    }

    /// Whether the statement's `SET STATEMENT` has this variable.
    pub(super) fn sets(&self, variable: &str) -> bool {
        self.settings.iter().filter_map(Token::name).any(|name| name.eq_ignore_ascii_case(variable))
    }

    /// An offset, and the text to insert there so that the statement gets these settings.
    pub(super) fn settings_insertion(&self, assignments: &str) -> (usize, String) {
        // Of several `SET STATEMENT`, only the last one counts. So an existing one is extended.
        match self.settings.last() {
            Some(last_for) => (last_for.start(), format!(", {assignments} ")),
            None => (0, format!("SET STATEMENT {assignments} FOR ")),
        }
    }

    /// The parts of a `SET`.
    pub(super) fn assignments(&self) -> Vec<&[Token<'a>]> {
        let list = if self.verb() == "SET" { &self.tokens[1..] } else { &self.tokens[..] };
        split_at_commas(list)
    }

    pub(super) fn deletes_history(&self) -> bool {
        words(&self.tokens).starts_with(&["DELETE", "HISTORY"])
    }

    pub(super) fn changes_tablespace(&self) -> bool {
        self.table_changes().is_some_and(|list| matches!(words(list)[..], ["DISCARD" | "IMPORT", ..]))
    }

    /// Whether the server has converted a name to UTF-8 that the client has `written` in another character set. The other
    /// members would read it in the client's character set.
    pub(super) fn has_converted_name(&self, written: &[u8]) -> bool {
        if !is_among(self.object(), "VIEW PROCEDURE FUNCTION PACKAGE") {
            return false;
        }

        let before_body =
            self.after_object().iter().take_while(|token| !is_among(&token.word, "AS BEGIN RETURN"));
        let mut non_ascii =
            before_body.flat_map(|token| token.text.split(u8::is_ascii)).filter(|run| !run.is_empty());
        non_ascii.any(|run| !written.windows(run.len()).any(|part| part == run))
    }

    /// Whether the statement has no effect at all if it fails.
    pub(super) fn is_atomic(&self) -> bool {
        let words = words(&self.tokens);
        let is_list = words.contains(&",");

        match self.command() {
            // For other kinds, `CREATE OR REPLACE` first drops the old object.
            ("CREATE", object) if words.get(1) == Some(&"OR") => is_among(object, "VIEW TRIGGER INDEX"),
            ("DROP", "DATABASE" | "SCHEMA") => false,
            ("DROP", _) | ("CREATE" | "ALTER" | "RENAME", "USER" | "ROLE") => !is_list,
            ("GRANT" | "REVOKE", _) => is_single_grant(&words),
            (verb, _) => is_among(verb, "CREATE ALTER RENAME TRUNCATE OPTIMIZE ANALYZE REPAIR FLUSH SET"),
        }
    }

    /// Whether a parameter, a setting or an event's schedule needs a value that only the statement's own session has.
    pub(super) fn reads_session(&self) -> bool {
        let has_parameter = self.settings.iter().chain(&self.tokens).any(|token| token.word == "?");

        has_parameter
            || volatile::has_user_variable(&words(&self.settings))
            || (self.object() == "EVENT" && volatile::has_volatile_schedule(&words(self.after_object())))
    }

    /// Whether the statement defines a system-versioned table whose history would differ between members. That happens if it
    /// uses InnoDB's transaction IDs as times, or if each member adds partitions by itself.
    pub(super) fn has_local_history(&self) -> bool {
        if self.object() != "TABLE" {
            return false;
        }
        let words = words(self.after_object());

        let uses_transaction_ids = words.split(|word| *word == ",").any(|column| {
            let is_number = column.iter().any(|word| is_among(word, "BIGINT INT8 SERIAL"));
            is_number && column.windows(3).any(|three| three == ["AS", "ROW", "START"])
        });

        let partitioning = words.windows(2).position(|two| two == ["BY", "SYSTEM_TIME"]);
        let adds_partitions =
            partitioning.is_some_and(|at| outside_parentheses(&words[at..], "AUTO").next().is_some());

        uses_transaction_ids || adds_partitions
    }

    /// `None` unless the statement is an `ALTER TABLE` whose result can depend on the member. The table decides if it does.
    pub(super) fn filling(&self) -> Option<Filling> {
        let list = self.table_changes()?;
        let has_ignore = self.tokens[..self.object_index()?].iter().any(|token| token.word == "IGNORE");
        changes::filling(list, has_ignore)
    }

    fn verb(&self) -> &str {
        self.tokens.first().map_or("", |token| &token.word)
    }

    fn object(&self) -> &str {
        self.object_index().map_or("", |at| &self.tokens[at].word)
    }

    fn object_index(&self) -> Option<usize> {
        // In `DEFINER = user@host`, the name and the host need no quotes, and can be any word.
        let is_in_account = |at: usize| at > 0 && is_among(&self.tokens[at - 1].word, "= @ .");
        (0..self.tokens.len()).find(|at| is_among(&self.tokens[*at].word, OBJECTS) && !is_in_account(*at))
    }

    fn after_object(&self) -> &[Token<'a>] {
        self.object_index().map_or(&[], |at| &self.tokens[at + 1..])
    }

    /// The list of changes of an `ALTER TABLE`.
    fn table_changes(&self) -> Option<&[Token<'a>]> {
        if self.command() != ("ALTER", "TABLE") {
            return None;
        }

        let (_, after_name) = self.split_after_name()?;
        match words(after_name)[..] {
            ["WAIT", ..] => after_name.get(2..),
            ["NOWAIT", ..] => after_name.get(1..),
            _ => Some(after_name),
        }
    }

    /// The tokens of the object's name, and those that follow it.
    fn split_after_name(&self) -> Option<(&[Token<'a>], &[Token<'a>])> {
        let rest = self.after_object();
        let rest = match words(rest)[..] {
            ["IF", "EXISTS", ..] => &rest[2..],
            ["IF", "NOT", "EXISTS", ..] => &rest[3..],
            _ => rest,
        };

        let name_length = match words(rest)[..] {
            [".", ..] => 2,
            [_database, ".", ..] => 3,
            _ => 1,
        };
        rest.split_at_checked(name_length)
    }
}

/// Whether only the signs of a `/*!…*/` separate two words. The server removes them from the text of a stored object.
pub(super) fn joins_words(text: &[u8], quoting: Quoting) -> bool {
    let is_in_word = |at: usize| text[at].is_ascii_alphanumeric() || text[at] == b'_';

    tokens(text, quoting).windows(2).any(|two| {
        let gap_start = two[0].end;
        let gap_end = two[1].start();
        let gap = &text[gap_start..gap_end];

        let has_comment_sign = gap.starts_with(b"*/") || gap.contains(&b'!');
        let has_space = gap.iter().any(u8::is_ascii_whitespace);
        has_comment_sign && !has_space && is_in_word(gap_start - 1) && is_in_word(gap_end)
    })
}

/// Whether a `GRANT` or `REVOKE` has one step: it names one account, at most one role, no columns and no password.
fn is_single_grant(words: &[&str]) -> bool {
    // With `ON`, the commas before the accounts only separate privileges.
    let has_list = if words.contains(&"ON") {
        words.iter().rev().take_while(|word| !is_among(word, "TO FROM")).any(|word| *word == ",")
    } else {
        words.contains(&",")
    };

    !has_list && !words.contains(&"(") && !words.contains(&"IDENTIFIED")
}

fn words<'a>(tokens: &'a [Token]) -> Vec<&'a str> {
    tokens.iter().map(|token| token.word.as_str()).collect()
}

/// The parts of a list. Commas inside of parentheses do not count.
fn split_at_commas<'a, 'b>(list: &'b [Token<'a>]) -> Vec<&'b [Token<'a>]> {
    let mut parts = Vec::new();
    let mut start = 0;
    for end in outside_parentheses(&words(list), ",").chain([list.len()]) {
        parts.push(&list[start..end]);
        start = end + 1;
    }
    parts
}

/// The indexes at which this word is outside of all parentheses.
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
    fn a_drop_names_each_of_its_tables() {
        let table =
            |database: &str, name: &str| Dropped::Table { database: database.into(), name: name.into() };
        let dropped = parse("drop tables if exists a, `b,``c`.d, .e NOWAIT CASCADE").dropped("shop");
        assert_eq!(dropped, [table("shop", "a"), table("b,`c", "d"), table("shop", "e")]);

        assert_eq!(parse("DROP SCHEMA IF EXISTS `a b`").dropped(""), [Dropped::Database("a b".into())]);
        assert_eq!(parse("ALTER TABLE a DROP b").dropped("shop"), []);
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
