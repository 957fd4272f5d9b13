//! The page of a SyncCluster: members, locks, queues and the cache, with a form for each operation.

mod forms;
mod lists;
mod queues;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, RawQuery, State};
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use futures::future::join_all;
use maud::{Html, html};
use quartet_client::SyncClient;
use quartet_client::lock::{LockStatus, Mode};
use quartet_client::queue::QueueStatus;
use quartet_client::status::Status;
use serde::Serialize;

use crate::api::{Api, Failure, Shared, TIMEOUT, chain, detail};
use crate::backups::WithBackups;
use crate::fleet::{Member, Members, Resource};
use crate::live::View;
use crate::page::{self, TableRow, figures, number, state, table};
use lists::ReadList;

pub(crate) use forms::frame;
pub(crate) use queues::QueueSamples;

/// Maximum number of rows.
const ROWS: usize = 100;

/// `GET /api/sync/NAMESPACE/NAME`
#[derive(Debug, Serialize)]
struct PageData {
    members: Vec<SeenMember>,
    locks: Vec<LockStatus>,
    queues: Vec<QueueStatus>,
    #[serde(flatten)]
    queue_load: queues::QueueLoad,
    /// Sums over all responding members, by the names in `/metrics`.
    figures: BTreeMap<String, u64>,
    /// Why locks and queues cannot be shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
}

#[derive(Debug, Serialize)]
struct SeenMember {
    name: String,
    url: String,
    ready: bool,
    version: Option<String>,
    /// Number of partitions that it leads.
    leads: Vec<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
}

pub(crate) fn routes() -> Router<Arc<Api>> {
    Router::new()
        .route("/api/sync/{namespace}/{name}", get(seen))
        .route("/api/sync/{namespace}/{name}/{*path}", any(forward))
}

async fn seen(State(api): Shared, resource: Resource) -> Result<Json<WithBackups<PageData>>, Failure> {
    let cluster = detail!(resource, SyncCluster);
    let ((members, figures), queue_load, locks, queues) = tokio::join!(
        ask_all(&api, cluster),
        queues::load(&api, cluster),
        read_locks(&api, cluster, ""),
        queues::read(&api, cluster, "")
    );
    let problem = locks.as_ref().err().or(queues.as_ref().err()).map(|failure| failure.text().to_owned());
    let locks = locks.map_or_default(|list| list.items);
    let queues = queues.map_or_default(|list| list.items);
    let page = PageData { members, locks, queues, queue_load, figures, problem };
    Ok(Json(WithBackups { page, backups: resource.backups }))
}

/// Forwards a form's request to a member.
async fn forward(
    State(api): Shared,
    resource: Resource,
    Path((_, _, path)): Path<(String, String, String)>,
    method: Method,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Result<Response, Failure> {
    let members = detail!(resource, SyncCluster);
    let path = forms::encoded_path(&method, &path)?;
    let query = query.map_or_default(|query| format!("?{query}"));
    let http = api.http_of(members)?;
    // Tries the next member only if the request was not sent.
    for member in &members.members {
        let url = format!("{}/{path}{query}", member.url);
        let request = http.request(method.clone(), url).timeout(forms::timeout(&body));
        match request.header(header::CONTENT_TYPE, "application/json").body(body.clone()).send().await {
            Ok(answer) => {
                let status = answer.status();
                let body = answer.bytes().await.map_err(|error| Failure::Unavailable(chain(&error)))?;
                return Ok((status, [(header::CONTENT_TYPE, "application/json")], body).into_response());
            }
            Err(error) if error.is_connect() => {}
            Err(error) => {
                return Err(Failure::Unavailable(format!(
                    "{} did not answer: {}",
                    member.name,
                    chain(&error)
                )));
            }
        }
    }
    Err(Failure::Refused(
        StatusCode::SERVICE_UNAVAILABLE,
        Box::new(quartet_client::ErrorBody::new("unavailable", "no member answers", true)),
    ))
}

/// The state of each member, and the sums of their metrics.
async fn ask_all(api: &Api, cluster: &Members) -> (Vec<SeenMember>, BTreeMap<String, u64>) {
    // With invalid credentials, the page shows that no member answers.
    let (http, members) = (&api.http_of(cluster).unwrap_or_else(|_| api.http.clone()), &cluster.members);
    let answers = join_all(members.iter().map(|member| ask(http, member))).await;
    let ready = answers.iter().find_map(|(status, _)| status.as_ref().ok().filter(|status| status.ready));
    let mut figures = BTreeMap::new();
    for (_, metrics) in &answers {
        add_up(&mut figures, metrics);
    }
    let leader_of = |ordinal: u16| {
        let led = ready.iter().flat_map(|status| &status.partitions);
        led.filter(|partition| partition.leader == Some(ordinal)).map(|partition| partition.id).collect()
    };
    let members = members.iter().zip(&answers).map(|(member, (status, _))| {
        let status = status.as_ref();
        SeenMember {
            name: member.name.clone(),
            url: member.url.clone(),
            ready: status.is_ok_and(|status| status.ready),
            version: status.ok().map(|status| status.version.clone()),
            leads: status.ok().map_or_default(|status| leader_of(status.member)),
            problem: status.err().cloned(),
        }
    });
    (members.collect(), figures)
}

async fn ask(http: &reqwest::Client, member: &Member) -> (Result<Status, String>, String) {
    let status = async {
        let client = SyncClient::with_http(http.clone(), &member.url).map_err(|error| chain(&error))?;
        client.timeout(TIMEOUT).status().await.map_err(|_| "does not answer".to_owned())
    };
    let metrics = async {
        let answer = http.get(format!("{}/metrics", member.url)).timeout(TIMEOUT).send().await.ok()?;
        answer.text().await.ok()
    };
    let (status, metrics) = tokio::join!(status, metrics);
    (status, metrics.unwrap_or_default())
}

/// The most contended locks come first.
async fn read_locks(api: &Api, cluster: &Members, wanted: &str) -> Result<ReadList<LockStatus>, Failure> {
    let mut locks = ReadList::<LockStatus>::read(api, cluster, wanted).await?;
    locks.items.sort_by_key(|lock| std::cmp::Reverse(lock.waiters.len()));
    Ok(locks)
}

/// Sum of all series of a metric.
fn add_up(figures: &mut BTreeMap<String, u64>, metrics: &str) {
    const WANTED: [&str; 11] = [
        "state_bytes",
        "state_capacity_bytes",
        "lock_held",
        "lock_waiting",
        "queue_inflight",
        "queue_bytes",
        "cache_items",
        "cache_inval_total",
        "cache_get_total",
        "cache_put_total",
        "cache_reads_total",
    ];
    for line in metrics.lines() {
        let Some((series, value)) = line.rsplit_once(' ') else { continue };
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        let Some(value) = value.parse::<f64>().ok().filter(|_| WANTED.contains(&name)) else { continue };
        let name = match name {
            "cache_get_total" if labels.contains("hit=\"true\"") => "cache_hits_total",
            "cache_reads_total" if labels.contains("found=\"true\"") => "cache_found_total",
            "cache_reads_total" => "cache_missing_total",
            other => other,
        };
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "counts, never negative")]
        let value = value as u64;
        let sum = figures.entry(name.to_owned()).or_default();
        *sum = sum.saturating_add(value);
    }
}

pub(crate) async fn content(view: &View) -> Result<Html, Failure> {
    let (members, queues, locks) = tokio::join!(
        view.section("members", "Members", figures_and_members(view.clone())),
        view.searched_section("queues", "Queues", queues::section(view.clone())),
        view.searched_section("locks", "Locks", locks(view.clone()))
    );
    Ok(html! { (members) (view.backups()) (queues) (locks) })
}

async fn figures_and_members(view: View) -> Result<Html, Failure> {
    let (seen, sums) = ask_all(&view.api, detail!(view.resource, SyncCluster)).await;
    let of = |name: &str| sums.get(name).copied().unwrap_or_default();
    let share = |part: &str, rest: &str| {
        let percent = (100 * of(part)).checked_div(of(part) + of(rest));
        percent.map_or("–".into(), |percent| format!("{percent} %"))
    };
    Ok(html! {
        @if !sums.is_empty() {
            (figures(&[
                ("Locks held", number(of("lock_held"))),
                ("Waiting for a lock", number(of("lock_waiting"))),
                ("Messages in flight", number(of("queue_inflight"))),
                ("Cache keys found", share("cache_found_total", "cache_missing_total")),
                ("Local cache reads", share("cache_hits_total", "cache_get_total")),
                ("Cache values", number(of("cache_items"))),
                ("Invalidations", number(of("cache_inval_total"))),
            ]))
        }
        (members(&seen))
    })
}

fn members(members: &[SeenMember]) -> Html {
    let row = |member: &SeenMember| {
        let word = if member.ready { "ready" } else { member.problem.as_deref().unwrap_or("not ready") };
        let leads: Vec<_> = member.leads.iter().map(u16::to_string).collect();
        let cells = html! {
            td { b { (member.name) } }
            td { (state(member.ready, word)) }
            td { @if leads.is_empty() { span.quiet { "none" } } @else { (leads.join(", ")) } }
            td { (member.version.as_deref().unwrap_or_default()) }
        };
        TableRow::new(&member.name, cells)
    };
    let rows: Vec<_> = members.iter().map(row).collect();
    html! { section #members { h2 { "Members" } (table(&["Member", "State", "Partitions led", "Version"], &rows, "There are no members.")) } }
}

async fn locks(view: View) -> Result<Html, Failure> {
    let wanted = view.search.q.trim();
    let locks = read_locks(&view.api, detail!(view.resource, SyncCluster), wanted).await?;
    let found: Vec<_> = locks.items.iter().filter(|lock| contains(&lock.resource, wanted)).collect();
    let row = |lock: &&LockStatus| {
        let expires = lock.holders.iter().map(|holder| holder.expires_in_ms).min();
        let owners: Vec<_> = lock.holders.iter().take(5).map(|holder| holder.owner.as_str()).collect();
        let cells = html! {
            td { b { (lock.resource) } }
            td { @match lock.mode { Some(Mode::Exclusive) => "exclusive", Some(Mode::Shared) => "shared", None => "free" } }
            td { (owners.join(", ")) @if lock.holders.len() > 5 { " and " (lock.holders.len() - 5) " more" } }
            td.number { @if let Some(ms) = expires { (page::span(ms.div_ceil(1000))) } }
            td { @if lock.waiters.is_empty() { span.quiet { "nobody" } } @else {
                (lock.waiters.len()) ": " (lock.waiters.iter().take(3).map(|it| it.owner.as_str()).collect::<Vec<_>>().join(", "))
            } }
        };
        TableRow::new(&lock.resource, cells)
    };
    let rows: Vec<_> = found.iter().take(ROWS).map(row).collect();
    Ok(html! {
        section #locks {
            h2 { "Locks" }
            (table(&["Resource", "Mode", "Held by", "Expires in", "Waiting"], &rows, &page::nothing("locks", wanted)))
            (locks.remainder(rows.len(), found.len()))
        }
    })
}

fn contains(name: &str, wanted: &str) -> bool {
    name.to_lowercase().contains(&wanted.to_lowercase())
}

#[cfg(test)]
mod tests {
    use axum::extract::Query;
    use axum::http::Request;
    use proptest::prelude::{ProptestConfig, Strategy, prop_assert_eq};
    use proptest::test_runner::{RngSeed, TestRunner};
    use quartet_input::text::in_url;
    use quartet_serve::server::{Bounded, Server};
    use tower::ServiceExt;

    use super::*;
    use crate::fleet::{Detail, Fleet};

    /// A console whose only member answers with the names that it received.
    async fn console() -> (Router, Server) {
        type Parameters = Query<BTreeMap<String, String>>;
        let member = Router::new()
            .route("/lock/owner/{owner}", any(async |Path(owner): Path<String>| owner))
            .route("/queue", any(async |Query(query): Parameters| query.into_values().collect::<String>()));
        let listen = ([127, 0, 0, 1], 0).into();
        let port = Bounded::bind(listen, 8).await.unwrap();
        let members =
            vec![Member { name: "demo-0".into(), url: format!("http://127.0.0.1:{}", port.port()) }];
        let resource = Resource {
            s3: None,
            namespace: "default".into(),
            name: "demo".into(),
            ready: true,
            reason: String::new(),
            message: String::new(),
            members: String::new(),
            version: String::new(),
            created_at: None,
            backups: None,
            summary: crate::fleet::Summary::default(),
            detail: Detail::SyncCluster(Members {
                clients: String::new(),
                members,
                credentials: quartet_client::Credentials::default(),
            }),
        };
        let (_, fleet) = tokio::sync::watch::channel(Fleet { resources: vec![resource], problem: None });
        let options =
            crate::Options { listen, login: crate::Login::Loopback, write: true, origins: Vec::new() };
        (crate::server::router(options, fleet), Server::start(port, member))
    }

    #[test]
    fn a_member_gets_every_name_as_it_was_typed() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let (console, _member) = runtime.block_on(console());
        let received = async |path: String| {
            let request = Request::delete(format!("/api/sync/default/demo/{path}"));
            let answer = console.clone().oneshot(request.body(axum::body::Body::empty()).unwrap()).await;
            axum::body::to_bytes(answer.unwrap().into_body(), 1 << 10).await.unwrap()
        };
        let config = ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        };
        let names = r"([#?/\\%&=+ .;\t\n]|%2[Ff3]|\.\./|a|\PC){1,6}"
            .prop_filter("no name", |it| it != "." && it != "..");
        let checked = TestRunner::new(config).run(&names, |name| {
            for before in ["lock/owner/", "queue?queue="] {
                prop_assert_eq!(
                    runtime.block_on(received(format!("{before}{}", in_url(&name)))),
                    name.as_str()
                );
            }
            Ok(())
        });
        checked.unwrap();
    }

    #[test]
    fn series_are_added_up_by_name() {
        let mut figures = BTreeMap::new();
        let text = "# HELP lock_held x\nlock_held{partition=\"0\"} 2\nlock_held{partition=\"1\"} 3\nother 9\n\
                    cache_get_total{hit=\"true\"} 7\ncache_get_total{hit=\"false\"} 1\n";
        add_up(&mut figures, text);
        add_up(&mut figures, "lock_held{partition=\"0\"} 1\n");
        let found: Vec<_> = figures.iter().map(|(name, value)| (name.as_str(), *value)).collect();
        assert_eq!(found, [("cache_get_total", 1), ("cache_hits_total", 7), ("lock_held", 6)]);

        add_up(&mut figures, "cache_reads_total{found=\"true\"} 5\ncache_reads_total{found=\"false\"} 3\n");
        assert_eq!((figures["cache_found_total"], figures["cache_missing_total"]), (5, 3));
    }
}
