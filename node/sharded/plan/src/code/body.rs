//! Finds the SQL statements in the body of a function, to see which tables they use.

use std::collections::BTreeSet;

use crate::parse::statement::{Statement, read};
use crate::parse::tokens::{is, name_of, spelled};
use crate::plan::strategy::{Route, plan};
use crate::route::keys::Keys;
use crate::schema::database::{Location, Schema};
use crate::schema::key::Key;
use crate::schema::placement::Sharding;

const STARTS: [&str; 8] = ["select", "perform", "with", "insert", "update", "delete", "merge", "table"];

#[derive(Debug, Default)]
pub struct Body {
    pub(crate) statements: Vec<Statement>,
    /// Words that may name a table in a place that was not understood.
    unclear: BTreeSet<String>,
}

impl Body {
    /// For a trigger, `key` is the sharding column of its table. `NEW.key` and `OLD.key` then become `$1`.
    pub fn read(text: &str, key: Option<&str>) -> Self {
        let mut words: Vec<&str> = Vec::new();
        for word in spelled(text) {
            words.push(word);
            if let [.., row, ".", column] = words[..]
                && (is(row, "new") || is(row, "old"))
                && key.is_some_and(|key| name_of(column) == key)
            {
                words.splice(words.len() - 3.., ["$1"]);
            }
        }
        let mut body = Self::default();
        if words.is_empty() || words.iter().any(|word| is(word, "execute")) {
            body.add_unclear(text);
        }
        for command in words.split(|word| *word == ";") {
            body.add_command(command);
        }
        body
    }

    /// Adds the statements of one command of PL/pgSQL or SQL.
    fn add_command(&mut self, mut command: &[&str]) {
        let mut around = Vec::new();
        while let Some(start) = command.iter().position(|word| STARTS.iter().any(|start| is(word, start))) {
            let mut depth = 0;
            let length = command[start..].iter().position(|word| {
                depth += i32::from(*word == "(") - i32::from(*word == ")");
                depth < 0 || is(word, "loop")
            });
            let (statement, rest) = command[start..].split_at(length.unwrap_or(command.len() - start));
            around.extend(&command[..start]);
            match read(&as_sql(statement)) {
                Ok(statements) => self.statements.extend(statements),
                Err(_) => self.add_unclear(&statement.join(" ")),
            }
            command = rest;
        }
        around.extend(command);
        // An expression of PL/pgSQL can have a FROM clause.
        if around.windows(2).any(|pair: &[&str]| is(pair[1], "from") && !is(pair[0], "distinct")) {
            self.add_unclear(&around.join(" "));
        }
    }

    fn add_unclear(&mut self, text: &str) {
        let words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        self.unclear.extend(words.flat_map(|word| [word.to_owned(), word.to_lowercase()]));
    }

    /// The names of the relations that it may use.
    pub fn relations(&self) -> impl Iterator<Item = &String> {
        let named = self.statements.iter().flat_map(|statement| &statement.scan.relations);
        named.map(|(_, name)| name).chain(&self.unclear)
    }

    /// The names of the relations that its statements change.
    pub fn targets(&self) -> impl Iterator<Item = &String> {
        self.statements.iter().flat_map(|statement| &statement.scan.targets)
    }

    /// The names of the relations whose defaults it may use.
    pub fn filled(&self) -> impl Iterator<Item = &String> {
        let scans =
            self.statements.iter().map(|it| &it.scan).filter(|it| it.says_default || !it.inserts.is_empty());
        scans.flat_map(|scan| &scan.targets).chain(&self.unclear)
    }

    /// Whether it may write a row with a default that only shard 0 may compute.
    pub fn uses_central_default(&self, schema: &Schema) -> bool {
        self.statements.iter().any(|statement| schema.uses_central_default(&statement.scan))
            || self
                .unclear
                .iter()
                .any(|name| schema.shapes.get(name).is_some_and(|it| !it.central.is_empty()))
    }

    /// Whether a trigger of a table with this sharding needs only rows that are on the shard of its own row.
    pub fn stays_on_shard(&self, schema: &Schema, own: Option<&Sharding>) -> bool {
        let is_sharded = |name: &String| matches!(schema.location("", name), Location::Sharded(_));
        let is_near = |table: usize| {
            let other = schema.tables[table].placement.sharding.as_ref();
            own.zip(other).is_some_and(|(own, other)| own.is_colocated_with(other))
        };
        let stays = |statement: &Statement| {
            let uses = statement.scan.relations.iter().filter(|(_, name)| is_sharded(name)).count();
            // The table's constraint checks new rows.
            let only_inserts = uses == 1
                && matches!(statement.node, pg_query::NodeEnum::InsertStmt(_))
                && statement.scan.adds_to.iter().any(is_sharded);
            uses == 0
                || (only_inserts && own.is_some())
                || plan(schema, statement).is_ok_and(|plan| match plan.route {
                    Route::Sharded { keys: Keys::References(references), .. } => {
                        references.iter().all(|it| {
                            is_near(it.table)
                                && it
                                    .keys
                                    .as_ref()
                                    .is_some_and(|keys| keys.iter().all(|key| *key == Key::Parameter(1)))
                        })
                    }
                    _ => false,
                })
        };
        !self.unclear.iter().any(is_sharded) && self.statements.iter().all(stays)
    }
}

/// The statement as plain SQL, without what PL/pgSQL adds to a statement: PERFORM, and INTO with its variables.
fn as_sql(statement: &[&str]) -> String {
    let mut words: Vec<&str> =
        statement.iter().map(|word| if is(word, "perform") { "SELECT" } else { word }).collect();
    let is_target = |pair: &[&str]| is(pair[1], "into") && !is(pair[0], "insert") && !is(pair[0], "merge");
    if let Some(into) = words.windows(2).position(is_target).map(|before| before + 1) {
        let mut end = into + 2 + usize::from(words.get(into + 1).is_some_and(|word| is(word, "strict")));
        while matches!(words.get(end), Some(&("," | "."))) {
            end += 2;
        }
        words.drain(into..end.min(words.len()));
    }
    words.join(" ")
}
