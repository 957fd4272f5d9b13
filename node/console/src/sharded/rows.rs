//! Shows, searches and writes the rows of the first sharded table.

use std::collections::BTreeSet;

use axum::Json;
use axum::http::StatusCode;
use maud::{Html, html};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_serve::body::{self, Body};
use serde::{Deserialize, Serialize};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::{connect, failure, in_time, texts};
use crate::api::{Failure, detail};
use crate::fleet::{Resource, Sharded, Table};
use crate::live::View;
use crate::page::{self, TableRow};

/// Number of rows to show.
const ROWS: usize = 200;
/// Another client can insert the same number first.
const TRIES: u32 = 5;
const RETRIED: [Option<&SqlState>; 2] =
    [Some(&SqlState::UNIQUE_VIOLATION), Some(&SqlState::T_R_SERIALIZATION_FAILURE)];

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Row {
    id: String,
    value: String,
    /// Instance that the row was read from.
    instance: String,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct NewestRows {
    /// Rows of all shards, as clients read them. The newest first.
    rows: Vec<Row>,
    /// The rows that the replicas have not applied yet.
    not_yet_on_replicas: Vec<Row>,
}

pub(super) async fn section(view: View) -> Result<Html, Failure> {
    let sharded = detail!(view.resource, ShardedDatabase);
    let Some(Table { name, .. }) = &sharded.table else { return Ok(html! {}) };
    let wanted = view.search.q.trim();
    let NewestRows { rows, not_yet_on_replicas } = in_time(read(sharded, wanted)).await?;

    let late = not_yet_on_replicas.iter().map(|row| table_row(row, true));
    let shown: Vec<_> = late.chain(rows.iter().map(|row| table_row(row, false))).collect();
    Ok(html! {
        section #data {
            h2 { "Data in the table " code { (name) } }
            (page::table(&["Id", "Value", "Read from"], &shown, &page::nothing("rows", wanted)))
            @if shown.len() >= ROWS { p.quiet { "Only the rows with the highest keys are shown." } }
        }
    })
}

fn table_row(row: &Row, late: bool) -> TableRow {
    let cells = html! {
        td.number { (row.id) }
        td { (row.value) }
        td { (row.instance) @if late { " " span.tag { "not on replicas yet" } } }
    };
    TableRow::new(&row.id, cells).late(late)
}

/// `wanted`: the ID of a row, which then comes first, or a part of its value.
pub(super) async fn read(sharded: &Sharded, wanted: &str) -> Result<NewestRows, Failure> {
    let client = connect(sharded).await?;
    let Columns { table, id, value, .. } = columns(&client, sharded).await?;
    let search = if wanted.is_empty() {
        "ORDER BY".to_owned()
    } else {
        let text = escape_literal(wanted);
        format!(
            "WHERE {id}::text = {text} OR strpos(lower({value}), lower({text})) > 0 ORDER BY {id}::text = {text} DESC,"
        )
    };
    let select = format!(
        "SELECT {id}, {value}, current_setting('cluster_name') FROM {table} {search} {id} DESC LIMIT {ROWS}"
    );
    let rows = selected(&client, &select).await?;
    if !sharded.reads_from_replicas {
        return Ok(NewestRows { rows, not_yet_on_replicas: Vec::new() });
    }

    // Reads in a transaction go to the primaries.
    client.batch_execute("BEGIN READ ONLY").await.map_err(|error| failure(&error))?;
    let mut newest = selected(&client, &select).await?;
    client.batch_execute("COMMIT").await.map_err(|error| failure(&error))?;
    let known: BTreeSet<&str> = rows.iter().map(|row| row.id.as_str()).collect();
    newest.retain(|row| !known.contains(row.id.as_str()));
    Ok(NewestRows { rows, not_yet_on_replicas: newest })
}

async fn selected(client: &Client, select: &str) -> Result<Vec<Row>, Failure> {
    let rows = texts(client, select).await?;
    Ok(rows.into_iter().map(|[id, value, instance]| Row { id, value, instance }).collect())
}

/// Names that are quoted for SQL.
struct Columns {
    table: String,
    id: String,
    value: String,
    /// Whether the database chooses the ID of a new row, as for `bigserial`.
    has_default_id: bool,
}

/// The sharding column, and the table's first other column of text.
async fn columns(client: &Client, sharded: &Sharded) -> Result<Columns, Failure> {
    let unfit = || {
        let why = "This page needs a table in spec.sharding with a whole-number column and one of text, such as \
                   data (id bigint PRIMARY KEY, value text).";
        Failure::Invalid(why.into())
    };
    let Table { name, column, .. } = sharded.table.as_ref().ok_or_else(unfit)?;
    let (schema, bare) = name.rsplit_once('.').unwrap_or(("public", name));
    let select = format!(
        "SELECT table_schema, column_name, data_type IN ('text', 'character varying'), \
         column_default IS NOT NULL OR is_identity = 'YES' FROM information_schema.columns WHERE table_name = {} \
         ORDER BY table_schema <> {}, table_schema, ordinal_position",
        escape_literal(bare),
        escape_literal(schema)
    );
    let found: Vec<[String; 4]> = texts(client, &select).await?;

    let mut value = None;
    let mut has_default_id = false;
    // Other schemas may have a table with the same name.
    for [_, name, is_text, has_default] in found.iter().take_while(|[schema, ..]| *schema == found[0][0]) {
        if name == column {
            has_default_id = has_default == "t";
        } else if is_text == "t" {
            value.get_or_insert(name);
        }
    }
    let table = name.split('.').map(escape_identifier).collect::<Vec<_>>().join(".");
    let value = escape_identifier(value.ok_or_else(unfit)?);
    Ok(Columns { table, id: escape_identifier(column), value, has_default_id })
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Given {
    /// The page always sends it. Programs may leave it out.
    table: Option<String>,
    value: String,
}

#[derive(Debug, Serialize)]
pub(super) struct Written {
    table: String,
    id: i64,
    /// Primary that wrote the row.
    instance: String,
}

pub(super) async fn write(resource: Resource, body: Body) -> Result<(StatusCode, Json<Written>), Failure> {
    let Given { table, value } = body::read(body)?;
    if value.len() > 10_000 {
        return Err(Failure::Invalid("value: must have at most 10000 bytes".into()));
    }
    let sharded = detail!(resource, ShardedDatabase);
    sharded.table.as_ref().map_or(Ok(()), |shown| check_named(shown, table.as_deref()))?;
    let mut client = connect(sharded).await?;
    let columns = columns(&client, sharded).await?;
    for _ in 0..TRIES {
        match insert(&mut client, &columns, &value).await {
            Ok((id, instance)) => {
                let table = sharded.table.as_ref().map_or_default(|table| table.name.clone());
                return Ok((StatusCode::CREATED, Json(Written { table, id, instance })));
            }
            Err(error) if RETRIED.contains(&error.code()) => {}
            Err(error) => return Err(failure(&error)),
        }
    }
    Err(Failure::Conflict("Too many clients are writing at the same time. Try again.".into()))
}

fn check_named(table: &Table, given: Option<&str>) -> Result<(), Failure> {
    if given.is_none_or(|given| given.trim().eq_ignore_ascii_case(&table.name)) {
        return Ok(());
    }
    Err(Failure::Invalid(format!(
        "table: must be {:?}, to confirm that a row is inserted into it",
        table.name
    )))
}

/// An ID of the console's own choice would be one that the table's sequence gives to the application later. So only a
/// table without a default gets one more than its highest.
async fn insert(
    client: &mut Client,
    columns: &Columns,
    value: &str,
) -> Result<(i64, String), tokio_postgres::Error> {
    let Columns { table, id, value: column, has_default_id } = columns;
    let value = escape_literal(value);
    let transaction = client.transaction().await?;
    let row = if *has_default_id {
        format!("({column}) VALUES ({value})")
    } else {
        let highest = transaction.query_one(&format!("SELECT max({id})::bigint FROM {table}"), &[]).await?;
        let next = i128::from(highest.try_get::<_, Option<i64>>(0)?.unwrap_or(0).max(0)) + 1;
        format!("({id}, {column}) VALUES ({next}, {value})")
    };

    let insert = format!("INSERT INTO {table} {row} RETURNING {id}::bigint, current_setting('cluster_name')");
    let written = transaction.query_one(&insert, &[]).await?;
    let written = (written.try_get(0)?, written.try_get(1)?);
    transaction.commit().await?;
    Ok(written)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_names_another_table_is_refused() {
        let table = Table { name: "orders".into(), column: "id".into() };
        let allowed =
            [None, Some(""), Some("data"), Some("Orders ")].map(|it| check_named(&table, it).is_ok());
        assert_eq!(allowed, [true, false, false, true]);
    }
}
