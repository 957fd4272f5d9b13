//! CREATE TABLE AS and SELECT INTO: all shards get the empty table, and then its rows are inserted.

use pg_query::protobuf::{CreateTableAsStmt, InsertStmt, IntoClause, ObjectType, OverridingKind, RangeVar};
use pg_query::{Node, NodeEnum};
use quartet_pgwire::SqlError;

use crate::parse::print::statement_sql;
use crate::parse::statement::{Statement, read_one};

pub struct Creation {
    pub create: Statement,
    pub insert: Statement,
    /// The table's schema (may be empty) and name, if it may exist already.
    pub if_missing: Option<(String, String)>,
}

impl Creation {
    /// `None` for other statements, and for one that creates no rows.
    pub fn of(statement: &Statement) -> Result<Option<Self>, SqlError> {
        statement.depth.with_stack(|| {
            let (query, into, if_not_exists) = match &statement.node {
                NodeEnum::CreateTableAsStmt(it) if it.objtype() == ObjectType::ObjectTable => {
                    (it.query.clone(), it.into.clone(), it.if_not_exists)
                }
                NodeEnum::SelectStmt(select) => {
                    let mut query = select.clone();
                    let into = query.into_clause.take();
                    (Some(Box::new(Node { node: Some(NodeEnum::SelectStmt(query)) })), into, false)
                }
                _ => return Ok(None),
            };
            let Some(into) = into.filter(|into| !into.skip_data) else { return Ok(None) };
            let insert = InsertStmt {
                // Only CREATE says that a table is unlogged.
                relation: into.rel.clone().map(|table| RangeVar { relpersistence: "p".into(), ..table }),
                select_stmt: query.clone(),
                r#override: OverridingKind::OverridingNotSet.into(),
                ..Default::default()
            };
            let if_missing = into
                .rel
                .as_ref()
                .filter(|_| if_not_exists)
                .map(|it| (it.schemaname.clone(), it.relname.clone()));
            let create = CreateTableAsStmt {
                query,
                into: Some(Box::new(IntoClause { skip_data: true, ..*into })),
                objtype: ObjectType::ObjectTable.into(),
                is_select_into: false,
                if_not_exists,
            };
            Ok(Some(Self {
                create: read_one(&statement_sql(NodeEnum::CreateTableAsStmt(Box::new(create)))?)?,
                insert: read_one(&statement_sql(NodeEnum::InsertStmt(Box::new(insert)))?)?,
                if_missing,
            }))
        })
    }
}
