//! Reads and edits the statements that `SHOW CREATE` prints. They can have any character set that extends ASCII. Pure.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::schema::tokens::{Quoting, Token, tokens};

/// `CREATE ALGORITHM = MERGE DEFINER`
const DEFINER_TOKENS_MAX: usize = 5;

pub(super) struct Statement<'a> {
    text: &'a [u8],
    tokens: Vec<Token<'a>>,
}

impl<'a> Statement<'a> {
    pub(super) fn new(text: &'a [u8], sql_mode: &str) -> Self {
        let has = |mode: &str| sql_mode.split(',').any(|set| set == mode);
        let quoting = Quoting {
            backslash_escapes: !has("NO_BACKSLASH_ESCAPES"),
            double_quotes_name: has("ANSI_QUOTES"),
        };
        Self { text, tokens: tokens(text, quoting) }
    }

    /// Whether it creates, changes or drops a view, trigger, routine or event.
    pub(super) fn is_on_code(&self) -> bool {
        const CODE: [&str; 6] = ["VIEW", "TRIGGER", "FUNCTION", "PROCEDURE", "PACKAGE", "EVENT"];
        const OTHERS: [&str; 6] = ["TABLE", "TABLES", "INDEX", "SEQUENCE", "DATABASE", "SCHEMA"];
        let mut words = self.tokens.iter().map(|token| token.word.as_str());
        let kind = words.find(|word| CODE.contains(word) || OTHERS.contains(word));
        matches!(self.word(0), "CREATE" | "ALTER" | "DROP") && kind.is_some_and(|kind| CODE.contains(&kind))
    }

    /// The user and the host. A role has an empty host.
    pub(super) fn definer(&self) -> Option<(String, String)> {
        match &self.tokens[self.definer_tokens()?] {
            [role] => Some((role.name()?, String::new())),
            [user, _, host] => Some((user.name()?, host.name()?)),
            _ => None,
        }
    }

    /// None if the statement names no definer.
    pub(super) fn with_definer(&self, account: &str) -> Option<Vec<u8>> {
        Some(self.replace([self.definer_tokens()?], account))
    }

    /// For an event: `ENABLE`, `DISABLE` or `DISABLE ON SLAVE` becomes this.
    pub(super) fn with_status(&self, status: &str) -> Vec<u8> {
        self.replace(self.status_tokens(), status)
    }

    /// For an event: its server has left it to another one.
    pub(super) fn runs_elsewhere(&self) -> bool {
        self.status_tokens().is_some_and(|status| status.len() > 1)
    }

    /// For a table, and all its partitions.
    pub(super) fn with_innodb(&self) -> Vec<u8> {
        self.replace(self.options("ENGINE"), "ENGINE=InnoDB")
    }

    /// For a table: without the foreign keys whose parents are in other databases.
    pub(super) fn without_outside_keys(&self) -> Vec<u8> {
        let key = |references: usize| {
            let comma = (1..references).rfind(|at| self.word(*at) == "CONSTRAINT")? - 1;
            let columns_end = (references..self.tokens.len()).find(|at| self.word(*at) == ")")?;
            let end = (columns_end + 1..self.tokens.len()).find(|at| matches!(self.word(*at), "," | ")"))?;
            Some(comma..end)
        };
        let outside =
            (0..self.tokens.len()).filter(|at| self.word(*at) == "REFERENCES" && self.word(at + 2) == ".");
        self.replace(outside.filter_map(key), "")
    }

    /// For a table: without the next value of `AUTO_INCREMENT`, which changes with its rows.
    pub(super) fn without_counter(&self) -> Vec<u8> {
        let Some(option) = self.options("AUTO_INCREMENT").next() else { return self.text.to_vec() };
        let before = self.text[..self.tokens[option.start].start()].trim_ascii_end();
        [before, &self.text[self.tokens[option.end - 1].end..]].concat()
    }

    /// The other databases that the code names. The source's list of databases is no help: it has only those in which
    /// the import's user has privileges. So `a` in `a.b` is a database if only a table or a routine can stand there, or if
    /// the code has no table, alias or variable `a`.
    pub(super) fn other_databases(&self, own: &str) -> BTreeSet<String> {
        let (qualifiers, others): (Vec<_>, Vec<_>) =
            (0..self.tokens.len()).partition(|at| self.word(at + 1) == ".");
        let declared: BTreeSet<_> =
            others.into_iter().filter_map(|at| Some(self.tokens[at].name()?.to_lowercase())).collect();

        let mut found = BTreeSet::new();
        for at in qualifiers.into_iter().filter(|at| *at > 1) {
            let Some(name) = self.tokens[at].name() else { continue };
            let is_number =
                self.word(at).parse::<u64>().is_ok() || !self.is_name(at) || !self.is_name(at + 2);
            let is_known =
                name == own || ["new", "old", "information_schema"].contains(&name.to_lowercase().as_str());
            if is_number || is_known || matches!(self.word(at - 1), "." | "@" | "OF") {
                continue;
            }

            let is_object = match (self.word(at - 2), self.word(at - 1), self.word(at + 3)) {
                (_, _, "." | "(")
                | (_, "JOIN" | "CALL" | "TABLE", _)
                | ("INSERT" | "REPLACE" | "IGNORE", "INTO", _) => true,
                (_, "FROM", after) => !matches!(after, ")" | "FOR"),
                (_, "UPDATE", after) => after != "=",
                _ => false,
            };
            if is_object || !declared.contains(&name.to_lowercase()) {
                found.insert(name);
            }
        }
        found
    }

    fn word(&self, at: usize) -> &str {
        self.tokens.get(at).map_or("", |token| &token.word)
    }

    fn is_name(&self, at: usize) -> bool {
        let is_start =
            |first: char| first.is_alphabetic() || matches!(first, '`' | '_' | '$') || !first.is_ascii();
        self.word(at).starts_with(is_start)
    }

    fn definer_tokens(&self) -> Option<Range<usize>> {
        let start = (0..DEFINER_TOKENS_MAX).find(|at| self.word(*at) == "DEFINER")? + 2;
        let end = start + if self.word(start + 1) == "@" { 3 } else { 1 };
        (end <= self.tokens.len()).then_some(start..end)
    }

    fn status_tokens(&self) -> Option<Range<usize>> {
        let start = self.tokens.iter().position(|token| token.word == "PRESERVE")? + 1;
        let end = start + if self.word(start + 1) == "ON" { 3 } else { 1 };
        (end <= self.tokens.len()).then_some(start..end)
    }

    /// The tokens of each `NAME = VALUE`.
    fn options(&self, name: &str) -> impl Iterator<Item = Range<usize>> {
        let starts = 0..self.tokens.len().saturating_sub(2);
        starts.filter(move |at| self.word(*at) == name && self.word(at + 1) == "=").map(|at| at..at + 3)
    }

    fn replace(&self, parts: impl IntoIterator<Item = Range<usize>>, new: &str) -> Vec<u8> {
        let mut text = Vec::new();
        let mut copied = 0;
        for part in parts {
            text.extend_from_slice(&self.text[copied..self.tokens[part.start].start()]);
            text.extend_from_slice(new.as_bytes());
            copied = self.tokens[part.end - 1].end;
        }
        text.extend_from_slice(&self.text[copied..]);
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn statement(text: &str) -> Statement<'_> {
        Statement::new(text.as_bytes(), "")
    }

    #[test]
    fn databases_are_told_from_aliases_rows_and_numbers() {
        for (body, wanted) in [
            ("INSERT INTO audit.audit VALUES (NEW.id)", &["audit"][..]),
            ("DO (SELECT 1 FROM t, `a b`.u WHERE t.id = u.id)", &["a b"]),
            ("SET NEW.n = lib.f(1) + (SELECT geo.t.n FROM geo.t)", &["geo", "lib"]),
            ("BEGIN DECLARE jobs INT; CALL jobs.run; UPDATE Shop.t SET n = 1; END", &["Shop", "jobs"]),
            ("DO (SELECT .5, 1.e3, i.*, @@session.sql_mode, @a.b, 'x.y' FROM shop.items i) /* a.b */", &[]),
            ("INSERT INTO t SELECT EXTRACT(YEAR FROM u.at) FROM u ON DUPLICATE KEY UPDATE t.n = OLD.n", &[]),
            ("FOR r IN (SELECT 1 n FROM information_schema.TABLES) DO SELECT 1 INTO r.n; END FOR", &[]),
        ] {
            let text = format!("CREATE DEFINER=`a`@`10.%` TRIGGER x AFTER UPDATE ON t FOR EACH ROW {body}");
            assert_eq!(Vec::from_iter(statement(&text).other_databases("shop")), wanted, "{body}");
        }
    }

    #[test]
    fn edits_leave_names_and_strings_alone() {
        let table = "CREATE TABLE `ENGINE` (`a` int AUTO_INCREMENT COMMENT 'ENGINE=x')\n) ENGINE=Aria AUTO_INCREMENT=7 X=1";
        assert_eq!(statement(table).with_innodb(), table.replace("Aria", "InnoDB").as_bytes());
        assert_eq!(statement(table).without_counter(), table.replace(" AUTO_INCREMENT=7", "").as_bytes());

        let key = |parent: &str| {
            format!(
                ",\nCONSTRAINT `k` FOREIGN KEY (`a`, `b`) REFERENCES {parent} (`a`, `b`) ON DELETE CASCADE"
            )
        };
        let child = format!("CREATE TABLE `t` (`a` int{0}{1}{0}\n)", key("`x`.`p`"), key("`p`"));
        assert_eq!(statement(&child).without_outside_keys(), child.replace(&key("`x`.`p`"), "").as_bytes());

        let event =
            "CREATE DEFINER=`a``@`@`b` EVENT `ENABLE` ON COMPLETION PRESERVE DISABLE ON SLAVE DO DO 1";
        assert_eq!(statement(event).definer(), Some(("a`@".into(), "b".into())));
        assert_eq!(statement(event).with_status("DISABLE"), event.replace(" ON SLAVE", "").as_bytes());
        let of_role = Statement::new(br#"CREATE DEFINER="r" PROCEDURE "p"() DO 1"#, "ANSI_QUOTES");
        assert_eq!(of_role.with_definer("x@y").unwrap(), br#"CREATE DEFINER=x@y PROCEDURE "p"() DO 1"#);
    }

    #[test]
    fn statements_on_tables_are_not_on_code() {
        assert!(statement("CREATE ALGORITHM=MERGE DEFINER=`table`@`b` VIEW v AS SELECT 1").is_on_code());
        for text in
            ["ALTER TABLE event ADD view INT", "INSERT INTO event VALUES (1)", "DROP INDEX event ON t", ""]
        {
            assert!(!statement(text).is_on_code(), "{text}");
        }
    }
}
