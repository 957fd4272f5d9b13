//! `postgres`: the instance manager of a ShardedDatabase.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quartet_postgres::inputs::Sources;
use quartet_postgres::{AdminOptions, Options, Supervisor, contents, run_with_shared_memory};
use quartet_supervise::files;

use crate::member::BackupFiles;
use crate::process::stops;
use crate::security::Tls;
use crate::values::{duration, port};

#[derive(Debug, Args)]
pub(crate) struct Postgres {
    /// Number of the shard, from 0, plus 256 times its generation after a move
    #[arg(long, env = "QUARTET_SHARD")]
    shard: u32,
    /// Ordinal of the instance in its shard
    #[arg(long, env = "QUARTET_ID")]
    id: u32,
    /// Address of this PostgreSQL for routers and other instances, HOST:PORT
    #[arg(long, env = "QUARTET_ADDRESS", value_parser = address)]
    address: String,
    /// Address that PostgreSQL listens on
    #[arg(long, env = "QUARTET_LISTEN", default_value = "0.0.0.0:5432")]
    listen: SocketAddr,
    /// Data directory
    #[arg(long, env = "QUARTET_DATA", default_value = "/data")]
    data: PathBuf,
    /// Folder for PostgreSQL's configuration and socket
    #[arg(long, env = "QUARTET_RUN_DIR", default_value = "/run/postgresql")]
    run_dir: PathBuf,
    /// Folder of PostgreSQL's shared memory, if nothing else uses it. Its files are deleted before each start
    #[arg(long, env = "QUARTET_SHARED_MEMORY")]
    shared_memory: Option<PathBuf>,
    /// File with the settings from the operator; changes are applied
    #[arg(long, env = "QUARTET_SETTINGS", default_value = "/etc/quartet/settings/settings.json")]
    settings: PathBuf,
    /// Folder with one file per user, containing the password
    #[arg(long, env = "QUARTET_PASSWORDS", default_value = "/etc/quartet/passwords")]
    passwords: PathBuf,
    /// Folder with PostgreSQL's programs [default: found in PATH or /usr/lib/postgresql]
    #[arg(long, env = "QUARTET_POSTGRES_BIN")]
    bin_dir: Option<PathBuf>,
    /// Address for probes and metrics
    #[arg(long, env = "QUARTET_HTTP", default_value = "0.0.0.0:8200")]
    http: SocketAddr,
    /// Address for the operator, and for the routers during backups
    #[arg(long, env = "QUARTET_ADMIN", default_value = "0.0.0.0:8199")]
    admin: SocketAddr,
    /// File with the token for the operator and the routers
    #[arg(long, env = "QUARTET_ADMIN_TOKEN_FILE", default_value = "/etc/quartet/admin/token")]
    admin_token_file: PathBuf,
    /// How long a primary waits on shutdown for another instance to take over
    #[arg(long, env = "QUARTET_DRAIN_TIMEOUT", value_parser = duration, default_value = "30s")]
    drain_timeout: Duration,
    /// Only report what the volume contains, and do not start PostgreSQL
    #[arg(long, env = "QUARTET_EXAMINE")]
    examine: bool,
    #[command(flatten)]
    tls: Tls,
    #[command(flatten)]
    backups: BackupFiles,
}

fn address(text: &str) -> Result<String, String> {
    port(text).map(|_| text.to_owned()).ok_or_else(|| format!("{text:?} is not HOST:PORT"))
}

pub(crate) async fn run(postgres: Postgres) -> anyhow::Result<()> {
    quartet_serve::access::ADDITIONS_FOLDER.get_or_init(|| postgres.passwords.clone());
    let record = postgres.settings.with_file_name(quartet_client::moves::RECORD_FILE);
    let sources = Sources {
        settings: postgres.settings,
        passwords: postgres.passwords,
        token: postgres.admin_token_file.clone(),
    };
    let options = Options {
        shard: postgres.shard,
        ordinal: postgres.id,
        address: postgres.address,
        listen: postgres.listen,
        data: std::path::absolute(postgres.data)?,
        run_dir: postgres.run_dir,
        log: None,
        bin_dir: postgres.bin_dir,
        http: postgres.http,
        admin: Some(AdminOptions { listen: postgres.admin, token_file: postgres.admin_token_file }),
        backups: postgres.backups.follow_beside(&postgres.tls)?.unwrap_or_default(),
        security: postgres.tls.follow(None)?,
        drain_timeout: postgres.drain_timeout,
    };
    if postgres.examine {
        return Ok(contents::examine(options, stops()?).await?);
    }
    tokio::spawn(contents::keep_record(record, options.data.clone()));
    let inputs = files::follow(move || sources.read())?;
    Ok(run_with_shared_memory(options, inputs, Supervisor::FirstProcess, stops()?, postgres.shared_memory)
        .await?)
}
