//! The page of a GaleraCluster: its members, queries and tables, and a table of products that several browsers can edit.

mod activity;
mod products;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::routing::{get, post, put};
use axum::{Json, Router};
use futures::future::join_all;
use maud::{Html, html};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts, OptsBuilder, SslOpts};
use serde::Serialize;

use crate::api::{Api, Failure, Shared, TIMEOUT, chain, detail};
use crate::backups::WithBackups;
use crate::fleet::{Database, Galera, GaleraMember, Resource};
use crate::live::View;
use crate::page::{Frame, TableRow, number, state, table};
use crate::statistics::{self, Listed, RunningQuery, TableSize};
use products::SeenProducts;

/// Last known status of each member. The proxies choose the member, so each request can reach another one.
#[derive(Default)]
pub(crate) struct Samples(Mutex<HashMap<String, ByMember>>);

type ByMember = BTreeMap<String, (Instant, Sample)>;

#[derive(Clone, Debug, Default, Serialize)]
struct Sample {
    state: String,
    cluster_size: Option<u64>,
    seqno: Option<i64>,
    connections: Option<u64>,
    #[serde(skip)]
    sessions: Vec<RunningQuery>,
}

/// Older reports are not shown.
const FRESH: Duration = Duration::from_secs(10);

impl Samples {
    fn add(&self, cluster: &str, member: String, sample: Sample) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.entry(cluster.to_owned()).or_default().insert(member, (Instant::now(), sample));
    }

    fn of(&self, cluster: &str) -> BTreeMap<String, Sample> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, members| {
            members.retain(|_, (at, _)| at.elapsed() < FRESH);
            !members.is_empty()
        });
        all.get(cluster)
            .into_iter()
            .flatten()
            .map(|(name, (_, sample))| (name.clone(), sample.clone()))
            .collect()
    }
}

/// `GET /api/galera/NAMESPACE/NAME`
#[derive(Debug, Serialize)]
struct PageData {
    members: BTreeMap<String, Sample>,
    tables: Listed<TableSize>,
    /// The queries of each member at the time of its last answer.
    queries: Listed<RunningQuery>,
    #[serde(flatten)]
    products: SeenProducts,
}

pub(crate) fn routes() -> Router<Arc<Api>> {
    Router::new()
        .route("/api/galera/{namespace}/{name}", get(seen))
        .route("/api/galera/{namespace}/{name}/products", get(seen).post(products::create))
        .route("/api/galera/{namespace}/{name}/products/table", post(products::make_table))
        .route("/api/galera/{namespace}/{name}/products/{id}", put(products::change).delete(products::delete))
}

async fn seen(State(api): Shared, resource: Resource) -> Result<Json<WithBackups<PageData>>, Failure> {
    let galera = detail!(resource, GaleraCluster);
    let (queries, tables, products) =
        tokio::join!(running_queries(&api, &resource), activity::tables(galera), products::list(galera, ""));
    let members = api.samples.of(&resource.path());
    let page = PageData { members, tables: tables.into(), queries: queries.into(), products: products? };
    Ok(Json(WithBackups { page, backups: resource.backups }))
}

async fn connect(galera: &Galera) -> Result<Conn, Failure> {
    let Some(Database { host, port, user, password, name, ca }) = &galera.database else {
        return Err(Failure::Unavailable("The console has no user in this cluster yet.".into()));
    };
    let opts = OptsBuilder::default()
        .ip_or_hostname(host)
        .tcp_port(*port)
        .user(Some(user))
        .pass(Some(password))
        .db_name(Some(name).filter(|name| !name.is_empty()))
        .ssl_opts(ca.clone().map(trusting))
        .prefer_socket(Some(false));
    let connecting = async {
        let addresses = quartet_client::dns::lookup(host).await?;
        Conn::new(Opts::from(opts.resolved_ips(Some(addresses)))).await
    };
    match tokio::time::timeout(2 * TIMEOUT, connecting).await {
        Ok(connected) => connected.map_err(failure),
        Err(_) => Err(Failure::Unavailable("No member accepts connections at the moment.".into())),
    }
}

fn trusting(ca: String) -> SslOpts {
    SslOpts::default().with_root_certs(vec![ca.into_bytes().into()]).with_disable_built_in_roots(true)
}

/// Errors 1213 and 1020: a conflict with another transaction. 1205: a lock timeout.
fn failure(error: mysql_async::Error) -> Failure {
    match error {
        mysql_async::Error::Server(error) if matches!(error.code, 1213 | 1020 | 1205) => {
            Failure::Conflict("Conflict with another change. Try again.".into())
        }
        other => Failure::Unavailable(chain(&other)),
    }
}

/// Asks as many members as there are. The proxies take turns, so that usually reaches each.
async fn running_queries(api: &Api, resource: &Resource) -> Result<Vec<RunningQuery>, Failure> {
    let galera = detail!(resource, GaleraCluster);
    let path = resource.path();
    let answers = join_all((0..galera.members.len().max(1)).map(|_| add_sample(api, &path, galera))).await;
    answers.into_iter().reduce(Result::or).transpose()?;

    let sessions = api.samples.of(&path).into_values().flat_map(|sample| sample.sessions);
    Ok(statistics::by_urgency(sessions.collect()))
}

async fn add_sample(api: &Api, path: &str, galera: &Galera) -> Result<(), Failure> {
    let mut conn = connect(galera).await?;
    let member = member_name(&mut conn).await?;
    let wanted = "SHOW GLOBAL STATUS WHERE Variable_name IN ('Threads_connected', 'wsrep_local_state_comment', \
                  'wsrep_cluster_size', 'wsrep_last_committed')";
    let found: Vec<(String, String)> = conn.query(wanted).await.map_err(failure)?;
    let value = |wanted: &str| {
        found.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value.clone())
    };
    let sample = Sample {
        state: value("wsrep_local_state_comment").unwrap_or_default(),
        cluster_size: value("wsrep_cluster_size").and_then(|size| size.parse().ok()),
        seqno: value("wsrep_last_committed").and_then(|seqno| seqno.parse().ok()),
        connections: value("Threads_connected").and_then(|count| count.parse().ok()),
        sessions: activity::sessions(&mut conn, &member).await?,
    };
    close(conn);

    api.samples.add(path, member, sample);
    Ok(())
}

async fn member_name(conn: &mut Conn) -> Result<String, Failure> {
    Ok(conn.query_first("SELECT @@wsrep_node_name").await.map_err(failure)?.unwrap_or_default())
}

/// Closes the connection in the background.
fn close(conn: Conn) {
    tokio::spawn(conn.disconnect());
}

pub(crate) fn frame(resource: &Resource) -> Frame {
    Frame { forms: products::form(resource), ..Frame::new("Search tables and products") }
}

pub(crate) async fn content(view: &View) -> Result<Html, Failure> {
    let galera = detail!(view.resource, GaleraCluster);
    let (queries, tables, products) = tokio::join!(
        view.section("queries", "Running queries", queries(view.clone())),
        view.searched_section("tables", "Tables", tables(view.clone())),
        view.searched_section("products", "Products", products::section(view.clone()))
    );

    let samples = view.api.samples.of(&view.resource.path());
    let rows: Vec<_> = galera.members.iter().map(|member| row(member, &samples, galera)).collect();
    let heads = ["Member", "State", "Cluster size", "Last seqno", "Connections"];
    Ok(html! {
        section #members { h2 { "Members" } (table(&heads, &rows, "There are no members.")) }
        (queries) (tables) (view.backups()) (products)
    })
}

async fn queries(View { api, resource, .. }: View) -> Result<Html, Failure> {
    let queries = running_queries(&api, &resource).await?;
    let samples = api.samples.of(&resource.path());
    let names = detail!(resource, GaleraCluster).members.iter().map(|member| member.name.clone());
    let silent: Vec<_> = names.filter(|name| !samples.contains_key(name)).collect();
    Ok(statistics::queries(&queries, &silent))
}

async fn tables(view: View) -> Result<Html, Failure> {
    let sizes = activity::tables(detail!(view.resource, GaleraCluster)).await?;
    Ok(html! { section #tables { h2 { "Tables" } (statistics::tables(&sizes, &view.wanted())) } })
}

fn row(member: &GaleraMember, samples: &BTreeMap<String, Sample>, galera: &Galera) -> TableRow {
    // The sample of a member that is not ready is from before its outage.
    let sample = if member.ready { samples.get(&member.name) } else { None };
    let state_word = sample.map_or(&member.state, |sample| &sample.state);
    let size = sample
        .and_then(|sample| sample.cluster_size)
        .or(member.cluster_size.and_then(|size| size.try_into().ok()));
    let seqno = sample.and_then(|sample| sample.seqno).or(member.seqno);
    let cells = html! {
        td {
            b { (member.name) }
            @if galera.writer.as_ref() == Some(&member.name) { " " span.tag title="Port 3306 leads to this member" { "writer" } }
            @if let Some(message) = &member.message { div.why { (message) } }
        }
        td { (state(member.ready, if state_word.is_empty() { "unknown" } else { state_word })) }
        td.number { @if let Some(size) = size { (size) } }
        td.number { @if let Some(seqno) = seqno { (number(seqno.try_into().unwrap_or(0))) } }
        td.number { @match sample.and_then(|sample| sample.connections) { Some(count) => { (number(count)) } None => { span.quiet { "–" } } } }
    };
    TableRow::new(&member.name, cells)
}
