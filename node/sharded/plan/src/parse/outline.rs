//! Reads the parts of COPY, PREPARE, EXECUTE and DECLARE that are passed on as the client wrote them.

use pg_query::protobuf::{ScanToken, Token};
use quartet_pgwire::{SqlError, SqlState};

use crate::parse::statement::{Statement, read};
use crate::parse::tokens::tokens;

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
