//! Reads the parts of COPY, PREPARE, EXECUTE and DECLARE that are passed on as the client wrote them.

use pg_query::protobuf::{CopyStmt, ScanToken, Token};
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::{SqlError, SqlState};

use super::effects::Effects;
use super::expression::{multi_shard_error, names};
use super::schema::{Schema, Table};
use super::statement::{Statement, read, tokens};

/// The text of a statement, with the tokens that are in no parentheses. Those of the outermost pairs are among them.
pub struct Outline<'a> {
    text: &'a str,
    tokens: Vec<ScanToken>,
}

impl<'a> Outline<'a> {
    pub fn of(text: &'a str) -> Self {
        let (mut tokens, mut depth) = (tokens(text), 0_usize);
        tokens.retain(|token| {
            depth = depth.saturating_sub(usize::from(token.token() == Token::Ascii41));
            let is_outside = depth == 0;
            depth += usize::from(token.token() == Token::Ascii40);
            is_outside
        });
        Self { text, tokens }
    }

    fn find(&self, wanted: Token) -> Option<(usize, usize)> {
        let token = self.tokens.iter().find(|token| token.token() == wanted)?;
        Some((token.start.unsigned_abs() as usize, token.end.unsigned_abs() as usize))
    }

    /// The text up to the end of the first such token, and the rest.
    pub fn split_after(&self, token: Token) -> Option<(&'a str, &'a str)> {
        self.text.split_at_checked(self.find(token)?.1)
    }

    /// What is in the first parentheses.
    pub fn enclosed(&self) -> Option<&'a str> {
        self.text.get(self.find(Token::Ascii40)?.1..self.find(Token::Ascii41)?.0)
    }

    /// The parts between commas.
    pub fn items(mut text: &'a str) -> Vec<&'a str> {
        let (mut items, mut start) = (Vec::new(), 0);
        for comma in Self::of(text).tokens.iter().filter(|token| token.token() == Token::Ascii44) {
            let (item, rest) = text.split_at(comma.start.unsigned_abs() as usize - start);
            items.push(item);
            (text, start) = (&rest[1..], start + item.len() + 1);
        }
        items.push(text);
        items
    }
}

/// Parses a statement that is a part of another one.
pub fn read_part(text: Option<&str>) -> Result<Statement, SqlError> {
    let part = text.map(read).transpose()?.and_then(|mut statements| statements.pop());
    part.ok_or_else(|| SqlError::new(SqlState::SYNTAX_ERROR, "cannot parse the statement"))
}

/// COPY to or from a table.
pub struct TableCopy<'a> {
    /// `None` if all its rows are on shard 0.
    pub table: Option<&'a Table>,
    /// Quoted, as the statement has it.
    pub path: String,
    /// Empty if it names none.
    pub columns: Vec<String>,
    pub effects: Effects,
}

impl<'a> TableCopy<'a> {
    pub fn new(schema: &'a Schema, statement: &Statement, copy: &CopyStmt) -> Result<Self, SqlError> {
        let relation = copy.relation.clone().unwrap_or_default();
        let mut scan = statement.scan.clone();
        if copy.is_from {
            scan.changes += 1;
            scan.adds_to.insert(relation.relname.clone());
        }
        // Also for COPY TO, so that views of sharded tables are rejected.
        scan.targets.extend([relation.relname.clone()]);
        schema.check(&scan)?;
        let table = schema.table(&relation.relname);
        if table.is_some() && schema.called(&scan).needs_first_shard() {
            return Err(multi_shard_error("this function in the condition of COPY"));
        }
        let parts = [&relation.catalogname, &relation.schemaname, &relation.relname];
        let path: Vec<_> = parts.iter().filter(|it| !it.is_empty()).map(|it| escape_identifier(it)).collect();
        Ok(Self {
            table,
            path: path.join("."),
            columns: names(&copy.attlist),
            effects: schema.effects(&scan),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parentheses_and_commas_count_only_outside_of_others_and_of_strings() {
        let outline = Outline::of("PREPARE /* ( */ \"é(\" (numeric(5, 2), \"a,b\", int) AS SELECT (1) AS x");
        assert_eq!(Outline::items(outline.enclosed().unwrap()), ["numeric(5, 2)", " \"a,b\"", " int"]);
        assert_eq!(outline.split_after(Token::As).unwrap().1, " SELECT (1) AS x");
    }
}
