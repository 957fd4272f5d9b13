//! Finds the tables and columns that a statement mentions, and replaces tables in its text.
//!
//! The syntax tree is read as JSON, so that no kind of node is missed. All other text stays as the client wrote it.

use std::ops::Range;

use pg_query::protobuf::{ScanToken, Token};
use postgres_protocol::escape::escape_identifier;
use serde_json::Value;

use crate::plan::expression::multi_shard_error;
use crate::plan::statement::{Statement, tokens};
use crate::wire::SqlError;

pub(super) struct Mentions<'a> {
    text: &'a str,
    tokens: Vec<ScanToken>,
    /// The relations that it reads, without WITH queries.
    pub(super) tables: Vec<Mention>,
    /// The parts of each reference to a column, with `*` for a star, and its position.
    pub(super) columns: Vec<(Vec<String>, i32)>,
    /// Quoted names of the targets of UPDATE, DELETE and MERGE.
    pub(super) changed: Vec<String>,
    edits: Vec<(Range<usize>, String)>,
}

#[derive(Clone)]
pub(super) struct Mention {
    pub(super) schema: String,
    pub(super) name: String,
    /// The quoted name, with the schema if the statement gives one.
    pub(super) path: String,
    alias: Option<String>,
    /// Has ONLY.
    pub(super) only: bool,
    pub(super) position: i32,
}

impl Mention {
    fn of(table: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (schema, name) = (text(&table["schemaname"]), text(&table["relname"]));
        let parts = [&schema, &name].into_iter().filter(|part| !part.is_empty());
        Self {
            path: parts.map(|part| escape_identifier(part)).collect::<Vec<_>>().join("."),
            alias: table["alias"]["aliasname"].as_str().map(str::to_owned),
            only: table["inh"] == false,
            position: position(table),
            schema,
            name,
        }
    }

    /// The name that qualifies its columns.
    pub(super) fn alias(&self) -> &str {
        self.alias.as_ref().unwrap_or(&self.name)
    }
}

impl<'a> Mentions<'a> {
    /// The positions in `statement` must be those in `text`.
    pub(super) fn of(text: &'a str, statement: &Statement) -> Self {
        let mut tokens = tokens(text);
        tokens.retain(|token| !matches!(token.token(), Token::SqlComment | Token::CComment));
        let (tables, columns, changed, edits) = Default::default();
        let mut mentions = Self { text, tokens, tables, columns, changed, edits };
        mentions.visit(&serde_json::to_value(&statement.node).unwrap_or_default());
        mentions.tables.retain(|it| !statement.scan.query_uses.contains(&it.position));
        mentions
    }

    fn visit(&mut self, value: &Value) {
        let fields = match value {
            Value::Array(items) => return items.iter().for_each(|item| self.visit(item)),
            Value::Object(fields) => fields,
            _ => return,
        };
        for (name, field) in fields {
            match &name[..] {
                "locked_rels" => continue,
                "RangeVar" => self.tables.push(Mention::of(field)),
                "ColumnRef" => self.columns.push((words(&field["fields"]), position(field))),
                "UpdateStmt" | "DeleteStmt" | "MergeStmt" => {
                    self.changed.push(Mention::of(&field["relation"]).path);
                }
                "JoinExpr" => {
                    self.columns.extend(words(&field["using_clause"]).into_iter().map(|it| (vec![it], -1)));
                }
                _ => {}
            }
            self.visit(field);
        }
    }

    /// Puts another item of FROM in the place of a table. It gets the table's alias.
    pub(super) fn replace(&mut self, table: &Mention, item: &str) -> Result<(), SqlError> {
        let is = |at: usize, kind| self.tokens.get(at).is_some_and(|token| token.token() == kind);
        let mut first = self.token_at(table.position)?;
        let mut last = first;
        while is(last + 1, Token::Ascii46) {
            last += 2;
        }
        if table.only && is(first.wrapping_sub(1), Token::Ascii40) {
            (first, last) = (first - 1, last + 1);
        }
        first = first.saturating_sub(table.only.into());
        last += usize::from(is(last + 1, Token::Ascii42));
        let is_query = is(first.wrapping_sub(1), Token::Table);
        let query = if is_query { "SELECT * FROM " } else { "" };
        let mut sql = format!(" {query}{item} ");
        if table.alias.is_none() {
            sql = format!("{sql}AS {} ", escape_identifier(&table.name));
            // A column may be written with the table's schema.
            let qualified = self.columns.iter().filter(|(it, _)| it.len() == 3 && it[1] == table.name);
            for (_, position) in qualified {
                let schema = self.token_at(*position)?;
                self.edits.push((self.span(schema, schema + 1), String::new()));
            }
        }
        self.edits.push((self.span(first - usize::from(is_query), last), sql));
        Ok(())
    }

    pub(super) fn insert(&mut self, position: i32, sql: String) {
        let at = position.unsigned_abs() as usize;
        self.edits.push((at..at, sql));
    }

    pub(super) fn edited(mut self) -> String {
        self.edits.sort_by_key(|(span, _)| (span.start, span.end));
        self.edits.dedup();
        let (mut edited, mut copied) = (String::new(), 0);
        for (span, sql) in &self.edits {
            edited.push_str(self.text.get(copied..span.start).unwrap_or_default());
            edited.push_str(sql);
            copied = span.end;
        }
        edited + self.text.get(copied..).unwrap_or_default()
    }

    fn token_at(&self, position: i32) -> Result<usize, SqlError> {
        let found = self.tokens.binary_search_by_key(&position, |token| token.start);
        found.map_err(|_| multi_shard_error("this way to name a table"))
    }

    fn span(&self, first: usize, last: usize) -> Range<usize> {
        let end = self.tokens.get(last).map_or(self.text.len(), |token| token.end.unsigned_abs() as usize);
        self.tokens[first].start.unsigned_abs() as usize..end
    }
}

fn position(node: &Value) -> i32 {
    node["location"].as_i64().and_then(|at| at.try_into().ok()).unwrap_or(-1)
}

fn words(nodes: &Value) -> Vec<String> {
    let word = |node: &Value| node["node"]["String"]["sval"].as_str().unwrap_or("*").to_owned();
    nodes.as_array().into_iter().flatten().map(word).collect()
}
