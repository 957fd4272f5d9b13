//! `storage`: a member of a StorageCluster.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use quartet_client::additions::Additions;
use quartet_client::storage::admin::MEMBERS_MAX;
use quartet_client::storage::s3::{HOSTS_FILE, PUBLIC_FILE, S3Hosts, S3Key, S3Public, S3Settings};
use quartet_security::Port;
use quartet_storage::{COPIES_MAX, S3, Settings};
use quartet_supervise::files::{self, FileError};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::exposure::{Exposure, name_token_secret};
use crate::member::{BackupFiles, Member};
use crate::process::stops;
use crate::security::Tokens;
use crate::values::{between, duration, size};

/// Default port for file transfers between pods.
const BLOCKS_PORT: u16 = 8102;

#[derive(Debug, Args)]
pub(crate) struct Storage {
    #[command(flatten)]
    member: Member,
    /// Address for clients
    #[arg(long, env = "QUARTET_HTTP", default_value = "127.0.0.1:8080")]
    http: SocketAddr,
    /// Address for file transfers between members; its default is on the IP address of --listen [default: a free port with --peers, else port 8102]
    #[arg(long, env = "QUARTET_BLOCKS")]
    blocks: Option<SocketAddr>,
    #[command(flatten)]
    cluster: Cluster,
    #[command(flatten)]
    s3: S3Options,
    #[command(flatten)]
    tokens: Tokens,
    #[command(flatten)]
    exposure: Exposure,
    #[command(flatten)]
    backups: BackupFiles,
}

#[derive(Debug, Args)]
struct S3Options {
    /// Address for S3 [default: none]
    #[arg(long = "s3", id = "s3", env = "QUARTET_S3", requires = "s3_settings")]
    listen: Option<SocketAddr>,
    /// JSON file with the domains, buckets and keys of S3, read again every second:
    /// {"domains": [HOST], "buckets": [NAME or {"name", "publicRead"}],
    /// "keys": [{"accessKeyId", "secretAccessKey", "buckets"?, "readOnly"?, "canPublish"?}]}
    #[arg(long, env = "QUARTET_S3_SETTINGS", requires = "s3")]
    s3_settings: Option<PathBuf>,
    /// Multipart uploads are aborted so long after they began
    #[arg(long, env = "QUARTET_S3_UPLOAD_EXPIRY", value_parser = between("1s", "3650d"), default_value = "7d")]
    s3_upload_expiry: Duration,
}

#[derive(Debug, Args)]
struct Cluster {
    /// Name of the cluster
    #[arg(long = "cluster", env = "QUARTET_CLUSTER", default_value = "files")]
    name: String,
    /// Copies of each file, 1 to 7 [default: 3, or 1 for a single member]
    #[arg(long, env = "QUARTET_COPIES", value_parser = clap::value_parser!(u32).range(1..=i64::from(COPIES_MAX)))]
    copies: Option<u32>,
    /// How often to search for missing copies
    #[arg(long, env = "QUARTET_RECOVERY_INTERVAL", value_parser = positive, default_value = "30s")]
    recovery_interval: Duration,
    /// Timeout of health checks
    #[arg(long, env = "QUARTET_HEALTH_TIMEOUT", value_parser = positive, default_value = "2s")]
    health_timeout: Duration,
    /// Timeout of a copy that makes no progress
    #[arg(long, env = "QUARTET_REPLICATION_TIMEOUT", value_parser = positive, default_value = "30s")]
    replication_timeout: Duration,
    /// If a member is down for so long, the others make further copies of its files [default: never]
    #[arg(long, env = "QUARTET_REPLACE_AFTER", value_parser = between("1s", "3650d"))]
    replace_after: Option<Duration>,
    /// Memory of the member, which limits the number of files and transfers [default: 2Gi]
    #[arg(long, env = "QUARTET_MEMORY_LIMIT", value_parser = size)]
    memory_limit: Option<u64>,
    /// Each copy is read and checked once within this time
    #[arg(long, env = "QUARTET_SCRUB_INTERVAL", value_parser = between("1s", "3650d"), default_value = "7d")]
    scrub_interval: Duration,
    /// Zone of this member; the copies of a file go to different zones
    #[arg(long, env = "QUARTET_ZONE", value_parser = zone)]
    zone: Option<String>,
    /// File with mysql://USER:PASSWORD@HOST:PORT/DATABASE, which gets a copy of the metadata
    #[arg(long, env = "QUARTET_MYSQL_URL_FILE")]
    mysql_url_file: Option<PathBuf>,
}

/// `namespace`: that of the member's pod, if it runs in one.
pub(crate) async fn run(storage: Storage, namespace: Option<&str>) -> anyhow::Result<()> {
    let Storage { member, http, blocks, cluster, s3, tokens, exposure, backups } = storage;
    let (id, backups) = (member.id, backups.follow(&member)?);
    ensure!(id < MEMBERS_MAX, "--id must be below {MEMBERS_MAX}");
    let member =
        quartet_member::Settings { backups, ..member.settings(cluster.name.clone(), http, 1, Some(tokens))? };
    let port = if member.peers.is_none() { BLOCKS_PORT } else { 0 };
    let blocks = blocks.unwrap_or(SocketAddr::new(member.listen.ip(), port));
    let listeners = [("--blocks", Some(blocks), Port::Members), ("--s3", s3.listen, Port::Clients)];
    exposure.check(&member, &listeners, namespace)?;
    name_token_secret(&cluster.name, namespace);

    let additions = s3.additions()?;
    let (s3, hosts, public) = s3.settings()?;
    let settings = Settings { s3, additions, ..cluster.settings(member, blocks) };
    let stops = stops()?;
    let member = quartet_storage::start_with_public(settings, hosts, public).await?;
    tracing::info!(id, %http, "serving");
    Ok(member.serve_until(stops).await?)
}

impl Cluster {
    fn settings(self, member: quartet_member::Settings, blocks: SocketAddr) -> Settings {
        let usual = Settings::new(member, blocks);
        Settings {
            copies: self.copies.unwrap_or(usual.copies),
            recovery_interval: self.recovery_interval,
            health_timeout: self.health_timeout,
            replication_timeout: self.replication_timeout,
            replace_after: self.replace_after,
            memory_bytes: self.memory_limit.unwrap_or(usual.memory_bytes),
            scrub_interval: self.scrub_interval,
            zone: self.zone,
            mysql_url_file: self.mysql_url_file,
            ..usual
        }
    }
}

impl S3Options {
    /// The operator puts the additions beside the settings of S3.
    fn additions(&self) -> Result<watch::Receiver<Additions>, FileError> {
        let Some(folder) = self.s3_settings.as_deref().and_then(Path::parent) else {
            return Ok(watch::channel(Additions::default()).1);
        };
        let folder = quartet_serve::access::ADDITIONS_FOLDER.get_or_init(|| folder.to_owned());
        files::follow(move || Additions::read(folder).map_err(|error| FileError::Wrong(error.to_string())))
    }

    fn settings(self) -> anyhow::Result<(Option<S3>, watch::Receiver<S3Hosts>, watch::Receiver<S3Public>)> {
        let Some((listen, path)) = self.listen.zip(self.s3_settings) else {
            return Ok((None, watch::channel(S3Hosts::default()).1, watch::channel(S3Public::default()).1));
        };
        let (for_hosts, for_public) = (path.clone(), path.clone());
        let settings = files::follow(move || Ok(read_s3_settings(&path)?.0)).context("--s3-settings")?;
        let hosts = files::follow(move || read_s3_hosts(&for_hosts)).context("--s3-settings")?;
        let public = files::follow(move || read_s3_public(&for_public)).context("--s3-settings")?;
        Ok((Some(S3 { listen, settings, upload_expiry: self.s3_upload_expiry }), hosts, public))
    }
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct S3File {
    domains: Vec<String>,
    buckets: Vec<BucketEntry>,
    keys: Vec<KeyEntry>,
}

#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields, rename_all_fields = "camelCase")]
#[serde(expecting = "buckets: each must be a name, or have name and publicRead (true or false)")]
enum BucketEntry {
    Name(String),
    Fields {
        name: String,
        #[serde(default)]
        public_read: bool,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct KeyEntry {
    access_key_id: String,
    secret_access_key: String,
    buckets: Option<Vec<String>>,
    #[serde(default)]
    read_only: bool,
    #[serde(default)]
    can_publish: bool,
}

/// With the domains, and what is public.
fn read_s3_settings(path: &Path) -> Result<(S3Settings, Vec<String>, S3Public), FileError> {
    let S3File { domains, buckets, keys } = files::json(path)?;
    let (mut settings, mut public) = (S3Settings::default(), S3Public::default());
    for bucket in buckets {
        if let BucketEntry::Fields { name, public_read: true } = &bucket {
            public.buckets.push(name.clone());
        }
        let (BucketEntry::Name(name) | BucketEntry::Fields { name, .. }) = bucket;
        settings.buckets.push(name);
    }
    for KeyEntry { access_key_id, secret_access_key, buckets, read_only, can_publish } in keys {
        public.publishers.extend(can_publish.then(|| access_key_id.clone()));
        settings.keys.push(S3Key { access_key_id, secret_access_key, buckets, read_only });
    }
    let wrong = |why| FileError::Wrong(format!("{}: {why}", path.display()));
    quartet_storage::check_s3_settings(&settings).map_err(wrong)?;
    Ok((settings, quartet_storage::check_s3_domains(&domains).map_err(wrong)?, public))
}

fn read_s3_hosts(settings: &Path) -> Result<S3Hosts, FileError> {
    let mut hosts: S3Hosts = of_operator(&settings.with_file_name(HOSTS_FILE))?;
    hosts.domains.extend(read_s3_settings(settings)?.1);
    Ok(hosts)
}

fn read_s3_public(settings: &Path) -> Result<S3Public, FileError> {
    let S3Public { buckets, publishers } = of_operator(&settings.with_file_name(PUBLIC_FILE))?;
    let mut public = read_s3_settings(settings)?.2;
    public.buckets.extend(buckets);
    public.publishers.extend(publishers);
    Ok(public)
}

/// Without Kubernetes, the file does not exist.
fn of_operator<T: DeserializeOwned + Default>(path: &Path) -> Result<T, FileError> {
    match files::json(path) {
        Err(FileError::Read { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(T::default()),
        read => read,
    }
}

fn zone(text: &str) -> Result<String, String> {
    let zone = Some(text.trim()).filter(|zone| (1..=63).contains(&zone.len()));
    zone.map(str::to_owned).ok_or_else(|| "a zone has 1 to 63 bytes".to_owned())
}

fn positive(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        Duration::ZERO => Err(format!("{text:?} must be more than zero")),
        time => Ok(time),
    }
}
