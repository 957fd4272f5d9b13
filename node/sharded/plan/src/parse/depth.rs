//! Limits the nesting of statements, because syntax trees are built and read by recursion.

use pg_query::protobuf::Token;
use quartet_pgwire::SqlError;

use crate::parse::tokens::tokens;

const LIMIT: usize = 1000;
/// Fits on every thread's stack.
const SHALLOW: usize = 24;
/// Enough for a build without optimizations. Only pages that are used take memory.
const STACK_PER_LEVEL: usize = 256 << 10;

/// An upper bound of the levels of a statement's syntax tree.
#[derive(Clone, Copy, Debug, Default)]
pub struct Depth(usize);

/// The tokens between two brackets.
#[derive(Default)]
struct Group {
    /// Operators and keywords of the current list item, and its deepest group.
    operators: usize,
    inner: usize,
    /// The deepest earlier item.
    deepest: usize,
    /// Joins and set operations, which nest across items.
    chain: usize,
    /// BETWEENs whose AND is still to come.
    between: usize,
}

impl Group {
    fn end_item(&mut self) {
        self.deepest = self.deepest.max(self.operators + self.inner);
        (self.operators, self.inner) = (0, 0);
    }

    fn depth(mut self) -> usize {
        self.end_item();
        self.deepest + self.chain + 1
    }
}

impl Depth {
    /// Estimates it from the tokens, before the text is parsed.
    pub(crate) fn of(text: &str) -> Result<Self, SqlError> {
        let (mut group, mut outer) = (Group::default(), Vec::new());
        for token in tokens(text) {
            match token.token() {
                Token::Ascii40 | Token::Ascii91 | Token::Case => outer.push(std::mem::take(&mut group)),
                Token::Ascii41 | Token::Ascii93 | Token::EndP => {
                    let Some(parent) = outer.pop() else { continue };
                    let depth = std::mem::replace(&mut group, parent).depth();
                    group.inner = group.inner.max(depth);
                }
                Token::Between => {
                    group.operators += 1;
                    group.between += 1;
                }
                Token::And if group.between > 0 => group.between -= 1,
                // Chains of AND and OR are lists.
                Token::Ascii44 | Token::Ascii59 | Token::And | Token::Or | Token::When => group.end_item(),
                Token::Union | Token::Intersect | Token::Except | Token::Join => {
                    group.end_item();
                    group.chain += 1;
                }
                Token::Ident
                | Token::Iconst
                | Token::Fconst
                | Token::Sconst
                | Token::Param
                | Token::Ascii46 => {}
                _ => group.operators += 1,
            }
        }
        let depth = group.depth() + outer.into_iter().map(Group::depth).sum::<usize>();
        if depth > LIMIT {
            let why = format!("the statement is nested more than {LIMIT} levels deep");
            return Err(SqlError::unsupported(why, "Use fewer levels of nesting."));
        }
        Ok(Self(depth))
    }

    pub(crate) fn is_shallow(self) -> bool {
        self.0 <= SHALLOW
    }

    /// Runs work on the syntax tree with enough stack.
    pub fn with_stack<T>(self, work: impl FnOnce() -> T) -> T {
        if self.is_shallow() { work() } else { stacker::grow(self.0 * STACK_PER_LEVEL, work) }
    }
}
