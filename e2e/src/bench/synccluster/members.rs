//! Runs members as local processes. Except for Redis, all sync their data to the same disk before they acknowledge.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use quartet_client::security::CA;
use quartet_client::status::Status;
use quartet_security::Security;
use quartet_test_support::{Cluster, Founder, Link, Place, Process, free_port, loopback};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::super::http::Connection;
use super::super::rates::Client as _;
use super::super::resp::Redis;
use super::super::{processor, settings, tls};
use super::clients::{Client, Protocol, Work};
use super::jetstream::JetStream;
use crate::machine::rust;
use crate::machine::tools::{self, Need};
use crate::paths::Paths;
use crate::progress::Progress;
use crate::wait::until;

const START_DEADLINE: Duration = Duration::from_mins(1);
/// JetStream does not answer until it has a leader.
const ANSWER_DEADLINE: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum System {
    /// The defaults of a resource: one partition, a token, and TLS between members.
    Quartet,
    /// Without a token or TLS, as etcd and JetStream run here.
    QuartetOpen,
    /// TLS is also required of clients.
    QuartetTls,
    EightPartitions,
    Etcd,
    JetStream,
    /// It needs a password, and has no persistence.
    Redis,
    /// It needs a password, and syncs every write.
    SyncingRedis,
}

#[derive(Clone, Debug)]
pub(super) struct Program {
    pub(super) system: System,
    pub(super) path: PathBuf,
    /// Quartet's options for its cache. Other systems ignore them.
    pub(super) cache: &'static [&'static str],
}

/// Killed when dropped.
pub(super) struct Members {
    system: System,
    folder: PathBuf,
    /// The TLS settings of the clients.
    security: Security,
    ports: Vec<Ports>,
    processes: Vec<Process>,
}

#[derive(Clone, Copy)]
struct Ports {
    client: SocketAddr,
    redis: SocketAddr,
}

impl System {
    pub(super) fn members(self) -> usize {
        if matches!(self, Self::Redis | Self::SyncingRedis) { 1 } else { 3 }
    }

    pub(super) fn is_quartet(self) -> bool {
        matches!(self, Self::Quartet | Self::QuartetOpen | Self::QuartetTls | Self::EightPartitions)
    }

    fn needs_token(self) -> bool {
        !matches!(self, Self::QuartetOpen | Self::Etcd | Self::JetStream)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Quartet => "quartet",
            Self::QuartetTls => "quartet-tls",
            Self::QuartetOpen => "quartet-open",
            Self::EightPartitions => "eight-partitions",
            Self::Etcd => "etcd",
            Self::JetStream => "jetstream",
            Self::Redis => "redis",
            Self::SyncingRedis => "syncing-redis",
        }
    }

    /// Builds or installs its program.
    pub(super) async fn program(self, paths: &Paths, progress: &Progress) -> Result<Program> {
        let tool = match self {
            Self::Quartet | Self::QuartetOpen | Self::QuartetTls | Self::EightPartitions => {
                let path = settings::node(progress, rust::node(paths, rust::RELEASE)).await?;
                return Ok(Program { system: self, path, cache: &[] });
            }
            Self::Etcd => "etcd",
            Self::JetStream => "nats-server",
            Self::Redis | Self::SyncingRedis => "redis-server",
        };
        tools::ensure(paths, progress, Need::Only(tool)).await?;
        Ok(Program { system: self, path: tools::path(paths, tool).canonicalize()?, cache: &[] })
    }
}

impl Members {
    /// Starts this number of members in an empty folder and waits until all serve.
    pub(super) async fn start(count: usize, program: &Program, folder: &Path) -> Result<Self> {
        Self::start_behind(count, program, folder, None).await
    }

    /// The members of Quartet reach each other through the link.
    pub(super) async fn start_behind(
        count: usize,
        program: &Program,
        folder: &Path,
        link: Option<&mut Link>,
    ) -> Result<Self> {
        let place = Place::empty(&program.path, folder)?;
        let with_tls = tls::certificates(folder)?;
        let security = if program.system == System::QuartetTls { with_tls } else { Security::default() };

        let (ports, processes) = match program.system {
            System::Quartet => program.quartet(count, &place, &[tls::DEFAULTS], link).await,
            System::QuartetOpen => program.quartet(count, &place, &[], link).await,
            System::QuartetTls => program.quartet(count, &place, &[tls::REQUIRED], link).await,
            System::EightPartitions => {
                program.quartet(count, &place, &[tls::DEFAULTS, "--partitions 8"], link).await
            }
            _ => program.peer(count, folder)?,
        };
        let mut members = Self { system: program.system, folder: place.folder, security, ports, processes };

        members.processes.iter_mut().for_each(Process::start);
        for index in 0..count {
            members.wait_serving(index).await?;
        }
        Ok(members)
    }

    pub(super) fn system(&self) -> System {
        self.system
    }

    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        self.ports.iter().map(|ports| ports.client).collect()
    }

    /// A client of the member whose turn it is.
    pub(super) async fn client(&self, turn: usize, work: Work, number: usize) -> Result<Client> {
        let index = turn % self.ports.len();
        let protocol = match (self.system(), work) {
            (_, Work::Count(_)) => Protocol::Redis(Redis::log_in(self.ports[index].redis).await?),
            (System::JetStream, _) => Protocol::JetStream(JetStream::open(self.ports[index].client).await?),
            (system, _) if system.is_quartet() => Protocol::Quartet(self.connect(index).await?),
            (system, _) => bail!("{} is measured with its own client", system.name()),
        };
        Ok(Client::new(protocol, work, number))
    }

    /// The status of Quartet, as its first member has it.
    pub(super) async fn status(&self) -> Result<Status> {
        Ok(serde_json::from_slice(&self.connect(0).await?.get("/status").await?.1)?)
    }

    async fn connect(&self, index: usize) -> Result<Connection> {
        let connection = Connection::secured(self.ports[index].client, &self.security).await?;
        Ok(if self.system.needs_token() { connection.with_token(tls::TOKEN) } else { connection })
    }

    /// For Quartet, a member that does not lead the first partition, as for most clients of a Service.
    pub(super) async fn redis_address(&self) -> Result<SocketAddr> {
        if !self.system.is_quartet() {
            return Ok(self.ports[0].redis);
        }
        let leader = self.status().await?.partitions[0].leader.context("the partition has no leader")?;
        Ok(self.ports[(usize::from(leader) + 1) % self.ports.len()].redis)
    }

    /// The options that connect the tools of Redis to [`Self::redis_address`].
    pub(super) async fn redis_options(&self) -> Result<Vec<OsString>> {
        let port = self.redis_address().await?.port().to_string();
        let mut options = Vec::from(["-h", "127.0.0.1", "-p", &port].map(OsString::from));
        if self.system.needs_token() {
            options.extend(["-a".into(), tls::TOKEN.into()]);
        }
        if self.system() == System::QuartetTls {
            options.extend(["--tls".into(), "--cacert".into(), self.folder.join(CA).into()]);
        }
        Ok(options)
    }

    /// The CPU time that all members have used, in seconds.
    pub(super) fn cpu_seconds(&self) -> Result<f64> {
        (0..self.processes.len()).map(|index| processor::of_process(&self.process_folder(index)?)).sum()
    }

    pub(super) fn process_folder(&self, index: usize) -> Result<PathBuf> {
        processor::folder(&self.processes[index])
    }

    /// Sends SIGKILL to the member with this index.
    pub(super) fn kill(&mut self, index: usize) {
        self.processes[index].kill();
    }

    /// Restarts the member with its data and waits until it serves.
    pub(super) async fn restart(&mut self, index: usize) -> Result<()> {
        self.start_again(index);
        self.wait_serving(index).await
    }

    pub(super) fn start_again(&mut self, index: usize) {
        self.processes[index].start();
    }

    async fn wait_serving(&self, index: usize) -> Result<()> {
        let serves = async || {
            let Ports { client, redis } = self.ports[index];
            match self.system() {
                System::Quartet | System::QuartetOpen | System::QuartetTls | System::EightPartitions => {
                    // Until then, leaders move.
                    self.check_ready(index).await?;
                    self.client(index, Work::Lock, 0).await?.operate().await
                }
                System::Etcd => self.check_ready(index).await,
                System::Redis | System::SyncingRedis => Ok(TcpStream::connect(redis).await.map(drop)?),
                System::JetStream => {
                    let mut stream = JetStream::open(client).await?;
                    stream.create_stream().await?;
                    stream.purge().await
                }
            }
        };
        let what = format!("member {index} to serve ({}/{index}.log)", self.folder.display());
        until(&what, START_DEADLINE, async || timeout(ANSWER_DEADLINE, serves()).await?).await
    }

    async fn check_ready(&self, index: usize) -> Result<()> {
        let (status, _) = self.connect(index).await?.get("/readyz").await?;
        ensure!(status == 200, "it is not ready");
        Ok(())
    }
}

impl Program {
    /// The members do not run yet.
    async fn quartet(
        &self,
        count: usize,
        place: &Place,
        options: &[&str],
        link: Option<&mut Link>,
    ) -> (Vec<Ports>, Vec<Process>) {
        let role = [&["sync --queue-max-bytes 2Gi"], options, self.cache].concat().join(" ");
        let role: Vec<_> = role.split_whitespace().collect();
        let mut cluster = Cluster::stopped_at(place, &role, count, Founder::Peers);

        if let Some(link) = link {
            for member in 0..count {
                cluster.relay_raft(member, link).await;
            }
        }

        let ports = |member: usize| Ports {
            client: loopback(cluster.http[member]),
            redis: loopback(cluster.redis[member]),
        };
        ((0..count).map(ports).collect(), cluster.members)
    }

    /// The members of a system that Quartet is compared with. They do not run yet.
    fn peer(&self, count: usize, folder: &Path) -> Result<(Vec<Ports>, Vec<Process>)> {
        let address = || loopback(free_port());
        let ports: Vec<_> = (0..count).map(|_| Ports { client: address(), redis: address() }).collect();
        let peers: Vec<_> = (0..count).map(|_| address()).collect();

        let process = |index: usize| {
            let mut command = Command::new(&self.path);
            let arguments = self.peer_arguments(index, ports[index], &peers, folder)?;
            command.args(arguments.split(' ')).current_dir(folder);
            Ok(Process::logged(command, folder.join(format!("{index}.log"))))
        };
        let processes = (0..count).map(process).collect::<Result<_>>()?;
        Ok((ports, processes))
    }

    /// Paths are relative to the folder. `peers`: where the members reach each other.
    fn peer_arguments(
        &self,
        index: usize,
        ports: Ports,
        peers: &[SocketAddr],
        folder: &Path,
    ) -> Result<String> {
        let Ports { client, redis } = ports;
        let peer = peers[index];
        let all = |entry: fn(usize, SocketAddr) -> String| {
            let each = peers.iter().enumerate().map(|(at, peer)| entry(at, *peer));
            each.collect::<Vec<_>>().join(",")
        };

        Ok(match self.system {
            System::Etcd => format!(
                "--name {index} --initial-cluster {} --log-level warn \
                 --initial-advertise-peer-urls http://{peer} --listen-peer-urls http://{peer} \
                 --advertise-client-urls http://{client} --listen-client-urls http://{client} --data-dir {index}",
                all(|at, peer| format!("{at}=http://{peer}"))
            ),
            System::JetStream => {
                let settings = format!(
                    "server_name: n{index}\nlisten: '{client}'\n\
                     jetstream {{store_dir: '{index}', sync_interval: always}}\n\
                     cluster {{name: bench, listen: '{peer}', routes: [{}]}}\n",
                    all(|_, peer| format!("'nats://{peer}'"))
                );
                std::fs::write(folder.join(format!("{index}.conf")), settings)?;
                format!("--config {index}.conf")
            }
            // The last argument is empty: no snapshots.
            System::SyncingRedis => format!(
                "--bind 127.0.0.1 --port {} --requirepass {} --appendonly yes --appendfsync always --save ",
                redis.port(),
                tls::TOKEN
            ),
            _ => format!("--bind 127.0.0.1 --port {} --requirepass {} --save ", redis.port(), tls::TOKEN),
        })
    }
}
