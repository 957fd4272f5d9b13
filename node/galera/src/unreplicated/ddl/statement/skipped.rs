//! Finds the parts of a statement that the server skips because of `IF EXISTS` or `IF NOT EXISTS`. Pure.
//!
//! A part that is not proven to be skipped counts as run.

use super::{Statement, split_at_commas, words};
use crate::schema::repeatable::is_among;
use crate::schema::tokens::Token;
use crate::unreplicated::ddl::definition::Definition;

/// One change of an `ALTER TABLE`.
type Change<'a> = Vec<Token<'a>>;

impl Statement<'_> {
    /// What the server runs of a `CREATE TABLE` or `ALTER TABLE`, if the table exists. None if that is nothing.
    pub(in crate::unreplicated::ddl) fn without_skipped(&self, table: &Definition) -> Option<Self> {
        let Some(list) = self.table_changes() else {
            return (!self.has_if_not_exists()).then(|| self.clone());
        };

        let changes: Vec<Change> = split_at_commas(list).into_iter().flat_map(one_per_column).collect();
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

    let close = change.len() - 1;
    let open = close - columns.len() - 1;
    let columns = split_at_commas(&change[open + 1..close]);
    columns.into_iter().map(|column| [&change[..open], column].concat()).collect()
}

/// Whether the change defines a column together with a key. The server can add that key although it skips the column.
fn has_column_with_key(change: &[Token]) -> bool {
    let words = words(change);
    let is_key = |word: &&str| is_among(word, "UNIQUE KEY SERIAL");
    let defines_only_key = words.get(1).is_some_and(is_key);
    !defines_only_key && words.iter().any(is_key)
}

fn is_skipped(changes: &[Change], at: usize, table: &Definition) -> bool {
    let change = &changes[at];
    // No comma separates the partitioning from the last change.
    if change.iter().any(|token| is_among(&token.word, "PARTITION PARTITIONING")) {
        return false;
    }

    let is_named_by_other = |verbs: &str, name: &str| {
        let mut others = changes.iter().enumerate().filter(|(index, _)| *index != at);
        others.any(|(_, other)| mentions(other, verbs, name))
    };

    match words(change).as_slice() {
        ["ADD", "COLUMN", "IF", "NOT", "EXISTS", _, rest @ ..]
        | ["ADD", "IF", "NOT", "EXISTS", _, rest @ ..] => {
            let Some(column) = name_before(change, rest) else { return false };
            has(&table.columns, &column) && !is_named_by_other("DROP CHANGE RENAME", &column)
        }
        ["MODIFY" | "CHANGE" | "DROP", "COLUMN", "IF", "EXISTS", _, rest @ ..]
        | ["MODIFY" | "CHANGE" | "DROP", "IF", "EXISTS", _, rest @ ..] => {
            let Some(column) = name_before(change, rest) else { return false };
            surely_lacks(&table.columns, &column) && !is_named_by_other("ADD CHANGE RENAME", &column)
        }
        ["ADD", "UNIQUE", "KEY" | "INDEX", "IF", "NOT", "EXISTS", _, rest @ ..]
        | ["ADD", "UNIQUE" | "KEY" | "INDEX", "IF", "NOT", "EXISTS", _, rest @ ..] => {
            let Some(key) = name_before(change, rest) else { return false };
            rest.first() == Some(&"(") && has(&table.keys, &key)
        }
        _ => false,
    }
}

/// The name that comes before `rest`, the last words of the change. `None` if it cannot be compared with the table's names.
fn name_before(change: &[Token], rest: &[&str]) -> Option<String> {
    let name = change[change.len() - rest.len() - 1].name()?;
    let is_qualifier = rest.first() == Some(&".");

    // Names beyond ASCII depend on the session's character set, and on MariaDB's rules for their case.
    (name.is_ascii() && !is_qualifier).then_some(name)
}

/// Whether the change starts with one of the verbs, and has this name anywhere.
fn mentions(change: &[Token], verbs: &str, name: &str) -> bool {
    let has_verb = change.first().is_some_and(|verb| is_among(&verb.word, verbs));
    has_verb && change.iter().filter_map(Token::name).any(|other| other.eq_ignore_ascii_case(name))
}

fn has(names: &[String], wanted: &str) -> bool {
    names.iter().any(|name| name.eq_ignore_ascii_case(wanted))
}

/// MariaDB may take a name beyond ASCII as equal to the wanted one.
fn surely_lacks(names: &[String], wanted: &str) -> bool {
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
