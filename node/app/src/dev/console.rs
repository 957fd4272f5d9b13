//! The console for the clusters of `dev`.

mod history;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use futures::FutureExt;
use futures::future::join_all;
use jiff::Timestamp;
use quartet_client::database::{self, Role, Topology};
use quartet_client::moves::{SHARD_IDS, shard_name};
use quartet_client::preview::Preview;
use quartet_client::sharding::Source;
use quartet_console::fleet::{
    Database, Detail, Endpoint, Fleet, Instance, Member, Members, Resource, S3Login, Shard, Sharded, Summary,
    Table, Usage,
};
use quartet_console::{Login, Options};
use quartet_topology::client::Access;
use tokio::sync::watch;

use super::database::spec::Spec;
use super::{Started, local, token};
use history::History;

const PORT: u16 = 8080;
const EVERY: Duration = Duration::from_millis(500);
const READY_TIMEOUT: Duration = Duration::from_secs(1);
const DRAIN: Duration = Duration::from_secs(2);
/// The samples' namespace.
const NAMESPACE: &str = "default";

#[derive(Clone, Debug, Args)]
pub(crate) struct Console {
    /// Address of the console, or off. Requires a token unless it is a loopback address [default: port 8080 of --listen]
    #[arg(long, env = "QUARTET_CONSOLE", value_parser = place, value_name = "ADDRESS")]
    console: Option<Place>,
}

#[derive(Clone, Copy, Debug)]
enum Place {
    Off,
    At(SocketAddr),
}

fn place(text: &str) -> Result<Place, String> {
    let text = text.trim();
    if text.eq_ignore_ascii_case("off") {
        return Ok(Place::Off);
    }
    quartet_input::flags::listen_address(text).map(Place::At).map_err(|why| format!("{why}, or off"))
}

/// The constant part of a resource.
#[derive(Clone)]
pub(super) struct Shown {
    name: String,
    created_at: Timestamp,
    detail: Detail,
    /// URL of a database's topology.
    topology: String,
    /// The key of a StorageCluster that serves S3.
    pub(super) s3: Option<S3Login>,
    /// The address of a SyncCluster for Redis clients.
    pub(super) redis: Option<SocketAddr>,
    pub(super) database: watch::Sender<DatabaseState>,
}

/// What `dev` knows about its database, besides the topology.
#[derive(Clone, Default)]
pub(super) struct DatabaseState {
    /// The generation of shards that serves. In a move, the topology has the next one a moment earlier.
    pub(super) serving: u32,
    /// The instances of all generations that run.
    pub(super) instances: Vec<quartet_postgres::Options>,
    /// The preview of a move.
    pub(super) preview: Option<Preview>,
}

impl DatabaseState {
    /// The generation whose shards the topology lists.
    fn generation(&self, topology: &Topology) -> u32 {
        let is_listed = |address: &str| {
            topology.shards.iter().flat_map(|shard| &shard.instances).any(|listed| listed.address == address)
        };
        let listed = self.instances.iter().find(|instance| is_listed(&instance.address));
        listed.map_or(self.serving, |instance| instance.shard / SHARD_IDS)
    }
}

impl Console {
    pub(super) async fn start(self, started: &mut Started) -> anyhow::Result<()> {
        let default = Place::At(SocketAddr::new(started.listen, PORT));
        let Place::At(listen) = self.console.unwrap_or(default) else { return Ok(()) };
        let (login, token) = login(listen, &started.data)?;
        let (sender, fleet) = watch::channel(Fleet::default());
        let options = Options { listen, login, write: true, origins: Vec::new() };
        let console = quartet_console::start(options, fleet).await.context("--console")?;
        let port = console.port();
        let (shown, data, mut stops) = (started.shown.clone(), started.data.clone(), started.stops.clone());
        started.serve(async move {
            tokio::select! {
                () = keep_current(&shown, &data, &sender) => {}
                _ = stops.wait_for(|stops| *stops > 0) => {}
            }
            console.stop(DRAIN).await;
            Ok(())
        });
        let address = local(SocketAddr::new(listen.ip(), port));
        let token = token.map_or_default(|token| format!("\n  token: {token}"));
        started.ready.push(async move { Ok(format!("Console: http://{address}{token}")) }.boxed());
        Ok(())
    }
}

/// A token is required unless only this machine can connect.
fn login(listen: SocketAddr, data: &Path) -> anyhow::Result<(Login, Option<String>)> {
    if listen.ip().is_loopback() {
        return Ok((Login::Loopback, None));
    }
    let file = data.join("console-token");
    let token = token(&file)?;
    Ok((Login::Token(file), Some(token)))
}

async fn keep_current(shown: &[Shown], data: &Path, fleet: &watch::Sender<Fleet>) {
    let http = http();
    let mut histories: Vec<_> = shown.iter().map(|_| History::default()).collect();
    loop {
        let mut observations = Vec::new();
        for (resource, history) in shown.iter().zip(&mut histories) {
            observations.push(resource.now(&http, data, history));
        }
        let resources = join_all(observations).await;
        fleet.send_replace(Fleet { resources, problem: None });
        tokio::time::sleep(EVERY).await;
    }
}

pub(super) fn http() -> reqwest::Client {
    quartet_client::http().build().unwrap_or_default()
}

pub(super) async fn is_ready(http: &reqwest::Client, member: &Member) -> bool {
    let answer = http.get(format!("{}/readyz", member.url)).timeout(READY_TIMEOUT).send().await;
    answer.is_ok_and(|answer| answer.status().is_success())
}

impl Shown {
    fn new(name: &str, detail: Detail, topology: String) -> Self {
        Self {
            name: name.to_owned(),
            created_at: Timestamp::now(),
            detail,
            topology,
            s3: None,
            redis: None,
            database: watch::Sender::default(),
        }
    }

    /// A cluster with HTTP members.
    pub(super) fn members(name: &str, members: Vec<Member>, detail: fn(Members) -> Detail) -> Self {
        let clients = members.first().map_or_default(|member| member.url.clone());
        Self::new(
            name,
            detail(Members { clients, members, credentials: quartet_client::Credentials::default() }),
            String::new(),
        )
    }

    /// A database. Its state comes from the topology.
    pub(super) fn database(spec: &Spec, address: SocketAddr, access: &Access) -> Self {
        let database = spec.first_login().map(|(user, password, database)| Database {
            ca: None,
            host: address.ip().to_string(),
            port: address.port(),
            user,
            password,
            name: database,
        });
        let settings = spec.settings();
        let table = settings.tables.first();
        let table = table.map(|table| Table { name: table.table.clone(), column: table.column.clone() });
        let apply_delay_ms = spec.apply_delay_ms();
        let reads_from_replicas = settings.reads.from == Source::Replica;
        let topology = access.members.first().map_or_default(|member| format!("http://{member}"));
        let routers = vec![Member { name: format!("{}-router-0", spec.name), url: topology.clone() }];
        let detail =
            Sharded { shards: Vec::new(), routers, table, apply_delay_ms, reads_from_replicas, database };
        Self::new(&spec.name, Detail::ShardedDatabase(detail), topology)
    }

    fn summary(&self, data: &Path) -> Summary {
        let mut summary = Summary { preview: self.database.borrow().preview.clone(), ..Summary::default() };
        let mut addresses = Vec::new();
        match &self.detail {
            Detail::SyncCluster(members) => addresses.push(("HTTP, SQS", members.clients.clone())),
            Detail::StorageCluster(members) => addresses.push(("HTTP", members.clients.clone())),
            Detail::ShardedDatabase(Sharded {
                database: Some(Database { host, port, user, name, .. }),
                ..
            }) => {
                let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
                addresses.push(("Router", format!("postgresql://{user}@{host}:{port}/{name}")));
                summary.databases.push(name.clone());
                summary.volumes.extend(disk_usage(data));
            }
            Detail::ShardedDatabase(_) | Detail::GaleraCluster(_) => {}
        }
        addresses.extend(self.redis.map(|address| ("Redis", format!("redis://{address}"))));
        addresses.extend(self.s3.as_ref().map(|s3| ("S3", format!("http://{}", s3.address))));
        let endpoint = |(protocol, address): (&str, _)| Endpoint {
            protocol: protocol.into(),
            address,
            secrets: Vec::new(),
        };
        Summary { endpoints: addresses.into_iter().map(endpoint).collect(), ..summary }
    }

    async fn now(&self, http: &reqwest::Client, data: &Path, history: &mut History) -> Resource {
        let mut detail = self.detail.clone();
        let (ready, all, why) = match &mut detail {
            Detail::SyncCluster(Members { members, .. })
            | Detail::StorageCluster(Members { members, .. }) => {
                let asked = join_all(members.iter().map(|member| is_ready(http, member))).await;
                for (member, is_up) in members.iter().zip(&asked) {
                    history.observe_member(&member.name, *is_up, Timestamp::now());
                }
                let away = members.iter().zip(asked).filter(|(_, ready)| !ready);
                let away: Vec<_> = away.map(|(member, _)| member.name.as_str()).collect();
                (members.len() - away.len(), members.len(), format!("Not ready: {}", away.join(", ")))
            }
            Detail::ShardedDatabase(sharded) => {
                let topology = database::topology(http, &self.topology).await.unwrap_or_default();
                let state = self.database.borrow().clone();
                let generation = state.generation(&topology);
                sharded.shards = shards(&self.name, generation, &topology);
                let serving: Vec<_> = state
                    .instances
                    .iter()
                    .filter(|instance| instance.shard / SHARD_IDS == generation)
                    .collect();
                observe_crashes(history, &self.name, &serving);
                observe_shards(history, &sharded.shards);
                let instances = sharded.shards.iter().flat_map(|shard| &shard.instances);
                let ready = instances.filter(|instance| is_running(instance)).count();
                let waits = topology.shards.iter().filter(|shard| shard.primary.is_none());
                let why = waits.map(|shard| {
                    let message = shard.message.as_deref().unwrap_or("an instance is not there yet");
                    format!("Shard {} has no primary: {message}", shard.shard)
                });
                let why: Vec<_> = why.collect();
                (
                    ready,
                    serving.len(),
                    if why.is_empty() { "Some instances do not run.".into() } else { why.join(" ") },
                )
            }
            Detail::GaleraCluster(_) => (0, 0, String::new()),
        };
        let is_ready = ready == all && ready > 0;
        Resource {
            namespace: NAMESPACE.into(),
            name: self.name.clone(),
            ready: is_ready,
            reason: if is_ready { "Ready" } else { "MembersUnready" }.into(),
            message: if is_ready { String::new() } else { why },
            members: format!("{ready}/{all}"),
            version: env!("CARGO_PKG_VERSION").into(),
            created_at: Some(self.created_at),
            backups: None,
            s3: self.s3.clone(),
            summary: Summary {
                outages: history.outages(),
                history: history.incidents(),
                ..self.summary(data)
            },
            detail,
        }
    }
}

fn is_running(instance: &Instance) -> bool {
    instance.role != "Stopped"
}

/// A server can be back before the topology has noticed its crash.
fn observe_crashes(history: &mut History, name: &str, instances: &[&quartet_postgres::Options]) {
    for instance in instances {
        if let Some(crash) = instance.backups.journal().report().last_failure {
            let name = format!("{name}-{}-{}", shard_name(instance.shard), instance.ordinal);
            history.observe_crash(&name, crash.at, crash.message);
        }
    }
}

fn observe_shards(history: &mut History, shards: &[Shard]) {
    let now = Timestamp::now();
    for shard in shards {
        for instance in &shard.instances {
            history.observe_member(&instance.name, is_running(instance), now);
        }
        if let Some(primary) = &shard.primary {
            history.observe_primary(&shard.name, primary, shard.term, now);
        }
    }

    // Without shards, the topology has not answered.
    if !shards.is_empty() {
        let instances = || shards.iter().flat_map(|shard| &shard.instances);
        history.retain_members(|name| instances().any(|instance| instance.name == name));
    }
}

/// All instances of a database share the file system of `data`.
fn disk_usage(data: &Path) -> Option<Usage> {
    let disk = rustix::fs::statvfs(data).ok()?;
    let used = disk.f_blocks.saturating_sub(disk.f_bfree);
    let percent = (used * 100).checked_div(used + disk.f_bavail)?;
    Some(Usage { what: "Disk".into(), member: "this machine".into(), percent })
}

fn shards(name: &str, generation: u32, topology: &Topology) -> Vec<Shard> {
    let shard = |shard: &database::Shard| {
        let name = format!("{name}-{}", shard_name(generation * SHARD_IDS + shard.shard));
        let newest = shard.instances.iter().map(|instance| instance.received).max().unwrap_or_default();
        let instance = |instance: &database::Instance| Instance {
            name: format!("{name}-{}", instance.ordinal),
            role: format!("{:?}", instance.role),
            received: Some(instance.received.to_string()),
            lag_bytes: match instance.role {
                Role::Primary => Some(0),
                Role::Standby if instance.replayed.0 > 0 => {
                    Some(newest.0.saturating_sub(instance.replayed.0))
                }
                // A server that does not run has no position.
                Role::Standby | Role::Stopped => None,
            },
        };
        Shard {
            primary: shard.primary.map(|ordinal| format!("{name}-{ordinal}")),
            term: shard.term,
            instances: shard.instances.iter().map(instance).collect(),
            name,
        }
    };
    topology.shards.iter().map(shard).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_what_a_running_replica_has_not_applied() {
        let instance = |role: &str, received: &str, replayed: &str| {
            serde_json::json!({"ordinal": 0, "address": "", "role": role, "timeline": 1, "received": received,
                "replayed": replayed, "streaming": false, "heardMsAgo": 0})
        };
        let instances = [
            instance("primary", "0/20", "0/0"),
            instance("standby", "0/20", "0/10"),
            instance("stopped", "0/0", "0/0"),
        ];
        let topology = serde_json::json!({"shards": [{"shard": 0, "term": 1, "instances": instances}]});

        let shown = shards("store", 2, &serde_json::from_value(topology).unwrap());
        let lags: Vec<_> = shown[0].instances.iter().map(|instance| instance.lag_bytes).collect();
        assert_eq!(lags, [Some(0), Some(16), None]);
        assert_eq!(shown[0].instances[0].name, "store-g2-0-0");
    }

    #[test]
    fn the_console_has_an_address_or_is_off() {
        assert!(matches!(place(" OFF "), Ok(Place::Off)));
        assert!(matches!(place("127.0.0.1:0"), Ok(Place::At(_))));
        assert!(place("8080").unwrap_err().contains("127.0.0.1:8080"));
    }
}
