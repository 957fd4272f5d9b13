//! The page of a ShardedDatabase: its shards, queries, tables and routers, and a form to write and read rows.

mod activity;
mod preview;
mod routers;
mod rows;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::routing::get;
use axum::{Json, Router};
use maud::{Html, html};
use quartet_client::database::ConsoleSession;
use quartet_input::text::in_url;
use serde::Serialize;
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};

use crate::api::{Api, Failure, Shared, TIMEOUT, chain, detail};
use crate::backups::WithBackups;
use crate::fleet::{ACTIVITY_USER, Database, Detail, Resource, Shard, Sharded, Table};
use crate::live::{Search, View};
use crate::page::{Frame, TableRow, bytes, notice, state, table};
use crate::statistics::{self, Listed, RunningQuery, TableSize};

/// The console's user on Kubernetes.
const USER: &str = "quartet-console";
const SQL_TIMEOUT: Duration = Duration::from_secs(10);
/// The page fills in only this name. Any other must be typed.
const EXAMPLE_TABLE: &str = "data";

/// `GET /api/sharded/NAMESPACE/NAME`
#[derive(Debug, Serialize)]
struct PageData {
    shards: Vec<Shard>,
    routers: Vec<routers::SeenRouter>,
    tables: Listed<TableSize>,
    queries: Listed<RunningQuery>,
    /// The table that has the `rows`.
    table: Option<String>,
    #[serde(flatten)]
    rows: rows::NewestRows,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
}

pub(crate) fn routes() -> Router<Arc<Api>> {
    Router::new()
        .route("/api/sharded/{namespace}/{name}", get(seen))
        .route("/api/sharded/{namespace}/{name}/rows", get(seen).post(rows::write))
}

async fn seen(
    State(api): Shared,
    resource: Resource,
    Query(search): Query<Search>,
) -> Result<Json<WithBackups<PageData>>, Failure> {
    let sharded = detail!(resource, ShardedDatabase);
    let chosen = with_chosen_database(&resource, &search)?;
    let (routers, tables, queries, rows) = tokio::join!(
        routers::load(&api, &sharded.routers),
        in_time(activity::tables(&chosen)),
        in_time(activity::queries(sharded)),
        in_time(rows::read(sharded, search.q.trim()))
    );
    let page = PageData {
        shards: sharded.shards.clone(),
        routers,
        tables: tables.into(),
        queries: queries.map(|activity| activity.queries).into(),
        table: sharded.table.as_ref().map(|table| table.name.clone()),
        problem: rows.as_ref().err().map(|failure| failure.text().to_owned()),
        rows: rows.unwrap_or_default(),
    };
    Ok(Json(WithBackups { page, backups: resource.backups }))
}

/// The details, with a login for the database whose tables are shown.
fn with_chosen_database(resource: &Resource, search: &Search) -> Result<Sharded, Failure> {
    let mut chosen = detail!(resource, ShardedDatabase).clone();
    if let (Some(login), Some(name)) = (&mut chosen.database, &search.database) {
        if !resource.summary.databases.contains(name) {
            return Err(Failure::NotFound(format!("Database {name} not found.")));
        }
        login.name.clone_from(name);
    }
    Ok(chosen)
}

async fn in_time<T>(queries: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let late = || {
        let seconds = SQL_TIMEOUT.as_secs();
        Failure::Unavailable(format!(
            "No answer for {seconds} s. A shard may be down or busy, or the routers' pool full."
        ))
    };
    tokio::time::timeout(SQL_TIMEOUT, queries).await.map_err(|_| late())?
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

/// A session in which no user's code runs.
async fn connect_for_statistics(sharded: &Sharded, kind: ConsoleSession) -> Result<SqlSession, Failure> {
    let options = "-c search_path=pg_catalog,pg_temp -c role=none";
    let mut observer = sharded.clone();
    if let Some(login) = observer.database.as_mut().filter(|login| login.user == USER) {
        ACTIVITY_USER.clone_into(&mut login.user);
        // A paused resource may not have this user yet.
        if let Ok(session) = log_in(&observer, kind, options).await {
            return Ok(session);
        }
    }
    log_in(sharded, kind, options).await
}

async fn connect(sharded: &Sharded) -> Result<Client, Failure> {
    log_in(sharded, ConsoleSession::Ordinary, "").await?.without_transaction_timeout().await
}

struct SqlSession {
    client: Client,
    /// Older servers lack the setting, and would refuse it as an option of the login.
    has_transaction_timeout: bool,
}

impl SqlSession {
    /// Waits while the router's pool is full.
    async fn without_transaction_timeout(self) -> Result<Client, Failure> {
        if self.has_transaction_timeout {
            self.client
                .batch_execute("SET transaction_timeout = 0")
                .await
                .map_err(|error| failure(&error))?;
        }
        Ok(self.client)
    }
}

async fn log_in(sharded: &Sharded, kind: ConsoleSession, options: &str) -> Result<SqlSession, Failure> {
    let Some(Database { host, port, user, password, name, ca }) = &sharded.database else {
        return Err(Failure::Unavailable("The console has no user in this database yet.".into()));
    };
    let mut config = Config::new();
    config.user(user).password(password).dbname(name);
    config
        .application_name(kind.application_name())
        .options(format!("-c statement_timeout=10s -c lock_timeout=2s -c idle_session_timeout=0 {options}"));
    let connecting = async {
        let stream = quartet_security::connect_to_postgres(host, *port, ca.as_deref()).await;
        let stream = stream
            .map_err(|error| Failure::Unavailable(format!("Cannot connect to the routers: {error}")))?;
        config.connect_raw(stream.io, NoTls).await.map_err(|error| failure(&error))
    };
    let connected = tokio::time::timeout(2 * TIMEOUT, connecting).await;
    let (client, connection) = connected.map_err(|_| {
        Failure::Unavailable("No answer to the login. The routers or shard 0 may be down or busy.".into())
    })??;
    let has_transaction_timeout =
        connection.parameter("server_version").is_some_and(|version| version >= "17");
    tokio::spawn(connection);
    Ok(SqlSession { client, has_transaction_timeout })
}

fn failure(error: &tokio_postgres::Error) -> Failure {
    match error.as_db_error() {
        Some(refused) => Failure::Unavailable(format!("{} ({})", refused.message(), refused.code().code())),
        None => Failure::Unavailable(chain(error)),
    }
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

pub(crate) async fn content(view: &View) -> Result<Html, Failure> {
    let sharded = detail!(view.resource, ShardedDatabase);
    let shards: Vec<_> = sharded.shards.iter().flat_map(instances).collect();
    let (queries, tables, routers, rows) = tokio::join!(
        view.section("queries", "Running queries", queries(view.clone())),
        view.searched_section("tables", "Tables", tables(view.clone())),
        view.section("routers", "Routers", routers(view.clone())),
        view.searched_section("data", "Data", rows::section(view.clone()))
    );
    Ok(html! {
        @if let Some(preview) = &view.resource.summary.preview { (preview::section(preview)) }
        section #shards {
            h2 { "Shards" }
            (table(&["Shard", "Instance", "Role", "Lag", "Term"], &shards, "There are no shards yet."))
        }
        (queries) (tables) (routers) (view.backups()) (rows)
    })
}

async fn queries(view: View) -> Result<Html, Failure> {
    let activity = in_time(activity::queries(detail!(view.resource, ShardedDatabase))).await?;
    Ok(statistics::queries(&activity.queries, &activity.silent))
}

async fn tables(view: View) -> Result<Html, Failure> {
    let sizes = in_time(activity::tables(&with_chosen_database(&view.resource, &view.search)?)).await;
    let databases = &view.resource.summary.databases;
    Ok(html! {
        section #tables {
            h2 { "Tables" @if let Some(name) = view.search.database.as_ref().or(databases.first()) { " in " code { (name) } } }
            @match &sizes {
                Ok(sizes) => (statistics::tables(sizes, &view.wanted())),
                Err(failure) => (notice(failure)),
            }
            @if databases.len() > 1 {
                p.pages { "Databases:" @for name in databases { a href={ "?database=" (in_url(name)) "#tables" } { (name) } } }
            }
        }
    })
}

async fn routers(view: View) -> Result<Html, Failure> {
    Ok(routers::content(&routers::load(&view.api, &detail!(view.resource, ShardedDatabase).routers).await))
}

fn instances(shard: &Shard) -> Vec<TableRow> {
    let all = shard.instances.iter().enumerate();
    all.map(|(at, instance)| {
        let is_primary = shard.primary.as_ref() == Some(&instance.name);
        let role = match instance.role.as_str() {
            // The shard keeps the name of a primary that is down until its lease ends.
            "Stopped" | "Down" => "down".to_owned(),
            _ if is_primary => "primary".to_owned(),
            "Standby" => "replica".to_owned(),
            other => other.to_lowercase(),
        };
        let is_serving = role == "replica" || (is_primary && role == "primary");
        let cells = html! {
            td { @if at == 0 { b { (shard.name) } } }
            td { (instance.name) }
            td { (state(is_serving, &role)) }
            td.number { @match instance.lag_bytes { Some(lag) => (bytes(lag)), None => "" } }
            td.number { @if at == 0 { (shard.term) } }
        };
        TableRow::new(&instance.name, cells)
    })
    .collect()
}
