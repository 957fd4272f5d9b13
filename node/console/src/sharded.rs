//! The page of a ShardedDatabase: its shards, queries, tables and routers, and a form to write and read rows.

mod activity;
mod preview;
mod routers;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use maud::{Markup, html};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_input::text::in_url;
use quartet_serve::body::{self, Body};
use serde::{Deserialize, Serialize};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};

use crate::api::{Api, Failure, Shared, TIMEOUT, chain, detail};
use crate::backups::WithBackups;
use crate::fleet::{ACTIVITY_USER, Database, Detail, Resource, Shard, Sharded, Table};
use crate::live::Search;
use crate::page::{Frame, TableRow, bytes, state, table};
use crate::statistics::{self, Listed, RunningQuery, TableSize};

/// On Kubernetes, this is also the name of the console's user.
const APPLICATION: &str = "quartet-console";
/// Number of rows to show.
const ROWS: u32 = 200;
/// After this time, the page shows its shards and routers without what needs SQL.
const SQL_TIMEOUT: Duration = Duration::from_secs(10);
/// Another client can insert the same number first.
const TRIES: u32 = 5;
const RETRIED: [Option<&SqlState>; 2] =
    [Some(&SqlState::UNIQUE_VIOLATION), Some(&SqlState::T_R_SERIALIZATION_FAILURE)];

/// `GET /api/sharded/NAMESPACE/NAME`
#[derive(Debug, Serialize)]
struct PageData {
    shards: Vec<Shard>,
    routers: Vec<routers::SeenRouter>,
    tables: Listed<TableSize>,
    queries: Listed<RunningQuery>,
    /// The table that has the `rows`.
    table: Option<String>,
    /// Rows of all shards, read from replicas. The newest first.
    rows: Vec<Row>,
    /// Number of rows that the replicas have not applied yet.
    not_yet_on_replicas: Vec<Row>,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Row {
    id: String,
    value: String,
    /// Instance that the row was read from.
    instance: String,
}

pub(crate) fn routes() -> Router<Arc<Api>> {
    Router::new()
        .route("/api/sharded/{namespace}/{name}", get(seen))
        .route("/api/sharded/{namespace}/{name}/rows", get(seen).post(write))
}

async fn seen(
    State(api): Shared,
    resource: Resource,
    Query(search): Query<Search>,
) -> Result<Json<WithBackups<PageData>>, Failure> {
    let backups = resource.backups.clone();
    Ok(Json(WithBackups { page: load(&api, resource, &search).await?, backups }))
}

async fn load(api: &Api, resource: Resource, search: &Search) -> Result<PageData, Failure> {
    let sharded = detail!(resource, ShardedDatabase);
    let mut chosen = sharded.clone();
    if let (Some(login), Some(name)) = (&mut chosen.database, &search.database) {
        if !resource.summary.databases.contains(name) {
            return Err(Failure::NotFound(format!("Database {name} not found.")));
        }
        login.name.clone_from(name);
    }
    let statistics = async {
        let client = connect_for_statistics(chosen).await?;
        Ok((activity::tables(&client).await.into(), activity::queries(&client).await.into()))
    };
    let (routers, read, statistics) =
        tokio::join!(routers::load(api, &sharded.routers), in_time(read(&sharded)), in_time(statistics));
    let (tables, queries) = statistics.unwrap_or_else(|failure| {
        (Listed::Problem(failure.text().into()), Listed::Problem(failure.text().into()))
    });
    let (rows, not_yet_on_replicas, problem) = match read {
        Ok((rows, late)) => (rows, late, None),
        Err(failure) => (Vec::new(), Vec::new(), Some(failure.text().to_owned())),
    };
    let table = sharded.table.map(|table| table.name);
    Ok(PageData {
        shards: sharded.shards,
        routers,
        tables,
        queries,
        table,
        rows,
        not_yet_on_replicas,
        problem,
    })
}

async fn in_time<T>(queries: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let late = || Failure::Unavailable(format!("A shard has not answered for {} s.", SQL_TIMEOUT.as_secs()));
    tokio::time::timeout(SQL_TIMEOUT, queries).await.map_err(|_| late())?
}

/// Reads outside of transactions go to replicas, others to primaries.
async fn read(sharded: &Sharded) -> Result<(Vec<Row>, Vec<Row>), Failure> {
    let client = connect(sharded).await?;
    let Columns { table, id, value } = columns(&client, sharded).await?;
    let select = format!(
        "SELECT {id}, {value}, current_setting('cluster_name') FROM {table} ORDER BY {id} DESC LIMIT {ROWS}"
    );
    let shown = rows(&client, &select).await?;
    client.batch_execute("BEGIN READ ONLY").await.map_err(|error| failure(&error))?;
    let newest = rows(&client, &select).await?;
    client.batch_execute("COMMIT").await.map_err(|error| failure(&error))?;
    let known: BTreeSet<&str> = shown.iter().map(|row| row.id.as_str()).collect();
    let late = newest.into_iter().filter(|row| !known.contains(row.id.as_str())).collect();
    Ok((shown, late))
}

async fn rows(client: &Client, select: &str) -> Result<Vec<Row>, Failure> {
    Ok(texts(client, select)
        .await?
        .into_iter()
        .map(|[id, value, instance]| Row { id, value, instance })
        .collect())
}

/// The rows of a query with `N` columns. NULL becomes an empty text.
async fn texts<const N: usize>(client: &Client, select: &str) -> Result<Vec<[String; N]>, Failure> {
    let answer = client.simple_query(select).await.map_err(|error| failure(&error))?;
    let row = |message: SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => {
            Some(std::array::from_fn(|at| row.get(at).unwrap_or_default().to_owned()))
        }
        _ => None,
    };
    Ok(answer.into_iter().filter_map(row).collect())
}

/// Names that are quoted for SQL.
struct Columns {
    table: String,
    id: String,
    value: String,
}

/// The table's first text column, except for the sharding column.
async fn columns(client: &Client, sharded: &Sharded) -> Result<Columns, Failure> {
    let unfit = || {
        let why = "This page needs a table in spec.sharding with a whole-number column and one of text, such as \
                   data (id bigint PRIMARY KEY, value text).";
        Failure::Invalid(why.into())
    };
    let Table { name, column, .. } = sharded.table.as_ref().ok_or_else(unfit)?;
    let (schema, bare) = name.rsplit_once('.').unwrap_or(("public", name));
    let wanted = format!(
        "SELECT column_name FROM information_schema.columns WHERE table_name = {} AND column_name <> {} AND data_type IN \
         ('text', 'character varying') ORDER BY table_schema <> {}, ordinal_position LIMIT 1",
        escape_literal(bare),
        escape_literal(column),
        escape_literal(schema)
    );
    let found = client.simple_query(&wanted).await.map_err(|error| failure(&error))?;
    let value = found.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0),
        _ => None,
    });
    let table = name.split('.').map(escape_identifier).collect::<Vec<_>>().join(".");
    Ok(Columns { table, id: escape_identifier(column), value: escape_identifier(value.ok_or_else(unfit)?) })
}

/// A session in which no user's code runs.
async fn connect_for_statistics(sharded: Sharded) -> Result<Client, Failure> {
    let options = "-c search_path=pg_catalog,pg_temp -c role=none";
    let mut observer = sharded.clone();
    if let Some(login) = observer.database.as_mut().filter(|login| login.user == APPLICATION) {
        ACTIVITY_USER.clone_into(&mut login.user);
        // A paused resource may not have this user yet.
        if let Ok(client) = connect_with(&observer, options).await {
            return Ok(client);
        }
    }
    connect_with(&sharded, options).await
}

async fn connect(sharded: &Sharded) -> Result<Client, Failure> {
    connect_with(sharded, "").await
}

async fn connect_with(sharded: &Sharded, options: &str) -> Result<Client, Failure> {
    let Some(Database { host, port, user, password, name, ca }) = &sharded.database else {
        return Err(Failure::Unavailable("The console has no user in this database yet.".into()));
    };
    let mut config = Config::new();
    config.user(user).password(password).dbname(name);
    config
        .application_name(APPLICATION)
        .options(format!("-c statement_timeout=10s -c lock_timeout=2s -c idle_session_timeout=0 {options}"));
    let connecting = async {
        let stream = quartet_security::connect_to_postgres(host, *port, ca.as_deref()).await;
        let stream = stream
            .map_err(|error| Failure::Unavailable(format!("Cannot connect to the routers: {error}")))?;
        config.connect_raw(stream.io, NoTls).await.map_err(|error| failure(&error))
    };
    let connected = tokio::time::timeout(2 * TIMEOUT, connecting).await;
    let (client, connection) =
        connected.map_err(|_| Failure::Unavailable("The routers do not respond.".into()))??;
    // Older servers would refuse it as an option.
    let has_timeout = connection.parameter("server_version").is_some_and(|version| version >= "17");
    tokio::spawn(connection);
    if has_timeout {
        client.batch_execute("SET transaction_timeout = 0").await.map_err(|error| failure(&error))?;
    }
    Ok(client)
}

fn failure(error: &tokio_postgres::Error) -> Failure {
    match error.as_db_error() {
        Some(refused) => Failure::Unavailable(format!("{} ({})", refused.message(), refused.code().code())),
        None => Failure::Unavailable(chain(error)),
    }
}

/// The page fills in only this name. Any other must be typed.
const EXAMPLE_TABLE: &str = "data";

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Given {
    /// The page always sends it. Programs may leave it out.
    table: Option<String>,
    value: String,
}

#[derive(Debug, Serialize)]
struct Written {
    table: String,
    id: i64,
    /// Primary that wrote the row.
    instance: String,
}

/// Inserts a row with the next number: one more than the highest on any primary.
async fn write(resource: Resource, body: Body) -> Result<(StatusCode, Json<Written>), Failure> {
    let Given { table, value } = body::read(body)?;
    if value.len() > 10_000 {
        return Err(Failure::Invalid("value: must have at most 10000 bytes".into()));
    }
    let sharded = detail!(resource, ShardedDatabase);
    sharded.table.as_ref().map_or(Ok(()), |shown| check_named(shown, table.as_deref()))?;
    let mut client = connect(&sharded).await?;
    let columns = columns(&client, &sharded).await?;
    for _ in 0..TRIES {
        match insert(&mut client, &columns, &value).await {
            Ok((id, instance)) => {
                let table = sharded.table.map(|table| table.name).unwrap_or_default();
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

async fn insert(
    client: &mut Client,
    columns: &Columns,
    value: &str,
) -> Result<(i64, String), tokio_postgres::Error> {
    let Columns { table, id, value: column } = columns;
    let transaction = client.transaction().await?;
    let highest = transaction.query_one(&format!("SELECT max({id})::bigint FROM {table}"), &[]).await?;
    let next = highest.try_get::<_, Option<i64>>(0)?.unwrap_or(0).max(0) + 1;
    let insert = format!(
        "INSERT INTO {table} ({id}, {column}) VALUES ({next}, {}) RETURNING current_setting('cluster_name')",
        escape_literal(value)
    );
    let instance = transaction.query_one(&insert, &[]).await?.try_get(0)?;
    transaction.commit().await?;
    Ok((next, instance))
}

pub(crate) fn frame(resource: &Resource) -> Frame {
    let Detail::ShardedDatabase(sharded) = &resource.detail else { return Frame::new("") };
    let delay = sharded.apply_delay_ms.div_ceil(1000);
    let forms = html! {
        form.request.write data-method="POST" data-api={ "/api" (resource.path()) "/rows" } {
            @if let Some(Table { name, .. }) = &sharded.table {
                label {
                    "Table"
                    input name="table" value=[(name == EXAMPLE_TABLE).then_some(name)] placeholder={ "Type " (name) " to write to it" }
                        required autocomplete="off" autocapitalize="off" spellcheck="false";
                }
            }
            label { "Value" input name="value" value="hello" maxlength="2000" autocomplete="off"; }
            button #write-data { "Write Data" }
            button #read-data.plain type="button" data-refresh { "Read Data" }
            @if delay > 0 { p.quiet { "Replicas apply rows " (delay) " s after they were written." } }
            output {}
        }
    };
    Frame { forms, ..Frame::new("Search tables and rows") }
}

pub(crate) async fn content(api: &Api, resource: Resource, search: &Search) -> Result<Markup, Failure> {
    let preview = resource.summary.preview.as_ref().map(preview::section).unwrap_or_default();
    let databases = resource.summary.databases.clone();
    let seen = load(api, resource, search).await?;
    let wanted = search.q.trim().to_lowercase();
    let is_wanted =
        |row: &&Row| wanted.is_empty() || row.id == wanted || row.value.to_lowercase().contains(&wanted);
    let late = seen.not_yet_on_replicas.iter().filter(is_wanted).map(|row| data(row, true));
    let rows: Vec<_> = late.chain(seen.rows.iter().filter(is_wanted).map(|row| data(row, false))).collect();
    let shards: Vec<_> = seen.shards.iter().flat_map(instances).collect();
    Ok(html! {
        (preview)
        section #shards {
            h2 { "Shards" }
            (table(&["Shard", "Instance", "Role", "Lag", "Term"], &shards, "There are no shards yet."))
        }
        (statistics::queries(&seen.queries))
        section #tables {
            h2 { "Tables" @if let Some(name) = search.database.as_ref().or(databases.first()) { " in " code { (name) } } }
            (statistics::tables(&seen.tables, &wanted))
            @if databases.len() > 1 {
                p.pages { "Databases:" @for name in &databases { a href={ "?database=" (in_url(name)) "#tables" } { (name) } } }
            }
        }
        (routers::content(&seen.routers))
        @if let Some(name) = &seen.table {
            section #data {
                h2 { "Data in the table " code { (name) } }
                @if let Some(problem) = &seen.problem { p.notice.warn { (problem) } }
                @else { (table(&["Id", "Value", "Read from"], &rows, "There are no rows.")) }
            }
        }
    })
}

fn data(row: &Row, late: bool) -> TableRow {
    let cells = html! {
        td.number { (row.id) }
        td { (row.value) }
        td { (row.instance) @if late { " " span.tag { "not on replicas yet" } } }
    };
    TableRow::new(&row.id, cells).late(late)
}

fn instances(shard: &Shard) -> Vec<TableRow> {
    let all = shard.instances.iter().enumerate();
    all.map(|(at, instance)| {
        let is_primary = shard.primary.as_ref() == Some(&instance.name);
        let role = match instance.role.as_str() {
            _ if is_primary => "primary".to_owned(),
            "Standby" => "replica".to_owned(),
            other => other.to_lowercase(),
        };
        let cells = html! {
            td { @if at == 0 { b { (shard.name) } } }
            td { (instance.name) }
            td { (state(is_primary || role == "replica", &role)) }
            td.number { @match instance.lag_bytes { Some(lag) => (bytes(lag)), None => "" } }
            td.number { @if at == 0 { (shard.term) } }
        };
        TableRow::new(&instance.name, cells)
    })
    .collect()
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
