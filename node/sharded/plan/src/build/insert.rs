//! INSERT into a sharded table with a plain key in each row: each row is sent to the shard of its key.

use std::ops::Range;

use pg_query::NodeEnum;
use pg_query::protobuf::{InsertStmt, ScanToken, Token};
use quartet_pgwire::SqlError;

use crate::bind::bound::Bound;
use crate::parse::expression::multi_shard_error;
use crate::parse::node::values;
use crate::parse::print::{parse, sql, statement_sql};
use crate::parse::tokens::tokens;
use crate::route::local::{Proof, Rest};
use crate::route::pruning::key_position;
use crate::schema::database::Schema;

/// Each shard gets the client's own text, without the rows of other shards.
#[derive(Clone, Debug)]
pub struct Insert {
    text: String,
    /// The position of each row in the text, with its parentheses.
    rows: Vec<Range<usize>>,
}

impl Insert {
    /// For a statement with several rows. `None` if its whole VALUES is in parentheses.
    pub(crate) fn new(text: &str, statement: &InsertStmt) -> Option<Self> {
        let outermost = outermost_tokens(text);
        let count = values(statement)?.len();

        // The word can also be the name of a table, but no list of rows follows that.
        let mut starts = outermost.iter().enumerate().filter(|(_, word)| word.token() == Token::Values);
        let rows =
            starts.find_map(|(at, _)| Some(rows_of(&outermost[at + 1..])).filter(|it| it.len() == count))?;
        Some(Self { text: text.to_owned(), rows })
    }

    /// The statement with only these rows.
    pub fn with_rows(&self, rows: &[usize]) -> Result<String, SqlError> {
        let (Some(first), Some(last)) = (self.rows.first(), self.rows.last()) else {
            return Err(multi_shard_error("this INSERT"));
        };
        let own: Vec<&str> =
            rows.iter().filter_map(|at| self.text.get(self.rows.get(*at)?.clone())).collect();
        Ok([&self.text[..first.start], &own.join(", "), &self.text[last.end..]].concat())
    }
}

/// The tokens without comments, and without what is inside of parentheses.
fn outermost_tokens(text: &str) -> Vec<ScanToken> {
    let (mut outermost, mut depth) = (tokens(text), 0);
    outermost.retain(|token| {
        depth -= i32::from(token.token() == Token::Ascii41);
        let is_outermost = depth == 0;
        depth += i32::from(token.token() == Token::Ascii40);
        is_outermost && !matches!(token.token(), Token::SqlComment | Token::CComment)
    });
    outermost
}

/// The positions of the rows that these outermost tokens begin with: `(…), (…)`.
fn rows_of(tokens: &[ScanToken]) -> Vec<Range<usize>> {
    let mut rows = Vec::new();
    for row in tokens.chunks(3) {
        let [open, close, next] = row else { break };
        if open.token() != Token::Ascii40 {
            break;
        }
        rows.push(open.start.unsigned_abs() as usize..close.end.unsigned_abs() as usize);
        if next.token() != Token::Ascii44 {
            break;
        }
    }
    rows
}

/// The text for each shard, if the query gives every row a key of the shard that computes it.
pub(crate) fn on_each_shard(schema: &Schema, bound: &Bound<'_>, statement: &InsertStmt) -> Option<String> {
    let name = &statement.relation.as_ref()?.relname;
    let table = schema.tables.iter().position(|it| it.name == *name && it.is_guarded)?;
    let mut conflict = statement
        .on_conflict_clause
        .iter()
        .flat_map(|it| it.target_list.iter().chain(it.where_clause.as_deref()));
    (conflict.all(|it| bound.functions.is_portable(it)) && statement.returning_clause.is_none())
        .then_some(())?;
    let (at, mut statement) = (key_position(schema, statement, table)?, statement.clone());
    let NodeEnum::SelectStmt(select) = statement.select_stmt.as_mut()?.node.as_mut()? else { return None };
    let (output, Rest::Nothing) = Proof::new(schema, bound).query(*bound.queries.first()?.inputs.first()?)?
    else {
        return None;
    };
    let key = output.keys.get(at)?.filter(|key| !key.is_padded)?;
    let is_near = schema.trusted_sharding(key.table)?.is_colocated_with(schema.trusted_sharding(table)?);
    (is_near && statement.with_clause.is_none()).then_some(())?;
    let condition = select.where_clause.as_deref().map_or(Ok("true".into()), sql).ok()?;
    select.where_clause =
        Some(Box::new(parse(&format!("(SELECT quartet.started()) AND ({condition})")).ok()?));
    statement_sql(NodeEnum::InsertStmt(Box::new(statement))).ok()
}
