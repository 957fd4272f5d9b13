//! Finds the parts of a statement that the server skips because of `IF EXISTS` or `IF NOT EXISTS`. Pure.
//!
//! A part that is not proven to be skipped counts as run.

use super::{Statement, clauses, words};
use crate::schema::repeatable::is_among;
use crate::schema::tokens::Token;
use crate::unreplicated::ddl::definition::Definition;

/// One change of an `ALTER TABLE`.
type Change<'a> = Vec<Token<'a>>;

impl Statement<'_> {
    /// What the server runs of a `CREATE TABLE` or `ALTER TABLE`, if the table exists. None if that is nothing.
    pub(in crate::unreplicated::ddl) fn without_skipped(&self, table: &Definition) -> Option<Self> {
        let Some((_, list)) = self.altered() else {
            return (!self.has_if_not_exists()).then(|| self.clone());
        };
        let changes: Vec<Change> = clauses(list).into_iter().flat_map(one_per_column).collect();
        let kept: Vec<&[Token]> = (0..changes.len())
            .filter(|at| !is_skipped(&changes, *at, table))
            .map(|at| &changes[at][..])
            .collect();
        if kept.is_empty() && !changes.iter().any(|change| has_column_with_key(change)) {
            return None;
        }

        let head = &self.tokens[..self.tokens.len() - list.len()];
        let comma = Token { word: ",".into(), text: b",", end: 0 };
        Some(Self { settings: self.settings.clone(), tokens: [head.to_vec(), kept.join(&comma)].concat() })
    }
}

/// Turns `ADD IF NOT EXISTS (a INT, b INT)` into a change for each column.
fn one_per_column<'a>(change: &[Token<'a>]) -> Vec<Change<'a>> {
    let words = words(change);
    let (["ADD", "COLUMN", "IF", "NOT", "EXISTS", "(", columns @ .., ")"]
    | ["ADD", "IF", "NOT", "EXISTS", "(", columns @ .., ")"]) = words.as_slice()
    else {
        return vec![change.to_vec()];
    };

    let start = change.len() - 1 - columns.len();
    let columns = clauses(&change[start..change.len() - 1]);
    columns.into_iter().map(|column| [&change[..start - 1], column].concat()).collect()
}

/// The server can add the key of a column that it skips.
fn has_column_with_key(change: &[Token]) -> bool {
    let words = words(change);
    let is_key = |word: &&str| is_among(word, "UNIQUE KEY SERIAL");
    !words.get(1).is_some_and(is_key) && words.iter().any(is_key)
}

fn is_skipped(changes: &[Change], at: usize, table: &Definition) -> bool {
    let change = &changes[at];
    // No comma separates the partitioning from the last change.
    if change.iter().any(|token| is_among(&token.word, "PARTITION PARTITIONING")) {
        return false;
    }

    // Names beyond ASCII depend on the session's character set, and on MariaDB's rules for their case.
    let name_before = |rest: &[&str]| {
        let name = change[change.len() - rest.len() - 1].name();
        name.filter(|name| name.is_ascii() && rest.first() != Some(&"."))
    };
    let is_named_by_other = |verbs: &str, name: &str| {
        let names = |token: &Token| token.name().is_some_and(|other| other.eq_ignore_ascii_case(name));
        changes.iter().enumerate().any(|(index, other)| {
            index != at
                && other.first().is_some_and(|verb| is_among(&verb.word, verbs))
                && other.iter().any(names)
        })
    };

    match words(change).as_slice() {
        ["ADD", "COLUMN", "IF", "NOT", "EXISTS", _, rest @ ..]
        | ["ADD", "IF", "NOT", "EXISTS", _, rest @ ..] => name_before(rest).is_some_and(|name| {
            has(&table.columns, &name) && !is_named_by_other("DROP CHANGE RENAME", &name)
        }),
        ["MODIFY" | "CHANGE" | "DROP", "COLUMN", "IF", "EXISTS", _, rest @ ..]
        | ["MODIFY" | "CHANGE" | "DROP", "IF", "EXISTS", _, rest @ ..] => {
            name_before(rest).is_some_and(|name| {
                lacks(&table.columns, &name) && !is_named_by_other("ADD CHANGE RENAME", &name)
            })
        }
        ["ADD", "UNIQUE", "KEY" | "INDEX", "IF", "NOT", "EXISTS", _, rest @ ..]
        | ["ADD", "UNIQUE" | "KEY" | "INDEX", "IF", "NOT", "EXISTS", _, rest @ ..] => {
            rest.first() == Some(&"(") && name_before(rest).is_some_and(|name| has(&table.keys, &name))
        }
        _ => false,
    }
}

fn has(names: &[String], wanted: &str) -> bool {
    names.iter().any(|name| name.eq_ignore_ascii_case(wanted))
}

fn lacks(names: &[String], wanted: &str) -> bool {
    names.iter().all(|name| name.is_ascii()) && !has(names, wanted)
}

#[cfg(test)]
mod tests {
    use super::super::Filling::{Ordered, Volatile};
    use super::*;
    use crate::schema::tokens::Quoting;

    #[test]
    fn only_the_changes_that_run_can_fill_a_column() {
        let table = Definition {
            has_primary_key: false,
            columns: vec!["u".into(), "Id".into()],
            keys: vec!["k".into()],
        };
        for (text, wanted) in [
            ("TABLE t ADD COLUMN IF NOT EXISTS u UUID DEFAULT UUID()", None),
            ("TABLE t ADD IF NOT EXISTS `U` UUID DEFAULT UUID(), ADD n INT AFTER u", None),
            ("TABLE t ADD IF NOT EXISTS (n DECIMAL(4, 2), u UUID DEFAULT UUID())", None),
            ("TABLE t ADD IF NOT EXISTS u UUID, ALTER u SET DEFAULT UUID()", None),
            ("TABLE t ADD IF NOT EXISTS id SERIAL, MODIFY IF EXISTS n SERIAL", None),
            ("TABLE t CHANGE COLUMN IF EXISTS n m SERIAL", None),
            ("IGNORE TABLE t ADD UNIQUE KEY IF NOT EXISTS k (u), DROP IF EXISTS n", None),
            ("TABLE t ADD IF NOT EXISTS v UUID DEFAULT UUID()", Some(Volatile)),
            ("TABLE t ADD IF NOT EXISTS (u INT, v UUID DEFAULT UUID())", Some(Volatile)),
            ("TABLE t ADD IF NOT EXISTS u INT, ADD v UUID DEFAULT UUID()", Some(Volatile)),
            ("TABLE u ADD IF NOT EXISTS u.v UUID DEFAULT UUID()", Some(Volatile)),
            ("TABLE t DROP u, ADD IF NOT EXISTS u UUID DEFAULT UUID()", Some(Volatile)),
            ("TABLE t RENAME COLUMN u TO v, ADD IF NOT EXISTS u UUID DEFAULT UUID()", Some(Volatile)),
            ("IGNORE TABLE t ADD IF NOT EXISTS u INT UNIQUE", Some(Ordered)),
            ("IGNORE TABLE t ADD IF NOT EXISTS u INT PARTITION BY HASH (id)", Some(Ordered)),
            ("TABLE t MODIFY IF EXISTS id SERIAL", Some(Ordered)),
            ("TABLE t ADD n INT, MODIFY IF EXISTS n SERIAL", Some(Ordered)),
            ("IGNORE TABLE t ADD UNIQUE IF NOT EXISTS other (u)", Some(Ordered)),
            ("IGNORE TABLE t DROP KEY k, ADD UNIQUE IF NOT EXISTS k (id)", Some(Ordered)),
        ] {
            let text = format!("ALTER {text}");
            let quoting = Quoting { backslash_escapes: true, double_quotes_name: false };
            let run = Statement::parse(text.as_bytes(), quoting).without_skipped(&table);
            assert_eq!(run.and_then(|run| run.filling()), wanted, "{text}");
        }
    }
}
