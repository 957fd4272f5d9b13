//! Replaces tables, subqueries and columns in the text of a statement. All other text stays as the client wrote it.
//!
//! Edits are collected, and applied together at the end. So the positions in the syntax tree stay valid until then.
//! A *position* or *span* counts bytes of the text. `first` and `last` are indexes of tokens.

use std::ops::Range;

use pg_query::protobuf::{ColumnRef, RangeVar, ScanToken, SelectStmt, Token};
use pg_query::{NodeEnum, NodeRef};
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::SqlError;

use crate::bind::bound::{Bound, QueryId, Uses};
use crate::parse::expression::multi_shard_error;
use crate::parse::print::structure;
use crate::parse::statement::read_one;
use crate::parse::tokens::tokens;
use crate::parse::tree::{Part, descend, walk};

const OPEN: Token = Token::Ascii40;
const CLOSE: Token = Token::Ascii41;
const STAR: Token = Token::Ascii42;
const DOT: Token = Token::Ascii46;
const SEMICOLON: Token = Token::Ascii59;

pub(super) struct Editor<'a> {
    /// The original text.
    pub(super) text: &'a str,
    /// Its tokens, without comments.
    tokens: Vec<ScanToken>,
    edits: Vec<Edit>,
}

#[derive(PartialEq)]
struct Edit {
    span: Range<usize>,
    sql: String,
}

impl<'a> Editor<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        let mut tokens = tokens(text);
        tokens.retain(|token| !matches!(token.token(), Token::SqlComment | Token::CComment));
        Self { text, tokens, edits: Vec::new() }
    }

    /// The text with all edits.
    pub(super) fn finish(mut self) -> String {
        self.edits.sort_by_key(|edit| (edit.span.start, edit.span.end));
        self.edits.dedup();

        let mut edited = String::new();
        let mut copied_to = 0;
        for Edit { span, sql } in &self.edits {
            edited.push_str(self.text.get(copied_to..span.start).unwrap_or_default());
            edited.push_str(sql);
            copied_to = span.end;
        }
        edited + self.text.get(copied_to..).unwrap_or_default()
    }

    /// The original text with only this change.
    pub(super) fn text_with(&self, span: Range<usize>, sql: &str) -> String {
        format!("{} {sql} {}", &self.text[..span.start], &self.text[span.end..])
    }

    pub(super) fn is_replaced(&self, position: i32) -> bool {
        self.edits.iter().any(|edit| edit.span.contains(&offset(position)))
    }

    pub(super) fn replace(&mut self, span: Range<usize>, sql: String) {
        self.edits.push(Edit { span, sql });
    }

    pub(super) fn insert(&mut self, position: i32, sql: String) {
        self.replace(offset(position)..offset(position), sql);
    }

    pub(super) fn replace_reference(&mut self, reference: &ColumnRef, sql: &str) -> Result<(), SqlError> {
        let first = self.token_at(reference.location)?;
        // Each further name follows a dot.
        let last = first + 2 * (reference.fields.len() - 1);

        self.replace(self.span(first, last), format!(" {sql} "));
        Ok(())
    }

    /// Replaces a call without arguments.
    pub(super) fn replace_call(&mut self, position: i32, sql: &str) -> Result<(), SqlError> {
        let first = self.token_at(position)?;
        let last = first + self.tokens[first..].iter().take_while(|token| token.token() != CLOSE).count();

        self.replace(self.span(first, last), format!(" {sql} "));
        Ok(())
    }

    /// Puts another item of FROM in the place of a table. The item gets the table's alias.
    pub(super) fn replace_table(
        &mut self,
        table: &RangeVar,
        uses: &Uses,
        item: &str,
    ) -> Result<(), SqlError> {
        if let Some(what) = &uses.physical {
            return Err(multi_shard_error(what));
        }

        let (mut first, last) = self.tokens_of_table(table)?;
        let mut sql = format!(" {item} ");
        // The short form `TABLE name` takes only a name.
        if self.follows(first, Token::Table) {
            first -= 1;
            sql = format!(" SELECT * FROM {item} ");
        }

        if table.alias.is_none() {
            sql = format!("{sql}AS {} ", escape_identifier(&table.relname));
            self.remove_schemas(uses)?;
        }
        self.replace(self.span(first, last), sql);
        Ok(())
    }

    /// Where a query with FROM is in the text. `None` if it was replaced, or is not in one piece.
    ///
    /// The syntax tree has no span for a query. So this guesses it from the tokens, and lets the parser confirm the guess.
    pub(super) fn span_of_query(&self, select: &SelectStmt) -> Option<Range<usize>> {
        let inside = self.token_at(position_inside(select)?).ok()?;
        let is_start = |token: &ScanToken| matches!(token.token(), Token::Select | Token::With);
        let first = self.tokens[..=inside].iter().rposition(is_start)?;

        let mut depth = 0;
        let length = self.tokens[first..].iter().map(ScanToken::token).position(|token| {
            depth += i32::from(token == OPEN) - i32::from(token == CLOSE);
            depth < 0 || (depth == 0 && is_after_query(token, select))
        })?;

        let span = self.span(first, first + length - 1);
        if self.edits.iter().any(|edit| edit.span.contains(&span.start)) {
            return None;
        }

        let found = structure(&read_one(self.text.get(span.clone())?).ok()?.node);
        let wanted = structure(&NodeEnum::SelectStmt(Box::new(select.clone())));
        (found == wanted).then_some(span)
    }

    /// A text that is equal for equal subqueries, however they name their columns.
    pub(super) fn fingerprint(
        &self,
        bound: &Bound<'_>,
        query: QueryId,
        span: Range<usize>,
    ) -> Option<String> {
        let mut subquery = Self { text: self.text, tokens: self.tokens.clone(), edits: Vec::new() };
        subquery.replace(0..span.start, String::new());
        subquery.replace(span.end..self.text.len(), String::new());

        // Each column becomes two numbers: its relation, counted from the subquery's first one, and its position there.
        let first_relation = bound.relations.iter().position(|relation| relation.query >= query)?;
        descend(bound.queries[query].node?, |node| {
            let NodeRef::ColumnRef(reference) = node else { return true };
            let Some(column) = bound.references.column_at(reference.location) else { return false };

            let relation = column.relation.wrapping_sub(first_relation);
            subquery.replace_reference(reference, &format!("\"{relation}\".\"{}\"", column.at)).is_ok()
        });

        Some(structure(&read_one(&subquery.finish()).ok()?.node))
    }

    /// The first and the last token of `schema.name`, `ONLY name`, `ONLY (name)` or `name *`.
    fn tokens_of_table(&self, table: &RangeVar) -> Result<(usize, usize), SqlError> {
        let mut first = self.token_at(table.location)?;
        let mut last = first;
        while self.precedes(last, DOT) {
            last += 2;
        }

        let has_only = !table.inh;
        if has_only {
            if self.follows(first, OPEN) {
                first -= 1;
                last += 1;
            }
            first = first.saturating_sub(1);
        }

        if self.precedes(last, STAR) {
            last += 1;
        }
        Ok((first, last))
    }

    /// Turns `schema.table.column` into `table.column`, because an alias has no schema.
    fn remove_schemas(&mut self, uses: &Uses) -> Result<(), SqlError> {
        for &(position, names) in &uses.with_schema {
            let first = self.token_at(position)?;
            if !self.is_replaced(position) {
                let last_dot = first + 2 * names - 1;
                self.replace(self.span(first, last_dot), String::new());
            }
        }
        Ok(())
    }

    /// Whether the token at this index comes directly after one of this kind.
    fn follows(&self, at: usize, kind: Token) -> bool {
        at > 0 && self.tokens.get(at - 1).is_some_and(|token| token.token() == kind)
    }

    /// Whether the token at this index comes directly before one of this kind.
    fn precedes(&self, at: usize, kind: Token) -> bool {
        self.tokens.get(at + 1).is_some_and(|token| token.token() == kind)
    }

    fn token_at(&self, position: i32) -> Result<usize, SqlError> {
        let found = self.tokens.binary_search_by_key(&position, |token| token.start);
        found.map_err(|_| multi_shard_error("this way to name a table"))
    }

    fn span(&self, first: usize, last: usize) -> Range<usize> {
        let end = self.tokens.get(last).map_or(self.text.len(), |token| offset(token.end));
        offset(self.tokens[first].start)..end
    }
}

/// A position near the start of a query: that of its WITH, its first output or its first table.
fn position_inside(select: &SelectStmt) -> Option<i32> {
    let mut position = select.with_clause.as_ref().map(|with| with.location);

    let first_item = select.target_list.first().or(select.from_clause.first());
    if let Some(node) = first_item.and_then(|item| item.node.as_ref()) {
        walk(node, |part| match part {
            Part::Node(NodeRef::ResTarget(output)) => position = position.or(Some(output.location)),
            Part::Node(NodeRef::RangeVar(table)) => position = position.or(Some(table.location)),
            _ => {}
        });
    }
    position
}

/// Whether a token outside of parentheses belongs to what follows the query. An ORDER BY can be that of an enclosing UNION.
fn is_after_query(token: Token, select: &SelectStmt) -> bool {
    match token {
        SEMICOLON | Token::Union | Token::Intersect | Token::Except | Token::Returning => true,
        Token::Order => select.sort_clause.is_empty(),
        Token::Limit | Token::Fetch => select.limit_count.is_none(),
        Token::Offset => select.limit_offset.is_none(),
        _ => false,
    }
}

fn offset(position: i32) -> usize {
    position.unsigned_abs() as usize
}
