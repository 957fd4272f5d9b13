//! Finds the tables and columns that a statement mentions, and replaces tables in its text.
//!
//! All other text stays as the client wrote it.

use std::ops::Range;

use pg_query::protobuf::{RangeVar, ScanToken, SelectStmt, Token};
use pg_query::{NodeEnum, NodeRef};
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::SqlError;

use crate::expression::{multi_shard_error, names, statement_sql};
use crate::statement::{Statement, read_one, tokens};
use crate::tree::{Part, walk};

pub(super) struct Mentions<'a> {
    pub(super) text: &'a str,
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
    pub(super) fn of(table: &RangeVar) -> Self {
        let (schema, name) = (table.schemaname.clone(), table.relname.clone());
        let parts = [&schema, &name].into_iter().filter(|part| !part.is_empty());
        Self {
            path: parts.map(|part| escape_identifier(part)).collect::<Vec<_>>().join("."),
            alias: table.alias.as_ref().map(|alias| alias.aliasname.clone()),
            only: !table.inh,
            position: table.location,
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
        walk(&statement.node, |part| match part {
            Part::Listed(table) => mentions.tables.push(Mention::of(table)),
            Part::Node(node) => mentions.note(node),
            Part::QueryUse(_) => {}
        });
        mentions
    }

    fn note(&mut self, node: NodeRef<'_>) {
        let path = |table: &RangeVar| Mention::of(table).path;
        match node {
            NodeRef::ColumnRef(column) => self.columns.push((names(&column.fields), column.location)),
            NodeRef::JoinExpr(join) => {
                self.columns.extend(names(&join.using_clause).into_iter().map(|name| (vec![name], -1)));
            }
            NodeRef::UpdateStmt(it) => self.changed.extend(it.relation.iter().map(path)),
            NodeRef::DeleteStmt(it) => self.changed.extend(it.relation.iter().map(path)),
            NodeRef::MergeStmt(it) => self.changed.extend(it.relation.iter().map(path)),
            _ => {}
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

    /// Where a query with FROM is in the text. `None` if it was replaced, or is not in one piece.
    pub(super) fn of_query(&self, select: &SelectStmt) -> Option<Range<usize>> {
        let mut inside = select.with_clause.as_ref().map(|with| with.location);
        for node in
            select.target_list.iter().chain(&select.from_clause).take(1).filter_map(|it| it.node.as_ref())
        {
            walk(node, |part| match part {
                Part::Node(NodeRef::ResTarget(it)) => inside = inside.or(Some(it.location)),
                Part::Node(NodeRef::RangeVar(it)) => inside = inside.or(Some(it.location)),
                _ => {}
            });
        }
        let before = &self.tokens[..=self.token_at(inside?).ok()?];
        let first = before.iter().rposition(|it| matches!(it.token(), Token::Select | Token::With))?;
        let mut depth = 0;
        let length = self.tokens[first..].iter().map(ScanToken::token).position(|token| {
            depth += i32::from(token == Token::Ascii40) - i32::from(token == Token::Ascii41);
            depth < 0
                || depth == 0
                    && match token {
                        Token::Ascii59
                        | Token::Union
                        | Token::Intersect
                        | Token::Except
                        | Token::Returning => true,
                        Token::Order => select.sort_clause.is_empty(),
                        Token::Limit | Token::Fetch => select.limit_count.is_none(),
                        Token::Offset => select.limit_offset.is_none(),
                        _ => false,
                    }
        })?;
        let span = self.span(first, first + length - 1);
        if self.edits.iter().any(|(edited, _)| edited.contains(&span.start)) {
            return None;
        }
        // The grammar confirms the guess.
        let found = statement_sql(read_one(self.text.get(span.clone())?).ok()?.node).ok()?;
        (found == statement_sql(NodeEnum::SelectStmt(Box::new(select.clone()))).ok()?).then_some(span)
    }

    /// Also forgets what the query mentions.
    pub(super) fn replace_query(&mut self, span: Range<usize>, sql: String) {
        let is_outside = |position: i32| usize::try_from(position).ok().is_none_or(|at| !span.contains(&at));
        self.tables.retain(|table| is_outside(table.position));
        self.columns.retain(|(_, position)| is_outside(*position));
        self.edits.push((span, sql));
    }

    /// The original text with only this change.
    pub(super) fn text_with(&self, span: Range<usize>, sql: &str) -> String {
        format!("{} {sql} {}", &self.text[..span.start], &self.text[span.end..])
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
