//! Runs members as local processes. Except for Redis, all sync their data to the same disk before they acknowledge.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quartet_client::SyncClient;
use quartet_client::security::CA;
use quartet_security::Security;
use quartet_test_support::{Link, free_port, loopback};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::super::http::Connection;
use super::super::rates::Client as _;
use super::super::{processor, settings, tls};
use super::clients::{Client, Work};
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
    Quartet,
    /// TLS is required, of clients and members.
    QuartetTls,
    /// Quartet with `partitions: 1`.
    OnePartition,
    Etcd,
    JetStream,
    Redis,
    /// It syncs every write.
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
    program: Program,
    folder: PathBuf,
    /// The TLS settings of the clients.
    security: Security,
    ports: Vec<Ports>,
    processes: Vec<Child>,
}

#[derive(Clone, Copy)]
struct Ports {
    client: SocketAddr,
    peer: SocketAddr,
    /// Where other members of Quartet reach `peer`.
    advertised: SocketAddr,
    redis: SocketAddr,
}

impl System {
    pub(super) fn members(self) -> usize {
        if matches!(self, Self::Redis | Self::SyncingRedis) { 1 } else { 3 }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Quartet => "quartet",
            Self::QuartetTls => "quartet-tls",
            Self::OnePartition => "one-partition",
            Self::Etcd => "etcd",
            Self::JetStream => "jetstream",
            Self::Redis => "redis",
            Self::SyncingRedis => "syncing-redis",
        }
    }

    /// Builds or installs its program.
    pub(super) async fn program(self, paths: &Paths, progress: &Progress) -> Result<Program> {
        let tool = match self {
            Self::Quartet | Self::QuartetTls | Self::OnePartition => {
                let path = settings::node(progress, rust::node(paths, rust::RELEASE)).await?;
                let cache: &[_] = match self {
                    Self::OnePartition => &["--cache-max-bytes 192Mi", "--durable-keys durable:*"],
                    _ => &[],
                };
                return Ok(Program { system: self, path, cache });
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
        mut link: Option<&mut Link>,
    ) -> Result<Self> {
        if folder.exists() {
            std::fs::remove_dir_all(folder).with_context(|| format!("empty {}", folder.display()))?;
        }
        std::fs::create_dir_all(folder)?;

        let mut ports = Vec::new();
        for _ in 0..count {
            let [client, peer, redis] = std::array::from_fn(|_| loopback(free_port()));
            let advertised = match &mut link {
                Some(link) => link.to(peer).await,
                None => peer,
            };
            ports.push(Ports { client, peer, advertised, redis });
        }

        let is_secured = program.system == System::QuartetTls;
        let mut members = Self {
            program: program.clone(),
            folder: folder.to_owned(),
            security: if is_secured { tls::certificates(folder)? } else { Security::default() },
            ports,
            processes: Vec::new(),
        };
        members.processes = (0..count).map(|index| members.spawn(index)).collect::<Result<_>>()?;
        for index in 0..count {
            members.wait_serving(index).await?;
        }
        Ok(members)
    }

    pub(super) fn system(&self) -> System {
        self.program.system
    }

    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        self.ports.iter().map(|ports| ports.client).collect()
    }

    /// A client of the member whose turn it is.
    pub(super) async fn client(&self, turn: usize, work: Work, number: usize) -> Result<Client> {
        let address = self.ports[turn % self.ports.len()].client;
        Client::open(self.system(), address, &self.security, work, number).await
    }

    /// The first member. With one partition it is a follower, as for most clients of a Service.
    pub(super) async fn redis_address(&self) -> Result<SocketAddr> {
        if self.system() != System::OnePartition {
            return Ok(self.ports[0].redis);
        }
        let status = SyncClient::new(&format!("http://{}", self.ports[0].client))?.status().await?;
        let leader = status.partitions[0].leader.context("the partition has no leader")?;
        Ok(self.ports[(usize::from(leader) + 1) % self.ports.len()].redis)
    }

    /// The options that connect the tools of Redis to [`Self::redis_address`].
    pub(super) async fn redis_options(&self) -> Result<Vec<OsString>> {
        let port = self.redis_address().await?.port().to_string();
        let mut options = Vec::from(["-h", "127.0.0.1", "-p", &port].map(OsString::from));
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
        Ok(format!("/proc/{}", self.processes[index].id().context("a member has ended")?).into())
    }

    /// Sends SIGKILL to the member with this index.
    pub(super) async fn kill(&mut self, index: usize) -> Result<()> {
        self.processes[index].kill().await.context("kill a member")
    }

    /// Restarts the member with its data and waits until it serves.
    pub(super) async fn restart(&mut self, index: usize) -> Result<()> {
        self.start_again(index)?;
        self.wait_serving(index).await
    }

    pub(super) fn start_again(&mut self, index: usize) -> Result<()> {
        self.processes[index] = self.spawn(index)?;
        Ok(())
    }

    async fn wait_serving(&self, index: usize) -> Result<()> {
        let serves = async || {
            let Ports { client, redis, .. } = self.ports[index];
            match self.system() {
                System::Quartet | System::QuartetTls | System::OnePartition => {
                    // Until then, leaders move.
                    self.check_ready(client).await?;
                    self.client(index, Work::Lock, 0).await?.operate().await
                }
                System::Etcd => self.check_ready(client).await,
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

    async fn check_ready(&self, member: SocketAddr) -> Result<()> {
        let (status, _) = Connection::secured(member, &self.security).await?.get("/readyz").await?;
        ensure!(status == 200, "it is not ready");
        Ok(())
    }

    fn spawn(&self, index: usize) -> Result<Child> {
        let log = self.folder.join(format!("{index}.log"));
        let log = std::fs::OpenOptions::new().create(true).append(true).open(log)?;
        let mut command = Command::new(&self.program.path);
        command.args(self.arguments(index)?.split(' ')).current_dir(&self.folder);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        command.kill_on_drop(true).spawn().with_context(|| format!("start {}", self.program.path.display()))
    }

    /// Paths are relative to the folder.
    fn arguments(&self, index: usize) -> Result<String> {
        let Ports { client, peer, redis, .. } = self.ports[index];
        let all = |entry: fn(usize, SocketAddr) -> String| {
            let each = self.ports.iter().enumerate().map(|(at, ports)| entry(at, ports.advertised));
            each.collect::<Vec<_>>().join(",")
        };
        let quartet = format!(
            "sync --id {index} --peers {} --http {client} --listen {peer} --redis {redis} --queue-max-bytes 2Gi \
             --data {index}",
            all(|at, peer| format!("{at}={peer}"))
        );
        let quartet = [&[quartet.as_str()], self.program.cache].concat().join(" ");
        Ok(match self.system() {
            System::Quartet => quartet,
            System::QuartetTls => quartet + " --tls . --tls-mode required",
            System::OnePartition => quartet + " --partitions 1",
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
                std::fs::write(self.folder.join(format!("{index}.conf")), settings)?;
                format!("--config {index}.conf")
            }
            // The last argument is empty: no snapshots.
            System::Redis => format!("--bind 127.0.0.1 --port {} --save ", redis.port()),
            System::SyncingRedis => format!(
                "--bind 127.0.0.1 --port {} --appendonly yes --appendfsync always --save ",
                redis.port()
            ),
        })
    }
}
