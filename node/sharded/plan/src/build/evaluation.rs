//! INSERT into a distributed table whose rows are not known in advance: they come from a query, or have computed keys
//! or defaults that use a sequence. Shard 0 computes the rows, and then each shard inserts its own.

use pg_query::protobuf::a_const::Val;
use pg_query::protobuf::{self, AConst, InsertStmt, OverridingKind, ResTarget, SelectStmt};
use pg_query::{Node, NodeEnum};
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::{SqlError, Type};

use crate::build::transfer::{Carrier, Stored, weighted};
use crate::parse::expression::{is_now, is_random, is_standard, multi_shard_error};
use crate::parse::node::{expands, values};
use crate::parse::print::{parse, sql, statement_sql};
use crate::parse::statement::{Statement, read_one};
use crate::schema::database::{Location, Schema, Table};
use crate::schema::shape::{Column, Shape};

pub struct Evaluation<'a> {
    schema: &'a Schema,
    statement: &'a InsertStmt,
    pub table: &'a Table,
    shape: &'a Shape,
}

impl<'a> Evaluation<'a> {
    pub fn new(schema: &'a Schema, statement: &'a Statement) -> Result<Self, SqlError> {
        let known = || {
            let NodeEnum::InsertStmt(statement) = &statement.node else { return None };
            let name = &statement.relation.as_ref()?.relname;
            Some(Self { schema, statement, table: schema.table(name)?, shape: schema.shapes.get(name)? })
        };
        known().ok_or_else(|| multi_shard_error("this INSERT"))
    }

    pub fn carrier(&self) -> Carrier {
        Carrier::Rows(self.shape.path.clone())
    }

    /// Whether it has one row of VALUES or DEFAULT VALUES, and none of PostgreSQL's functions that return sets.
    pub fn has_one_row(&self, statement: &Statement) -> bool {
        let has_one_list =
            self.source().is_none() || values(self.statement).is_some_and(|rows| rows.len() == 1);
        let is_scalar = |name: &String| is_standard(name) || matches!(&name[..], "nextval" | "currval");

        has_one_list && self.statement.with_clause.is_none() && statement.scan.functions.iter().all(is_scalar)
    }

    /// Whether it calls no function that can make a large value of a small one, as `repeat` does.
    pub fn has_only_given_data(statement: &Statement) -> bool {
        let is_small =
            |name: &String| is_now(name) || is_random(name) || matches!(&name[..], "nextval" | "currval");
        statement.scan.functions.iter().all(is_small)
    }

    /// A query that has as many columns as the statement gives values for. `None` if the statement shows how many.
    pub fn probe(&self) -> Result<Option<String>, SqlError> {
        let is_unknown = self.statement.cols.is_empty() && values(self.statement).is_none();
        let source = self.source().filter(|_| is_unknown).map(|it| statement_sql(it.clone())).transpose()?;
        source.map(|source| Ok(format!("{} * FROM ({source}) AS source", self.select()?))).transpose()
    }

    /// The query for the rows, and the INSERT that reads them from the array `$parameter`. The query returns the key as
    /// text, and the row in the binary format of the table's row type. `width`: the number of columns of the probe.
    pub fn statements(
        &self,
        width: usize,
        parameter: usize,
        stored: Stored,
    ) -> Result<(String, String), SqlError> {
        let (query, inserted) = self.query(width)?;
        Ok((format!("{} {}", self.select()?, weighted(&query)), self.insert(&inserted, parameter, stored)?))
    }

    /// Like [`Self::statements`], if it [`Self::has_one_row`]. The query returns nothing but that row.
    pub fn statements_for_one_row(&self, parameter: usize) -> Result<(String, String), SqlError> {
        let (query, inserted) = self.query(0)?;
        Ok((query, self.insert(&inserted, parameter, Stored::default())?))
    }

    /// Without the WITH queries. Also returns the columns that it computes.
    fn query(&self, width: usize) -> Result<(String, Vec<&'a String>), SqlError> {
        let given = self.given(width)?;
        let key = self.table.placement.sharding.as_ref().map(|sharding| &sharding.column);
        let ignores_identities = self.statement.r#override() == OverridingKind::OverridingUserValue;
        let (mut outputs, mut row, mut inserted) = (Vec::new(), Vec::new(), Vec::new());
        for column in &self.shape.columns {
            let (name, is_key) = (escape_identifier(&column.name), key == Some(&column.name));
            let at = given.iter().position(|it| it.name == column.name);
            let is_computed = is_key || column.domain || self.shape.central.contains(&column.name);
            let value = match at.filter(|_| !(ignores_identities && column.identity)) {
                _ if column.generated && is_key => {
                    return Err(multi_shard_error("a generated sharding column"));
                }
                _ if column.generated => None,
                Some(_) if !column.exact => {
                    return Err(multi_shard_error(&format!("this INSERT with the type of column {name}")));
                }
                Some(at) => Some(column.cast_sql(&format!("c{at}"))),
                None => is_computed.then(|| column.default_sql()),
            };
            inserted.extend(value.is_some().then_some(&column.name));
            outputs.push(format!("{} AS {name}", value.unwrap_or_else(|| column.cast_sql("NULL"))));
            row.push(format!("computed.{name}"));
        }
        // OFFSET keeps PostgreSQL from computing the key twice.
        let query = format!(
            "SELECT {}::text, pg_catalog.record_send(ROW({})) FROM (SELECT {}{} OFFSET 0) AS computed",
            key.map_or("NULL".into(), |key| format!("computed.{}", escape_identifier(key))),
            row.join(", "),
            outputs.join(", "),
            self.from(&given)?,
        );
        Ok((query, inserted))
    }

    fn source(&self) -> Option<&'a NodeEnum> {
        self.statement.select_stmt.as_deref()?.node.as_ref()
    }

    /// The word SELECT, after the statement's WITH queries.
    fn select(&self) -> Result<String, SqlError> {
        let select = SelectStmt {
            with_clause: self.statement.with_clause.clone(),
            limit_option: protobuf::LimitOption::Default.into(),
            op: protobuf::SetOperation::SetopNone.into(),
            ..Default::default()
        };
        statement_sql(NodeEnum::SelectStmt(Box::new(select)))
    }

    /// The columns that the statement gives values for, in its order.
    fn given(&self, width: usize) -> Result<Vec<&'a Column>, SqlError> {
        if self.statement.cols.is_empty() {
            let width =
                values(self.statement).and_then(|rows| rows.first().map(|row| row.len())).unwrap_or(width);
            return Ok(self.shape.columns.iter().take(width).collect());
        }
        let column = |node: &Node| match &node.node {
            Some(NodeEnum::ResTarget(it)) if it.indirection.is_empty() => self.shape.column(&it.name),
            _ => None,
        };
        let columns = self.statement.cols.iter().map(column).collect::<Option<_>>();
        columns.ok_or_else(|| multi_shard_error("INSERT into a part of a column"))
    }

    /// A FROM clause with the given values in the columns `c0`, `c1` and so on.
    fn from(&self, given: &[&Column]) -> Result<String, SqlError> {
        let Some(source) = self.source() else { return Ok(String::new()) };
        let row = |(at, row): (usize, &&[Node])| {
            let cells = row.iter().zip(given).map(|(value, column)| cell(value, column, at == 0));
            Ok(cells.collect::<Result<Vec<_>, SqlError>>()?.join(", "))
        };
        let rows = values(self.statement)
            .map(|rows| rows.iter().enumerate().map(row).collect::<Result<Vec<_>, SqlError>>());
        let source = match rows.transpose()?.as_deref() {
            // A single row may call a function that returns a set.
            Some([only]) => format!("SELECT {only}"),
            Some(rows) => format!("VALUES ({})", rows.join("), (")),
            None => statement_sql(with_typed_literals(source.clone(), given)?)?,
        };
        let names: Vec<String> = (0..given.len()).map(|at| format!("c{at}")).collect();
        let names = if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) };
        Ok(format!(" FROM ({source}) AS source{names}"))
    }

    fn insert(&self, columns: &[&String], parameter: usize, stored: Stored) -> Result<String, SqlError> {
        let target = |name: &&String| {
            let target = ResTarget { name: (*name).clone(), ..Default::default() };
            Node { node: Some(NodeEnum::ResTarget(Box::new(target))) }
        };
        let list = columns.iter().map(|name| escape_identifier(name)).collect::<Vec<_>>().join(", ");
        let rows = read_one(&format!("SELECT {list} FROM {}", self.shape.rows_in(parameter, stored)))?.node;
        let sql = statement_sql(NodeEnum::InsertStmt(Box::new(InsertStmt {
            relation: self.statement.relation.clone(),
            cols: columns.iter().map(target).collect(),
            select_stmt: Some(Box::new(Node { node: Some(rows) })),
            on_conflict_clause: self.statement.on_conflict_clause.clone(),
            returning_clause: self.statement.returning_clause.clone(),
            with_clause: None,
            r#override: OverridingKind::OverridingSystemValue.into(),
        })))?;
        let scan = read_one(&sql)?.scan;
        // The shards get no WITH queries.
        let queries = read_one(&self.select()?)?.scan.queries;
        let uses_query = scan.relations.iter().filter(|(_, name)| queries.contains(name)).count()
            > usize::from(queries.contains(&self.table.name));
        let others = scan
            .relations
            .iter()
            .filter(|(space, name)| self.schema.location(space, name) != Location::Reference);
        if others.count() > usize::from(self.table.placement.sharding.is_some())
            || self.schema.called(&scan).needs_first_shard()
            || uses_query
            || (scan.says_default && !self.shape.central.is_empty())
        {
            return Err(multi_shard_error("a subquery, sequence or lock in ON CONFLICT or RETURNING"));
        }
        Ok(sql)
    }
}

/// One value of VALUES. As in INSERT, it gets the type of its column.
fn cell(value: &Node, column: &Column, is_in_first_row: bool) -> Result<String, SqlError> {
    match &value.node {
        Some(NodeEnum::SetToDefault(_)) => Ok(column.default_sql()),
        Some(NodeEnum::ParamRef(parameter)) => Ok(column.cast_sql(&format!("${}", parameter.number))),
        Some(NodeEnum::AConst(constant)) if !is_in_first_row && takes_type_of_first_row(constant, column) => {
            sql(value)
        }
        _ => Ok(column.cast_sql(&sql(value)?)),
    }
}

/// Whether PostgreSQL reads a constant in a later row as it would with a cast. Thousands of casts take long to parse.
fn takes_type_of_first_row(constant: &AConst, column: &Column) -> bool {
    match constant.val {
        // The fields of an interval decide how it is read, and other rows do not pass them on.
        None | Some(Val::Sval(_)) => Type::from_oid(column.oid).is_some_and(|known| known != Type::INTERVAL),
        Some(Val::Ival(_)) => [Type::INT4.oid(), Type::INT8.oid()].contains(&column.oid),
        Some(_) => false,
    }
}

/// INSERT reads a literal in the list of its query as the type of the column. A subquery would make it a text.
fn with_typed_literals(mut source: NodeEnum, given: &[&Column]) -> Result<NodeEnum, SqlError> {
    let NodeEnum::SelectStmt(select) = &mut source else { return Ok(source) };
    let expands: Vec<bool> = select.target_list.iter().map(expands).collect();
    for (at, target) in select.target_list.iter_mut().enumerate() {
        let Some(NodeEnum::ResTarget(target)) = &mut target.node else { continue };
        let Some(value) = target.val.as_deref_mut() else { continue };
        if !matches!(&value.node, Some(NodeEnum::AConst(it)) if matches!(it.val, Some(Val::Sval(_)))) {
            continue;
        }
        let position = match (expands[..at].contains(&true), expands[at..].contains(&true)) {
            (false, _) => Some(at),
            (true, false) => (given.len() + at).checked_sub(expands.len()),
            (true, true) => None,
        };
        let column = position.and_then(|at| given.get(at));
        let column =
            column.ok_or_else(|| multi_shard_error("a literal without a cast between two * in INSERT"))?;
        *value = parse(&column.cast_sql(&sql(value)?))?;
        // It would get the name of the type, which ORDER BY may use for a column.
        if target.name.is_empty() {
            target.name = "?column?".into();
        }
    }
    Ok(source)
}
