//! The result of binding: a statement's queries and relations, and what each name refers to.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use pg_query::protobuf::{JoinExpr, JoinType, RangeVar, SelectStmt, SubLinkType};
use pg_query::{Node, NodeEnum, NodeRef};

use crate::parse::node::{as_reference, name_node, parts_mut};
use crate::schema::database::Location;
use crate::schema::functions::Functions;
use crate::schema::shape::{Column, Shape};

/// An index into [`Bound::queries`].
pub(crate) type QueryId = usize;
/// An index into [`Bound::relations`].
pub(crate) type RelationId = usize;

#[derive(Default)]
pub(crate) struct Bound<'a> {
    /// A query comes before the queries inside of it.
    pub(crate) queries: Vec<Query<'a>>,
    pub(crate) relations: Vec<Relation<'a>>,
    /// The functions in FROM.
    pub(crate) function_items: Vec<(RelationId, &'a Node)>,
    pub(crate) references: References,
    pub(crate) functions: Arc<Functions>,
    /// Only shard 0 can evaluate its comparisons: see `objects`.
    pub(crate) compares_oids: bool,
}

/// What names refer to, by their position in the text. So it also answers for a copy of the syntax tree.
#[derive(Clone, Debug, Default)]
pub(crate) struct References {
    pub(super) columns: HashMap<i32, ColumnId>,
    pub(super) rows: HashMap<i32, RelationId>,
    pub(super) tables: HashMap<i32, RelationId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ColumnId {
    pub(crate) relation: RelationId,
    /// An index into the table's columns, the query's outputs, or the join's USING.
    pub(crate) at: usize,
}

/// One SELECT, VALUES, INSERT, UPDATE, DELETE or MERGE, without its subqueries.
#[derive(Default)]
pub(crate) struct Query<'a> {
    pub(crate) node: Option<NodeRef<'a>>,
    /// How an expression uses it, if it is a subquery of one.
    pub(crate) link: Option<SubLinkType>,
    /// It is inside of an expression that must stay equal to another one, as DISTINCT and GROUP BY require.
    pub(crate) is_compared: bool,
    pub(crate) with: Vec<QueryId>,
    /// The two sides of a set operation, or the source of an INSERT.
    pub(crate) inputs: Vec<QueryId>,
    pub(crate) target: Option<RelationId>,
    pub(crate) from: Vec<RelationId>,
    /// WHERE, or the ON of MERGE.
    pub(crate) condition: Option<&'a Node>,
    /// The select list or RETURNING, with stars expanded.
    pub(crate) outputs: Vec<Output<'a>>,
    pub(crate) groups: Vec<Term<'a>>,
    pub(crate) order: Vec<Term<'a>>,
    pub(crate) distinct_on: Vec<Term<'a>>,
    /// The subqueries of RETURNING begin here. They see the new values of the target.
    pub(crate) first_returned: QueryId,
}

/// A column as a query sees it.
#[derive(Clone, Default)]
pub(crate) struct Field {
    /// `None` stands for any number of columns with unknown names.
    pub(crate) name: Option<String>,
    /// `None` if it is computed, or not known.
    pub(crate) column: Option<ColumnId>,
}

#[derive(Clone, Default)]
pub(crate) struct Output<'a> {
    pub(crate) field: Field,
    /// Its expression, unless it comes from a star, VALUES or a set operation.
    pub(crate) value: Option<&'a Node>,
    pub(crate) star: Option<&'a Node>,
}

/// An item of GROUP BY, ORDER BY or DISTINCT ON. All but `written` are `None` if it cannot be bound.
#[derive(Clone, Copy)]
pub(crate) struct Term<'a> {
    pub(crate) written: &'a Node,
    /// The output that it names or numbers.
    pub(crate) output: Option<usize>,
    pub(crate) value: Option<&'a Node>,
    pub(crate) column: Option<ColumnId>,
}

/// An item of FROM, or the target of a change.
pub(crate) struct Relation<'a> {
    pub(crate) query: QueryId,
    pub(crate) origin: Origin<'a>,
    /// The name that qualifies its columns in the select list. `None` if it has none, or the alias of a join hides it.
    pub(crate) alias: Option<String>,
    /// Its own columns. Those of a join are the columns of USING.
    pub(crate) fields: Vec<Field>,
    pub(crate) uses: Uses,
}

pub(crate) enum Origin<'a> {
    Table(BoundTable<'a>),
    Subquery(QueryId),
    With(QueryId),
    Join(Join<'a>),
    /// A function, a sample or a recursive query.
    Other,
}

#[derive(Clone, Copy)]
pub(crate) struct BoundTable<'a> {
    pub(crate) range: &'a RangeVar,
    pub(crate) location: Location,
    /// `None` if its columns are not known.
    pub(crate) shape: Option<&'a Shape>,
}

pub(crate) struct Join<'a> {
    pub(crate) node: &'a JoinExpr,
    pub(crate) sides: [RelationId; 2],
    /// The columns that USING or NATURAL compares, as far as they are known.
    pub(crate) using: Vec<[Option<ColumnId>; 2]>,
}

/// What the statement may need of a relation. A name that cannot be bound counts for all that it may mean.
#[derive(Default)]
pub(crate) struct Uses {
    pub(crate) columns: BTreeSet<usize>,
    /// It needs all columns, in their positions.
    pub(crate) is_whole: bool,
    /// A name that is not bound may mean its whole row.
    pub(crate) has_unbound_row: bool,
    /// The references that name the table with its schema: their position, and the number of names before the table's.
    pub(crate) with_schema: Vec<(i32, usize)>,
    /// A reference that works only for the real table, such as a system column.
    pub(crate) physical: Option<String>,
}

impl References {
    /// The column that the expression is.
    pub(crate) fn column(&self, node: &Node) -> Option<ColumnId> {
        self.column_at(as_reference(node)?.location)
    }

    pub(crate) fn column_at(&self, position: i32) -> Option<ColumnId> {
        self.columns.get(&position).copied()
    }

    /// The relation of `alias` or `alias.*`.
    pub(crate) fn row_at(&self, position: i32) -> Option<RelationId> {
        self.rows.get(&position).copied()
    }

    /// The positions at which [`Self::row_at`] finds this relation.
    pub(crate) fn uses_of_row(&self, relation: RelationId) -> impl Iterator<Item = i32> {
        self.rows.iter().filter(move |(_, used)| **used == relation).map(|(position, _)| *position)
    }

    pub(crate) fn table(&self, range: &RangeVar) -> Option<RelationId> {
        self.tables.get(&range.location).copied()
    }

    /// A copy of an expression with other names for its columns. Its subqueries stay as they are.
    pub(crate) fn renamed(&self, node: &Node, name: impl Fn(ColumnId) -> [String; 2]) -> Node {
        let mut copy = node.clone();
        let mut open = vec![&mut copy];
        while let Some(node) = open.pop() {
            if let (Some(column), Some(NodeEnum::ColumnRef(reference))) = (self.column(node), &mut node.node)
            {
                reference.fields = name(column).map(name_node).into();
            }
            open.extend(parts_mut(node).into_iter().flatten());
        }
        copy
    }
}

impl<'a> Bound<'a> {
    /// The column that the expression is.
    pub(crate) fn column(&self, node: &Node) -> Option<ColumnId> {
        self.references.column(node)
    }

    pub(crate) fn table(&self, relation: RelationId) -> Option<BoundTable<'a>> {
        if let Origin::Table(table) = self.relations[relation].origin { Some(table) } else { None }
    }

    /// The definition of a table's column.
    pub(crate) fn definition(&self, column: ColumnId) -> Option<&'a Column> {
        self.table(column.relation)?.shape?.columns.get(column.at)
    }

    /// The table's column that a column shows.
    pub(crate) fn stored(&self, column: ColumnId) -> Option<(Location, &'a Column)> {
        match &self.relations[column.relation].origin {
            Origin::Table(table) => Some((table.location, self.definition(column)?)),
            Origin::Subquery(query) | Origin::With(query) => {
                self.stored(self.queries[*query].output(column.at)?.field.column?)
            }
            Origin::Join(_) | Origin::Other => None,
        }
    }

    /// The column that gives a column of USING its value. Any other column is its own source.
    pub(crate) fn source(&self, column: ColumnId) -> Option<ColumnId> {
        let Origin::Join(join) = &self.relations[column.relation].origin else { return Some(column) };
        let side = join.padded().iter().position(|is_padded| !is_padded)?;
        self.source(join.using[column.at][side]?)
    }

    /// The query of a node of the statement itself, not of a copy.
    pub(crate) fn query_of(&self, node: Option<&Node>) -> Option<QueryId> {
        let NodeEnum::SelectStmt(select) = node?.node.as_ref()? else { return None };
        self.queries
            .iter()
            .position(|query| query.select().is_some_and(|it| std::ptr::eq(it, select.as_ref())))
    }
}

impl<'a> Query<'a> {
    pub(crate) fn select(&self) -> Option<&'a SelectStmt> {
        if let Some(NodeRef::SelectStmt(select)) = self.node { Some(select) } else { None }
    }

    /// The output at a position of the result. `None` if an unknown number of columns comes before it.
    pub(crate) fn output(&self, at: usize) -> Option<&Output<'a>> {
        self.outputs.iter().take_while(|it| it.field.name.is_some()).nth(at)
    }
}

impl<'a> BoundTable<'a> {
    /// Its alias, or else its name.
    pub(crate) fn alias(self) -> &'a str {
        self.range.alias.as_ref().map_or(&self.range.relname, |alias| &alias.aliasname)
    }
}

impl Join<'_> {
    /// For each side: whether the join fills it with NULLs where it has no matching row.
    pub(crate) fn padded(&self) -> [bool; 2] {
        match self.node.jointype() {
            JoinType::JoinInner => [false, false],
            JoinType::JoinLeft => [false, true],
            JoinType::JoinRight => [true, false],
            _ => [true, true],
        }
    }
}
