//! The proxy's main loop, from start to shutdown.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::{Duration, Instant};

use futures::future::join_all;
use quartet_client::galera::CHECK_PORT;
use quartet_serve::server::{Bounded, ListenError, Server as HttpServer};
use rustix::process::{Resource, getrlimit};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Interval, MissedTickBehavior};

use super::addresses::Search;
use super::config::{Config, POOL, WRITER, first_states, server_name};
use super::control;
use super::failures::Failures;
use super::haproxy::{self, Files, Haproxy};
use super::inputs::{self, Inputs};
use super::state::{Server, State, Statistics};
use super::{Options, addresses, judge, service};
use crate::error::chain;
use crate::run::LAST_ANSWERS;

/// How often HAProxy's statistics are read. Clients must not reach an unavailable member for longer than a second.
const POLL_INTERVAL: Duration = Duration::from_millis(90);
/// The same while there are old workers, which run no health checks.
const POLL_INTERVAL_RELOADED: Duration = Duration::from_millis(50);
/// How often settings and addresses are checked.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
const FIRST_CHECKS_INTERVAL: Duration = Duration::from_millis(50);
/// Checks that have not completed by then never will.
const FIRST_CHECKS_DEADLINE: Duration = Duration::from_secs(5);
/// During shutdown the proxy accepts clients until no new one has connected for this time. Nodes need a while to stop
/// routing clients to it, more than 2 s if their CPUs are busy (measured). Afterwards members close the connections
/// through this proxy, and clients reconnect through another one.
const QUIET: Duration = Duration::from_secs(5);
/// Members forget after a second that the proxy is shutting down.
const DRAIN_NOTICE_INTERVAL: Duration = Duration::from_millis(300);
const DRAIN_DEADLINE: Duration = Duration::from_secs(30);
const THREADS_MAX: usize = 4;
const CONNECTIONS_MAX: u64 = 4000;
/// For the manager's own port, which serves only probes and metrics.
const HTTP_CONNECTIONS_MAX: usize = 64;
/// Files that HAProxy opens in addition to its connections.
const OTHER_FILES: u64 = 200;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read the operator's settings")]
    Inputs(#[from] inputs::Error),
    #[error(transparent)]
    Haproxy(#[from] haproxy::Error),
    #[error("HAProxy exited unexpectedly: {0}")]
    Ended(std::process::ExitStatus),
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error("cannot create an HTTP client")]
    Client(#[from] reqwest::Error),
}

/// `stops`: the number of stop signals so far. The first one starts a graceful shutdown, the second one ends it.
pub async fn run(options: Options, mut stops: watch::Receiver<u32>) -> Result<(), Error> {
    let listener = Bounded::bind(options.http, HTTP_CONNECTIONS_MAX).await?;
    let (state, published) = watch::channel(State::default());
    let http = HttpServer::start(listener, service::router(published));
    let ended = tokio::select! {
        ended = manage(options, state, stops.clone()) => ended,
        () = stop_requested(&mut stops, 2) => Ok(()),
    };
    http.stop(LAST_ANSWERS).await;
    ended
}

async fn manage(
    options: Options,
    state: watch::Sender<State>,
    mut stops: watch::Receiver<u32>,
) -> Result<(), Error> {
    let mut proxy = tokio::select! {
        started = Proxy::start(options, state) => started?,
        () = stop_requested(&mut stops, 1) => return Ok(()),
    };
    proxy.work(&mut stops).await?;
    proxy.drain().await?;
    Ok(proxy.haproxy.stop().await?)
}

/// Waits for this many stop signals, or until no more can come.
async fn stop_requested(stops: &mut watch::Receiver<u32>, times: u32) {
    let _ = stops.wait_for(|stops| *stops >= times).await;
}

struct Proxy {
    options: Options,
    inputs: Inputs,
    /// Last known addresses of the members, by ordinal.
    addresses: Vec<Option<IpAddr>>,
    /// The number of members in HAProxy's configuration. A new member is added only when its address is known, because
    /// HAProxy assumes that it is healthy until its first check has failed.
    configured: usize,
    http: reqwest::Client,
    haproxy: Haproxy,
    /// HAProxy's current configuration.
    applied: String,
    /// The last configuration that HAProxy rejected.
    refused: Option<String>,
    /// Searches for addresses run in the background, because DNS may not respond.
    searches: JoinSet<Vec<(usize, IpAddr)>>,
    /// The servers to which an old worker's connections have been closed, by its PID.
    closed: BTreeMap<u32, BTreeSet<String>>,
    failures: Failures,
    state: watch::Sender<State>,
}

impl Proxy {
    /// Returns when clients are accepted.
    async fn start(options: Options, state: watch::Sender<State>) -> Result<Self, Error> {
        let inputs = Inputs::read(&options.settings, &options.credentials)?;
        let hosts = &inputs.settings.members;
        let mut addresses = addresses::saved(&options.run_dir, &inputs.settings);
        let all: Vec<_> = (0..hosts.len()).collect();
        for (ordinal, address) in addresses::resolve(hosts, &all).await {
            addresses[ordinal] = Some(address);
        }
        let configured = addresses.len();
        let applied = render(&options, &inputs, &addresses, false);
        let files = Files { program: options.haproxy.clone(), dir: options.run_dir.clone() };
        let haproxy = Haproxy::start(files, &applied, &first_states(&inputs.settings, &addresses)).await?;
        let http = quartet_client::http().build()?;
        let mut proxy = Self {
            options,
            inputs,
            addresses,
            configured,
            http,
            haproxy,
            applied,
            refused: None,
            searches: JoinSet::new(),
            closed: BTreeMap::new(),
            failures: Failures::default(),
            state,
        };
        proxy.save_addresses();
        proxy.wait_for_first_checks().await;
        let listening = proxy.desired();
        proxy.haproxy.reload(&listening).await?;
        proxy.applied = listening;
        proxy.state.send_modify(|state| state.listens = true);
        tracing::info!(members = proxy.addresses.len(), "accepting clients");
        Ok(proxy)
    }

    async fn wait_for_first_checks(&mut self) {
        let since = Instant::now();
        while since.elapsed() < FIRST_CHECKS_DEADLINE {
            let statistics = self.haproxy.control().statistics().await;
            if statistics.is_ok_and(|seen| judge::all_checked(&seen.servers)) {
                break;
            }
            tokio::time::sleep(FIRST_CHECKS_INTERVAL).await;
        }
    }

    /// Runs until a stop signal arrives.
    async fn work(&mut self, stops: &mut watch::Receiver<u32>) -> Result<(), Error> {
        let (mut poll, mut update) = (every(POLL_INTERVAL), every(UPDATE_INTERVAL));
        loop {
            tokio::select! {
                () = stop_requested(stops, 1) => return Ok(()),
                ended = self.haproxy.ended() => return Err(Error::Ended(ended?)),
                _ = poll.tick() => self.poll(&mut poll).await,
                _ = update.tick() => self.update().await,
                Some(Ok(found)) = self.searches.join_next() => self.update_addresses(found).await,
            }
        }
    }

    /// Keeps serving until no new clients connect and all connections have ended, up to [`DRAIN_DEADLINE`]. HAProxy's
    /// own soft stop is not used, because it ends the health checks first, and leaves connections on unavailable
    /// members.
    async fn drain(&mut self) -> Result<(), Error> {
        self.state.send_modify(|state| state.stopping = true);
        let (since, mut poll) = (Instant::now(), every(POLL_INTERVAL));
        let (mut total, mut last_new) = (None, Instant::now());
        let reached = Cell::new(true);
        let members = self.addresses.iter().flatten().copied().collect();
        let mut notices = pin!(announce_drain(self.http.clone(), members, &reached));
        while since.elapsed() < DRAIN_DEADLINE {
            tokio::select! {
                ended = self.haproxy.ended() => return Err(Error::Ended(ended?)),
                _ = poll.tick() => self.poll(&mut poll).await,
                () = &mut notices => {}
            }
            let seen = self.state.borrow().seen.clone();
            let Some((_, Statistics { sessions, sessions_total, .. })) = seen else { continue };
            if total.replace(sessions_total) != Some(sessions_total) {
                last_new = Instant::now();
            }
            reached.set(last_new.elapsed() < QUIET);
            let old_workers = self.state.borrow().old_workers;
            if sessions == 0 && old_workers == 0 && !reached.get() {
                break;
            }
        }
        Ok(())
    }

    /// Reads HAProxy's statistics, and closes connections that must not continue.
    async fn poll(&mut self, interval: &mut Interval) {
        match self.poll_haproxy().await {
            Ok((seen, old_workers)) => {
                if old_workers > 0 {
                    interval.reset_after(POLL_INTERVAL_RELOADED);
                }
                self.state.send_modify(|state| {
                    state.seen = Some((Instant::now(), seen));
                    state.old_workers = old_workers;
                });
            }
            Err(error) => tracing::warn!(error = chain(&error), "cannot read the status of HAProxy"),
        }
    }

    async fn poll_haproxy(&mut self) -> Result<(Statistics, usize), control::Error> {
        let control = self.haproxy.control();
        let mut seen = control.statistics().await?;
        let refusing = judge::mark_refusing_down(&mut seen.servers);
        if !refusing.is_empty() {
            control.take_down(&refusing).await?;
        }
        let to_close = judge::to_close(&seen.servers);
        for server in to_close.iter().filter(|server| server.sessions > 0) {
            control.close_sessions(&server.path()).await?;
        }
        let old = control.processes().await?.old;
        self.closed.retain(|pid, _| old.contains(pid));
        let to_close: BTreeSet<_> = to_close.into_iter().map(Server::path).collect();
        for pid in &old {
            // Once per server is enough, because old workers get no new connections.
            if self.closed.get(pid).is_none_or(|closed| !to_close.is_subset(closed)) {
                control.close_old_sessions(*pid, &to_close).await?;
                self.closed.insert(*pid, to_close.clone());
            }
        }
        Ok((seen, old.len()))
    }

    /// Announces failed connections, applies changed settings, and starts a search for members that are not up.
    async fn update(&mut self) {
        if let Some((_, seen)) = &self.state.borrow().seen {
            self.failures.announce(
                &self.http,
                &self.inputs.settings,
                &self.addresses,
                &seen.failed_connections,
            );
        }

        let result = match Inputs::read(&self.options.settings, &self.options.credentials) {
            Ok(inputs) => self.apply(inputs).await,
            Err(error) => Err(chain(&error)),
        };
        self.state.send_if_modified(|state| {
            let refused = result.err();
            let is_new = state.refused != refused;
            if let (true, Some(error)) = (is_new, &refused) {
                tracing::error!(error, "invalid settings, keeping the previous ones");
            }
            state.refused = refused;
            is_new
        });
        if self.searches.is_empty() {
            let hosts = self.inputs.settings.members.clone();
            let names = (0..hosts.len()).map(|ordinal| server_name(&self.inputs.settings, ordinal));
            let state = self.state.borrow();
            let servers = state.seen.as_ref().map_or(&[][..], |(_, seen)| &seen.servers);
            let wanted = judge::not_up(servers, names);
            drop(state);
            if !wanted.is_empty() {
                let known = self.addresses.iter().flatten().copied().collect();
                let cluster_name = self.inputs.settings.cluster_name.clone();
                let search = Search { cluster_name, hosts, wanted, known, port: CHECK_PORT };
                let http = self.http.clone();
                self.searches.spawn(async move { search.run(&http).await });
            }
        }
    }

    /// Applies settings. Returns an error if HAProxy rejects them.
    async fn apply(&mut self, inputs: Inputs) -> Result<(), String> {
        let mut addresses = self.addresses.clone();
        addresses.resize(inputs.settings.members.len(), None);
        let found = addresses.iter().rposition(Option::is_some).map_or(0, |last| last + 1);
        let configured = found.max(self.configured.min(addresses.len()));
        let desired = render(&self.options, &inputs, &addresses[..configured], true);
        if desired == self.applied {
            (self.inputs, self.addresses, self.configured) = (inputs, addresses, configured);
            return Ok(());
        }
        if self.refused.as_ref() == Some(&desired) {
            return Err(self.state.borrow().refused.clone().unwrap_or_default());
        }
        match self.haproxy.reload(&desired).await {
            Ok(()) => {
                tracing::info!("applied new settings to HAProxy");
                (self.inputs, self.addresses, self.configured) = (inputs, addresses, configured);
                (self.applied, self.refused) = (desired, None);
                self.state.send_modify(|state| state.reloads += 1);
                Ok(())
            }
            Err(error) => {
                if matches!(error, haproxy::Error::Refused(_)) {
                    self.refused = Some(desired);
                }
                Err(chain(&error))
            }
        }
    }

    async fn update_addresses(&mut self, found: Vec<(usize, IpAddr)>) {
        for (ordinal, address) in found {
            let is_new = self.addresses.get(ordinal).is_some_and(|known| *known != Some(address));
            if !is_new {
                continue;
            }
            if ordinal >= self.configured {
                // The next update adds this new member to HAProxy's configuration.
                self.addresses[ordinal] = Some(address);
                self.save_addresses();
                continue;
            }
            let name = server_name(&self.inputs.settings, ordinal);
            match self.set_address(&name, address).await {
                Ok(()) => {
                    tracing::info!(member = name, %address, "the member's address has changed");
                    self.addresses[ordinal] = Some(address);
                    self.save_addresses();
                    self.applied = self.desired();
                }
                // The next search retries this.
                Err(error) => {
                    tracing::warn!(
                        member = name,
                        error = chain(&error),
                        "cannot update the address in HAProxy"
                    );
                }
            }
        }
    }

    fn save_addresses(&self) {
        if let Err(error) = addresses::save(&self.options.run_dir, &self.inputs.settings, &self.addresses) {
            tracing::warn!(%error, "cannot save the addresses of the members");
        }
    }

    async fn set_address(&self, name: &str, address: IpAddr) -> Result<(), control::Error> {
        for backend in [WRITER, POOL] {
            self.haproxy.control().set_address(&format!("{backend}/{name}"), address).await?;
        }
        Ok(())
    }

    fn desired(&self) -> String {
        render(&self.options, &self.inputs, &self.addresses[..self.configured], true)
    }
}

/// Notifies the members repeatedly that this proxy is shutting down. `reached`: new clients may still connect to it.
/// Once they no longer do, members close idle connections that came through it.
async fn announce_drain(http: reqwest::Client, members: Vec<IpAddr>, reached: &Cell<bool>) {
    let mut next = every(DRAIN_NOTICE_INTERVAL);
    loop {
        next.tick().await;
        join_all(members.iter().map(|member| {
            let (member, reached) = (SocketAddr::from((*member, CHECK_PORT)), reached.get());
            let url = format!("http://{member}/proxy/leaves?reached={reached}");
            http.post(url).timeout(DRAIN_NOTICE_INTERVAL).send()
        }))
        .await;
    }
}

fn render(options: &Options, inputs: &Inputs, addresses: &[Option<IpAddr>], listens: bool) -> String {
    let threads = std::thread::available_parallelism().map_or(1, |cpus| cpus.get().min(THREADS_MAX));
    let Inputs { settings, credentials } = inputs;
    let (credentials, run_dir) = (credentials.as_ref(), options.run_dir.as_path());
    let connections_max = connections_max();
    let listen_address = options.http.ip();
    Config { settings, addresses, credentials, run_dir, listen_address, threads, connections_max, listens }
        .render()
}

/// HAProxy does not start if this is more than the limit of open files allows. Each connection needs two.
fn connections_max() -> u64 {
    let files = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    (files.saturating_sub(OTHER_FILES) / 2).clamp(1, CONNECTIONS_MAX)
}

fn every(period: Duration) -> Interval {
    let mut interval = tokio::time::interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}
