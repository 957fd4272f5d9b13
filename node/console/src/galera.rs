//! The page of a GaleraCluster: its members, queries and tables, and a table of products that several browsers can edit.

mod activity;
mod products;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::routing::{get, post, put};
use axum::{Json, Router};
use maud::{Markup, html};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts, OptsBuilder, SslOpts};
use serde::Serialize;

use crate::api::{Api, Failure, Shared, TIMEOUT, chain, detail};
use crate::backups::WithBackups;
use crate::fleet::{Database, Galera, GaleraMember, Resource};
use crate::live::Search;
use crate::page::{self, Frame, TableRow, number, state, table};
use crate::statistics::{self, Listed, RunningQuery, TableSize};
use products::Product;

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
    queries: Vec<RunningQuery>,
}

/// Older reports are not shown.
const FRESH: Duration = Duration::from_secs(30);

impl Samples {
    fn add(&self, cluster: &str, member: String, sample: Sample) -> BTreeMap<String, Sample> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let members = all.entry(cluster.to_owned()).or_default();
        members.insert(member, (Instant::now(), sample));
        members.retain(|_, (at, _)| at.elapsed() < FRESH);
        members.iter().map(|(name, (_, sample))| (name.clone(), sample.clone())).collect()
    }
}

/// `GET /api/galera/NAMESPACE/NAME`
#[derive(Debug, Serialize)]
struct PageData {
    /// Member that answered this request.
    current_node: String,
    members: BTreeMap<String, Sample>,
    tables: Listed<TableSize>,
    /// The queries of each member at the time of its last answer.
    queries: Listed<RunningQuery>,
    /// None if there is no table yet.
    products: Option<Vec<Product>>,
}

pub(crate) fn routes() -> Router<Arc<Api>> {
    Router::new()
        .route("/api/galera/{namespace}/{name}", get(seen))
        .route("/api/galera/{namespace}/{name}/products", get(seen).post(products::create))
        .route("/api/galera/{namespace}/{name}/products/table", post(products::make_table))
        .route("/api/galera/{namespace}/{name}/products/{id}", put(products::change).delete(products::delete))
}

async fn seen(State(api): Shared, resource: Resource) -> Result<Json<WithBackups<PageData>>, Failure> {
    let (path, backups) = (resource.path(), resource.backups.clone());
    Ok(Json(WithBackups { page: load(&api, &path, &detail!(resource, GaleraCluster)).await?, backups }))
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

async fn load(api: &Api, path: &str, galera: &Galera) -> Result<PageData, Failure> {
    let mut conn = connect(galera).await?;
    let current_node: Option<String> = conn.query_first("SELECT @@wsrep_node_name").await.map_err(failure)?;
    let current_node = current_node.unwrap_or_default();
    let wanted = "SHOW GLOBAL STATUS WHERE Variable_name IN ('Threads_connected', 'wsrep_local_state_comment', \
                  'wsrep_cluster_size', 'wsrep_last_committed')";
    let found: Vec<(String, String)> = conn.query(wanted).await.map_err(failure)?;
    let value = |wanted: &str| {
        found.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value.clone())
    };
    let (tables, queries) = match activity::read(&mut conn, &current_node).await {
        Ok((tables, queries)) => (Listed::Items(tables), queries),
        Err(failure) => (Listed::Problem(failure.text().to_owned()), Vec::new()),
    };
    let sample = Sample {
        state: value("wsrep_local_state_comment").unwrap_or_default(),
        cluster_size: value("wsrep_cluster_size").and_then(|size| size.parse().ok()),
        seqno: value("wsrep_last_committed").and_then(|seqno| seqno.parse().ok()),
        connections: value("Threads_connected").and_then(|count| count.parse().ok()),
        queries,
    };
    let products = products::list(conn, galera).await?;
    let members = api.samples.add(path, current_node.clone(), sample);
    let queries = match &tables {
        Listed::Items(_) => {
            Listed::Items(members.values().flat_map(|member| member.queries.clone()).collect())
        }
        Listed::Problem(problem) => Listed::Problem(problem.clone()),
    };
    Ok(PageData { current_node, members, tables, queries, products })
}

pub(crate) fn frame(resource: &Resource) -> Frame {
    Frame { forms: products::form(resource), ..Frame::new("Search tables and products") }
}

pub(crate) async fn content(api: &Api, resource: Resource, search: &Search) -> Result<Markup, Failure> {
    let path = resource.path();
    let galera = detail!(resource, GaleraCluster);
    let seen = load(api, &path, &galera).await;
    let none = BTreeMap::new();
    let (answered_by, samples) = match &seen {
        Ok(seen) => (Some(&seen.current_node), &seen.members),
        Err(_) => (None, &none),
    };
    let rows: Vec<_> =
        galera.members.iter().map(|member| row(member, samples, &galera, answered_by)).collect();
    let heads = ["Member", "State", "Cluster size", "Last seqno", "Connections"];
    Ok(html! {
        section #members { h2 { "Members" } (table(&heads, &rows, "There are no members.")) }
        @match &seen {
            Ok(seen) => {
                (statistics::queries(&seen.queries))
                section #tables { h2 { "Tables" } (statistics::tables(&seen.tables, &search.q.trim().to_lowercase())) }
                (products::shown(seen, &path, search, api.write))
            }
            Err(failure) => (page::notice(failure)),
        }
    })
}

fn row(
    member: &GaleraMember,
    samples: &BTreeMap<String, Sample>,
    galera: &Galera,
    node: Option<&String>,
) -> TableRow {
    let sample = samples.get(&member.name);
    let state_word = sample.map_or(&member.state, |sample| &sample.state);
    let size = sample
        .and_then(|sample| sample.cluster_size)
        .or(member.cluster_size.and_then(|size| size.try_into().ok()));
    let seqno = sample.and_then(|sample| sample.seqno).or(member.seqno);
    let cells = html! {
        td {
            b { (member.name) }
            @if galera.writer.as_ref() == Some(&member.name) { " " span.tag title="Port 3306 leads to this member" { "writer" } }
            @if node == Some(&member.name) { " " span.tag { "current node" } }
            @if let Some(message) = &member.message { div.why { (message) } }
        }
        td { (state(member.ready, if state_word.is_empty() { "unknown" } else { state_word })) }
        td.number { @if let Some(size) = size { (size) } }
        td.number { @if let Some(seqno) = seqno { (number(seqno.try_into().unwrap_or(0))) } }
        td.number { @match sample.and_then(|sample| sample.connections) { Some(count) => { (number(count)) } None => { span.quiet { "–" } } } }
    };
    TableRow::new(&member.name, cells)
}
