//! Runs three servers of each store as local processes, with the bucket `bench`.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use quartet_client::storage::s3::{S3Key, S3Settings};
use quartet_security::Security;
use quartet_test_support::{Cluster, Founder, Place, Process, free_port, loopback};
use serde_json::json;

use super::super::{processor, tls};
use super::network::Network;
use super::{Body, S3};
use crate::wait::until;

const START_DEADLINE: Duration = Duration::from_mins(2);
const SERVERS: usize = 3;

/// Garage accepts only keys of this form.
pub fn key() -> S3Key {
    let (access_key_id, secret_access_key) = (format!("GK{}", "a".repeat(24)), "b".repeat(64));
    S3Key { access_key_id, secret_access_key, buckets: None, read_only: false }
}

/// Killed when dropped.
pub struct Store {
    pub(super) name: &'static str,
    pub s3: Vec<SocketAddr>,
    /// The addresses of Quartet's `/files`.
    pub(super) http: Vec<SocketAddr>,
    /// The TLS settings of the clients.
    pub(super) security: Security,
    program: PathBuf,
    folder: PathBuf,
    processes: Vec<Process>,
    /// None: the servers are on loopback.
    network: Option<Network>,
}

impl Store {
    /// With the defaults of a resource: a token, and TLS between members.
    pub(super) async fn quartet(program: &Path, data: &Path) -> Result<Self> {
        let store = Self::new("Quartet", program, data)?;
        tls::certificates(&store.folder)?;
        Self::members(store, &format!("--copies 3 {}", tls::DEFAULTS)).await
    }

    /// Without a token or TLS, as the servers of the other stores run among themselves here, except those of Garage.
    pub(super) async fn open_quartet(program: &Path, data: &Path, copies: u32) -> Result<Self> {
        Self::members(Self::new("Quartet-open", program, data)?, &format!("--copies {copies}")).await
    }

    /// TLS is required, of clients and members.
    pub(super) async fn quartet_with_tls(program: &Path, data: &Path) -> Result<Self> {
        let mut store = Self::new("Quartet-TLS", program, data)?;
        store.security = tls::certificates(&store.folder)?;
        Self::members(store, &format!("--copies 3 {}", tls::REQUIRED)).await
    }

    async fn members(mut store: Self, options: &str) -> Result<Self> {
        let place = Place { node: store.program.clone(), folder: store.folder.clone() };
        let role: Vec<_> = std::iter::once("storage").chain(options.split(' ')).collect();
        let mut cluster = Cluster::stopped_at(&place, &role, SERVERS, Founder::Peers);

        let settings = S3Settings { buckets: Vec::new(), keys: vec![key()] };
        std::fs::write(cluster.s3_settings(), serde_json::to_vec(&settings)?)?;
        cluster.set_variable("RUST_LOG", "warn");
        cluster.start_all();

        store.s3 = cluster.s3.iter().copied().map(loopback).collect();
        store.http = cluster.http.iter().copied().map(loopback).collect();
        store.processes = cluster.members;
        store.serving().await
    }

    /// An object is two data parts and one of parity, each on its own server.
    pub(super) async fn minio(program: &Path, data: &Path) -> Result<Self> {
        let mut store = Self::new("MinIO", program, data)?;
        let servers = u8::try_from(SERVERS)?;
        store.network = Some(Network::create(servers)?);
        store.s3 = (0..servers).map(|id| (Network::address(id), 9000).into()).collect();
        let drives =
            store.s3.iter().enumerate().map(|(id, at)| format!("http://{at}{}/{id}", store.folder.display()));
        let drives = drives.collect::<Vec<_>>().join(" ");
        for address in store.s3.clone() {
            store.start(&format!("server --quiet --address {address} {drives}"));
        }
        store.serving().await
    }

    /// The same parts on three drives of one server, without a network between them.
    pub(super) async fn minio_as_one_process(program: &Path, data: &Path) -> Result<Self> {
        let mut store = Self::new("MinIO-one-process", program, data)?;
        let [s3] = ports();
        let drives = format!("{}/{{0...{}}}", store.folder.display(), SERVERS - 1);
        store.start(&format!("server --quiet --address {} {drives}", s3[0]));
        store.s3 = vec![s3[0]];
        store.serving().await
    }

    /// One server, at another address of this machine than loopback.
    pub async fn single_minio(program: &Path, data: &Path, address: IpAddr) -> Result<Self> {
        let mut store = Self::new("MinIO", program, data)?;
        let address = TcpListener::bind((address, 0))?.local_addr()?;
        store.start(&format!("server --quiet --address {address} {}/0", store.folder.display()));
        store.s3 = vec![address];
        store.serving().await
    }

    /// Starts Garage with its syncs turned on.
    pub(super) async fn garage(program: &Path, data: &Path) -> Result<Self> {
        let mut store = Self::new("Garage", program, data)?;
        let [s3, rpc] = ports();
        for id in 0..SERVERS {
            let (secret, rpc) = ("c".repeat(64), rpc[id]);
            let settings = format!(
                "metadata_dir = '{id}/meta'\ndata_dir = '{id}/data'\nreplication_factor = 3\nmetadata_fsync = true\n\
                 data_fsync = true\nrpc_bind_addr = '{rpc}'\nrpc_public_addr = '{rpc}'\nrpc_secret = '{secret}'\n\
                 [s3_api]\ns3_region = 'us-east-1'\napi_bind_addr = '{}'\n",
                s3[id]
            );
            std::fs::write(store.folder.join(format!("{id}.toml")), settings)?;
            store.start(&format!("-c {id}.toml server"));
        }
        for id in 0..SERVERS {
            let node = store.ask(&format!("-c {id}.toml node id -q")).await?;
            if id > 0 {
                store.ask(&format!("-c 0.toml node connect {node}")).await?;
            }
            store.ask(&format!("-c 0.toml layout assign -z {id} -c 100G {}", &node[..16])).await?;
        }
        let S3Key { access_key_id: id, secret_access_key: secret, .. } = key();
        for words in [
            "layout apply --version 1",
            &format!("key import --yes {id} {secret}"),
            &format!("key allow --create-bucket {id}"),
        ] {
            store.ask(&format!("-c 0.toml {words}")).await?;
        }
        store.s3 = s3;
        store.serving().await
    }

    /// One master, three volume servers, one filer and one S3 gateway. The filer asks the volume servers to sync.
    pub(super) async fn seaweedfs(program: &Path, data: &Path) -> Result<Self> {
        let mut store = Self::new("SeaweedFS", program, data)?;
        let [http, grpc, volumes, volumes_grpc] = ports();
        let S3Key { access_key_id: id, secret_access_key: secret, .. } = key();
        let identity = json!({"name": "bench", "credentials": [{"accessKey": id, "secretKey": secret}], "actions": ["Admin", "Read", "Write"]});
        std::fs::write(store.folder.join("s3.json"), json!({"identities": [identity]}).to_string())?;
        let listen = |http: &SocketAddr, grpc: &SocketAddr| {
            format!("-ip=127.0.0.1 -port={} -port.grpc={}", http.port(), grpc.port())
        };
        let master = format!("-master={}.{}", http[0], grpc[0].port());
        store.start(&format!(
            "master {} -peers=none -mdir=. -defaultReplication=002 -volumeSizeLimitMB=1024",
            listen(&http[0], &grpc[0])
        ));
        for (id, (http, grpc)) in volumes.iter().zip(&volumes_grpc).enumerate() {
            store.start(&format!("volume {} {master} -dir={id} -max=32", listen(http, grpc)));
        }
        store.start(&format!("filer {} {master} -defaultStoreDir=.", listen(&http[1], &grpc[1])));
        store.start(&format!(
            "s3 -filer={}.{} -config=s3.json -ip.bind=127.0.0.1 -port={} -port.grpc={} -port.iceberg=0",
            http[1],
            grpc[1].port(),
            http[2].port(),
            grpc[2].port()
        ));
        store.s3 = vec![http[2]];
        let store = store.serving().await?;
        let rules =
            json!({"locations": [{"locationPrefix": "/buckets/", "replication": "002", "fsync": true}]});
        let url = format!("http://{}/etc/seaweedfs/filer.conf", http[1]);
        quartet_client::http().build()?.put(url).body(rules.to_string()).send().await?.error_for_status()?;
        Ok(store)
    }

    pub(super) fn cpu_seconds(&self) -> Result<f64> {
        self.process_folders()?.iter().map(|folder| processor::of_process(folder)).sum()
    }

    /// Their folders in /proc.
    pub(super) fn process_folders(&self) -> Result<Vec<PathBuf>> {
        self.processes.iter().map(processor::folder).collect()
    }

    /// Kills the server and starts it again.
    pub(super) fn restart(&mut self, server: usize) {
        self.processes[server].start();
    }

    fn new(name: &'static str, program: &Path, data: &Path) -> Result<Self> {
        let folder = data.join(name);
        std::fs::remove_dir_all(&folder).ok();
        (0..SERVERS).try_for_each(|id| std::fs::create_dir_all(folder.join(id.to_string())))?;
        Ok(Self {
            name,
            s3: Vec::new(),
            http: Vec::new(),
            security: Security::default(),
            program: program.to_owned(),
            folder,
            processes: Vec::new(),
            network: None,
        })
    }

    fn command(&self, server: usize, words: &str) -> Command {
        let (mut command, key) = (Command::new(&self.program), key());
        if self.network.is_some() {
            command = Command::new("ip");
            command.args(["netns", "exec", &Network::namespace(server)]).arg(&self.program);
        }
        command.args(words.split(' ')).current_dir(&self.folder).stdin(Stdio::null());
        command
            .env("RUST_LOG", "warn")
            .env("MINIO_ROOT_USER", key.access_key_id)
            .env("MINIO_ROOT_PASSWORD", key.secret_access_key);
        // MinIO refuses folders on the root file system otherwise.
        command.envs([("MINIO_CI_CD", "on"), ("MINIO_BROWSER", "off"), ("MINIO_UPDATE", "off")]);
        command
    }

    fn start(&mut self, words: &str) {
        let server = self.processes.len();
        let log = self.folder.join(format!("{server}.log"));

        let mut process = Process::logged(self.command(server, words), log);
        process.start();
        self.processes.push(process);
    }

    /// Repeats the command until it succeeds.
    async fn ask(&self, words: &str) -> Result<String> {
        until(&format!("{} {words}", self.name), START_DEADLINE, async || {
            let mut command = tokio::process::Command::from(self.command(0, words));
            let done = command.kill_on_drop(true).output().await?;
            ensure!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
            Ok(String::from_utf8_lossy(&done.stdout).trim().to_owned())
        })
        .await
    }

    async fn serving(self) -> Result<Self> {
        for address in &self.s3 {
            until(
                &format!("{} to serve (its logs are in {})", self.name, self.folder.display()),
                START_DEADLINE,
                async || {
                    // It may exist already.
                    S3::open(*address, &self.security)
                        .await?
                        .ask("PUT", "/bench", &Body::of(Vec::new()))
                        .await
                        .ok();
                    S3::open(*address, &self.security)
                        .await?
                        .ask("PUT", "/bench/first", &Body::random(1 << 20))
                        .await
                },
            )
            .await?;
        }
        Ok(self)
    }
}

/// Lists of free addresses, one for each server.
fn ports<const N: usize>() -> [Vec<SocketAddr>; N] {
    std::array::from_fn(|_| (0..SERVERS).map(|_| loopback(free_port())).collect())
}
