//! Benchmarks of StorageCluster: S3 compared with other stores, and the cost of many files.

mod many;
mod network;
pub(super) mod stores;

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Result, ensure};
use jiff::Timestamp;
pub(super) use many::files;
use quartet_security::Security;
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng, SeedableRng};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use stores::Store;
use uuid::Uuid;

use super::http::Connection;
use super::rates::{self, Length, Peer, Plan, Run};
use super::settings;
use crate::machine::rust;
use crate::machine::tools::{self, Need};
use crate::paths::Paths;
use crate::progress::Progress;

/// A client that writes large objects with signed payloads overwrites so many in turn, so that the disk does not fill.
const LARGE_OBJECTS: u64 = 2;
/// Takes the place of the body's hash in a signature.
const UNSIGNED: &str = "UNSIGNED-PAYLOAD";

const SYSTEMS: [&str; 7] =
    ["quartet", "quartet-open", "quartet-tls", "minio", "garage", "seaweedfs", "minio-one-process"];

struct Table {
    name: &'static str,
    method: &'static str,
    bytes: usize,
    clients: usize,
    is_signed: bool,
}

const TABLES: [Table; 5] = [
    Table { name: "get-1-kib", method: "GET", bytes: 1 << 10, clients: 64, is_signed: true },
    Table { name: "put-1-kib", method: "PUT", bytes: 1 << 10, clients: 64, is_signed: true },
    Table { name: "get-8-mib", method: "GET", bytes: 8 << 20, clients: 4, is_signed: true },
    Table { name: "put-8-mib", method: "PUT", bytes: 8 << 20, clients: 4, is_signed: true },
    Table { name: "unsigned-put-8-mib", method: "PUT", bytes: 8 << 20, clients: 4, is_signed: false },
];

impl Table {
    fn has(&self, system: &str) -> bool {
        match system {
            "quartet-open" => true,
            "minio-one-process" => !self.is_signed,
            _ => self.is_signed,
        }
    }
}

pub(super) async fn run(paths: &Paths, progress: &Progress) -> Result<Value> {
    let wanted = settings::selected(settings::TABLES, &TABLES.map(|table| table.name))?;
    let wanted: Vec<_> = TABLES.iter().filter(|table| wanted.contains(&table.name)).collect();
    let systems = settings::selected(settings::SYSTEMS, &SYSTEMS)?;
    let mut stores = Vec::new();
    for system in SYSTEMS {
        if systems.contains(&system) && wanted.iter().any(|table| table.has(system)) {
            stores.push((system, Box::pin(start(system, paths, progress)).await?));
        }
    }

    let mut tables = serde_json::Map::new();
    for table in wanted {
        let body = Body::random(table.bytes);
        let body = Arc::new(if table.is_signed { body } else { Body::unsigned(body.bytes) });
        let stores = stores.iter().filter(|(system, _)| table.has(system));
        let sides: Vec<_> =
            stores.map(|(_, store)| Side { store, method: table.method, body: Arc::clone(&body) }).collect();
        let operation = table.name.replace('-', "_");
        let plan =
            Plan { operation: &operation, clients: &[table.clients], rounds: 3, length: Length::USUAL };
        let rows = rates::compare(&sides, &plan, progress).await?;
        tables.insert(operation, rows);
    }
    Ok(json!({
        "method": "three servers each, those of MinIO in network namespaces; MinIO as one process has three drives, one \
            for parity; closed-loop clients with a connection each, spread over the servers, with signed payloads \
            unless the table says otherwise; servers and clients on this machine; medians of alternating rounds",
        "processors": std::thread::available_parallelism().map_or(0, std::num::NonZero::get),
        "s3": tables,
    }))
}

/// Builds or installs its program first.
async fn start(system: &str, paths: &Paths, progress: &Progress) -> Result<Store> {
    let folder = super::data(paths);
    let tool = async |name: &'static str| {
        tools::ensure(paths, progress, Need::Only(name)).await?;
        anyhow::Ok(tools::path(paths, name))
    };
    match system {
        "quartet" => Store::quartet(&node(paths, progress).await?, &folder).await,
        "quartet-open" => Store::open_quartet(&node(paths, progress).await?, &folder, 3).await,
        "quartet-tls" => Store::quartet_with_tls(&node(paths, progress).await?, &folder).await,
        "minio" => Store::minio(&tool("minio").await?, &folder).await,
        "minio-one-process" => Store::minio_as_one_process(&tool("minio").await?, &folder).await,
        "garage" => Store::garage(&tool("garage").await?, &folder).await,
        _ => Store::seaweedfs(&tool("weed").await?, &folder).await,
    }
}

async fn node(paths: &Paths, progress: &Progress) -> Result<std::path::PathBuf> {
    settings::node(progress, rust::node(paths, rust::RELEASE)).await
}

pub(super) struct Body {
    bytes: Vec<u8>,
    sha256: String,
}

impl Body {
    /// Random, so that no store can compress it.
    fn random(length: usize) -> Self {
        let mut bytes = vec![0; length];
        Xoshiro256PlusPlus::seed_from_u64(1).fill_bytes(&mut bytes);
        Self::of(bytes)
    }

    pub(super) fn of(bytes: Vec<u8>) -> Self {
        Self { sha256: hex::encode(Sha256::digest(&bytes)), bytes }
    }

    fn unsigned(bytes: Vec<u8>) -> Self {
        Self { bytes, sha256: UNSIGNED.to_owned() }
    }

    /// Differs from all others in each MiB, so that no store can keep it only once.
    fn varied(&self) -> Self {
        let mut bytes = self.bytes.clone();
        bytes.chunks_mut(1 << 20).for_each(|chunk| chunk[..16].copy_from_slice(Uuid::new_v4().as_bytes()));
        if self.sha256 == UNSIGNED { Self::unsigned(bytes) } else { Self::of(bytes) }
    }

    fn is_varied_to(&self, bytes: &[u8]) -> bool {
        let mut chunks = self.bytes.chunks(1 << 20).zip(bytes.chunks(1 << 20));
        self.bytes.len() == bytes.len() && chunks.all(|(ours, theirs)| ours[16..] == theirs[16..])
    }
}

struct Side<'a> {
    store: &'a Store,
    method: &'static str,
    body: Arc<Body>,
}

impl Peer for Side<'_> {
    type Client = Client;

    fn name(&self) -> &str {
        self.store.name
    }

    async fn client(&self, number: usize) -> Result<Client> {
        let mut s3 = S3::open(self.store.s3[number % self.store.s3.len()], &self.store.security).await?;
        let overwrites = self.body.bytes.len() > 1 << 20 && self.body.sha256 != UNSIGNED;
        let path =
            if overwrites { format!("/bench/large-{number}") } else { format!("/bench/{}", Uuid::new_v4()) };
        let mut get = None;
        if self.method == "GET" {
            s3.ask("PUT", &path, &self.body.varied()).await?;
            get = Some(s3.head("GET", &path, &Body::of(Vec::new())));
        }
        let objects = if overwrites { LARGE_OBJECTS } else { u64::MAX };
        Ok(Client { s3, get, path, objects, done: 0, body: Arc::clone(&self.body) })
    }

    fn cpu_seconds(&self) -> Result<f64> {
        self.store.cpu_seconds()
    }

    /// No hash proves that an unsigned body has arrived, so each client writes one more object and reads it back.
    async fn measure(&self, clients: usize, length: Length) -> Result<Run> {
        let run = rates::run(self, clients, length).await?;
        for number in (0..clients).filter(|_| self.body.sha256 == UNSIGNED) {
            let mut client = self.client(number).await?;
            rates::Client::operate(&mut client).await?;

            let Client { mut s3, path, .. } = client;
            let read = s3.ask("GET", &format!("{path}-1"), &Body::of(Vec::new())).await?;
            ensure!(self.body.is_varied_to(&read), "{path}-1 differs from what was written");
        }
        Ok(run)
    }
}

struct Client {
    s3: S3,
    /// The request of a client that reads. It is signed once, to leave the CPU to the servers.
    get: Option<Vec<u8>>,
    path: String,
    objects: u64,
    done: u64,
    body: Arc<Body>,
}

impl rates::Client for Client {
    async fn operate(&mut self) -> Result<()> {
        let Some(get) = &self.get else {
            self.done += 1;
            let path = format!("{}-{}", self.path, self.done % self.objects);
            return self.s3.ask("PUT", &path, &self.body.varied()).await.map(drop);
        };
        let (status, read) = self.s3.connection.send(&[get]).await?;
        ensure!(
            status == 200 && read.len() == self.body.bytes.len(),
            "{}: {status}, {} bytes",
            self.path,
            read.len()
        );
        Ok(())
    }
}

pub(super) struct S3 {
    connection: Connection,
    host: String,
}

impl S3 {
    pub(super) async fn open(address: SocketAddr, security: &Security) -> Result<Self> {
        Ok(Self { connection: Connection::secured(address, security).await?, host: address.to_string() })
    }

    fn head(&self, method: &str, path: &str, body: &Body) -> Vec<u8> {
        let headers = stores::key().sign(method, &self.host, path, &body.sha256, Timestamp::now());
        let headers = headers.map(|(name, value)| format!("{name}: {value}\r\n")).concat();
        format!("{method} {path} HTTP/1.1\r\n{headers}content-length: {}\r\n\r\n", body.bytes.len())
            .into_bytes()
    }

    pub(super) async fn ask(&mut self, method: &str, path: &str, body: &Body) -> Result<Vec<u8>> {
        let mut head = self.head(method, path, body);
        // A small request is one write.
        let (first, rest) = body.bytes.split_at(body.bytes.len().min(4096));
        head.extend(first);
        let (status, answer) = self.connection.send(&[&head, rest]).await?;
        ensure!(
            matches!(status, 200 | 204),
            "{method} {path}: {status} {}",
            String::from_utf8_lossy(&answer)
        );
        Ok(answer)
    }
}
