//! `galera` and `galera-proxy` run in the pods of a GaleraCluster. `galera-notified` is run by MariaDB. `install` copies this program
//! into the pods.

use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clap::{Args, ValueEnum};
use quartet_backup::{Backups, Budget};
use quartet_galera::{proxy, server};

use crate::process::stops;
use crate::values::{between, duration, size};

/// The memory that MariaDB needs besides its buffer pool. The operator sizes the buffer pool with the same number.
const SERVER_MEMORY_BYTES: u64 = 256 << 20;

#[derive(Debug, Args)]
pub(crate) struct Galera {
    /// Ordinal of this member
    #[arg(long, env = "QUARTET_ID")]
    pub(crate) id: u16,
    /// Address of this member for the other members
    #[arg(long, env = "QUARTET_POD_IP")]
    pub(crate) pod_ip: IpAddr,
    /// Data directory
    #[arg(long, env = "QUARTET_DATA", default_value = "/data")]
    pub(crate) data: PathBuf,
    /// File with the settings from the operator; changes are applied
    #[arg(long, env = "QUARTET_SETTINGS", default_value = "/etc/quartet/settings/settings.json")]
    pub(crate) settings: PathBuf,
    /// Folder with one file per user, containing the password
    #[arg(long, env = "QUARTET_PASSWORDS", default_value = "/etc/quartet/passwords")]
    pub(crate) passwords: PathBuf,
    /// Folder for MariaDB's configuration and socket
    #[arg(long, env = "QUARTET_RUN_DIR", default_value = "/run/mysqld")]
    pub(crate) run_dir: PathBuf,
    /// Address for probes, proxies and other members
    #[arg(long, env = "QUARTET_HTTP", default_value = "0.0.0.0:8200")]
    pub(crate) http: SocketAddr,
    /// Address for the operator
    #[arg(long, env = "QUARTET_ADMIN", default_value = "0.0.0.0:8199")]
    pub(crate) admin: SocketAddr,
    /// File with the token for the operator
    #[arg(long, env = "QUARTET_ADMIN_TOKEN_FILE", default_value = "/etc/quartet/admin/token")]
    pub(crate) admin_token_file: PathBuf,
    /// Folder that may contain backup.json and restore.json; changes are applied
    #[arg(long, env = "QUARTET_BACKUPS", default_value = "/etc/quartet/admin")]
    pub(crate) backups: PathBuf,
    /// Archive all transactions with the backups, with this time between restore points, 1s to 1m
    #[arg(long, env = "QUARTET_RESTORE_POINT_INTERVAL", value_parser = between("1s", "1m"))]
    pub(crate) restore_point_interval: Option<Duration>,
    /// How long to wait for clients to disconnect on shutdown
    #[arg(long, env = "QUARTET_DRAIN_TIMEOUT", value_parser = duration, default_value = "30s")]
    pub(crate) drain_timeout: Duration,
    /// Size of the recent transactions to keep for members that were away
    #[arg(long, env = "QUARTET_GCACHE_SIZE", value_parser = size, default_value = "128Mi")]
    pub(crate) gcache_size: u64,
    /// Size of InnoDB's buffer pool
    #[arg(long, env = "QUARTET_BUFFER_POOL_SIZE", value_parser = size, default_value = "128Mi")]
    pub(crate) buffer_pool_size: u64,
    /// Memory of this container, including MariaDB; it limits the buffers of backups and restores
    #[arg(long, env = "QUARTET_MEMORY_LIMIT", value_parser = size, default_value = "384Mi")]
    memory_limit: u64,
    /// Refuse transactions that would overwrite changes that they have not read (innodb_snapshot_isolation)
    #[arg(long, env = "QUARTET_SNAPSHOT_ISOLATION", action = clap::ArgAction::Set, default_value_t = true)]
    pub(crate) snapshot_isolation: bool,
    /// Further setting of MariaDB, NAME=VALUE; can be repeated
    #[arg(long = "server-option", env = "QUARTET_SERVER_OPTIONS", value_delimiter = ',', value_parser = server_option)]
    pub(crate) server_options: Vec<(String, String)>,
    /// Further settings of MariaDB, as lines of the section [mysqld] of my.cnf
    #[arg(long, env = "QUARTET_SERVER_CONFIG", default_value = "")]
    pub(crate) server_config: String,
    /// Create the cluster with lower_case_table_names = 1; existing data keeps its value
    #[arg(long, env = "QUARTET_LOWER_CASE_TABLE_NAMES")]
    pub(crate) lower_case_table_names: bool,
    #[command(flatten)]
    tls: crate::security::Tls,
}

#[derive(Debug, Args)]
pub(crate) struct GaleraProxy {
    /// File with the settings from the operator; changes are applied
    #[arg(long, env = "QUARTET_SETTINGS", default_value = "/etc/quartet/settings/settings.json")]
    pub(crate) settings: PathBuf,
    /// Folder with the files `username` and `password` of the statistics
    #[arg(long, env = "QUARTET_STATS_CREDENTIALS", default_value = "/etc/quartet/stats")]
    pub(crate) stats_credentials: PathBuf,
    /// Folder for HAProxy's configuration and sockets
    #[arg(long, env = "QUARTET_RUN_DIR", default_value = "/run/haproxy")]
    pub(crate) run_dir: PathBuf,
    /// Path of HAProxy
    #[arg(long, env = "QUARTET_HAPROXY", default_value = "/usr/sbin/haproxy")]
    pub(crate) haproxy: PathBuf,
    /// Address for probes; clients connect to the same IP address
    #[arg(long, env = "QUARTET_HTTP", default_value = "0.0.0.0:8200")]
    pub(crate) http: SocketAddr,
}

/// MariaDB adds all options except for the socket.
#[derive(Debug, Args)]
pub(crate) struct GaleraNotified {
    /// Socket of the server
    #[arg(long)]
    pub(crate) socket: PathBuf,
    /// Whether it is part of a Primary component
    #[arg(long)]
    primary: Answer,
    #[arg(long)]
    status: Option<String>,
    #[arg(long)]
    uuid: Option<String>,
    #[arg(long, allow_hyphen_values = true)]
    index: Option<String>,
    #[arg(long)]
    members: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Answer {
    Yes,
    No,
}

impl GaleraNotified {
    /// True if the server has lost the Primary component and can return to it. A server that leaves the group must be restarted first.
    pub(crate) fn loses_component(&self) -> bool {
        let leaves = self.status.as_ref().is_some_and(|status| status.starts_with("disconnect"));
        self.primary == Answer::No && !leaves
    }
}

/// Parses `NAME=VALUE`.
fn server_option(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or_else(|| format!("{text:?} is not NAME=VALUE"))?;
    let named = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-');
    if !named || name.is_empty() || value.contains(['\n', '\r']) {
        return Err(format!("{text:?} is not NAME=VALUE on one line"));
    }
    Ok((name.to_owned(), value.trim().to_owned()))
}

pub(crate) async fn run(galera: Galera) -> anyhow::Result<()> {
    quartet_serve::access::ADDITIONS_FOLDER.get_or_init(|| galera.passwords.clone());

    let options = galera.server_options.iter().map(|(name, value)| format!("{name} = {value}\n"));
    let table_names = galera.lower_case_table_names.then(|| "\nlower_case_table_names = 1\n".to_owned());
    let server_config = options.chain([galera.server_config]).chain(table_names).collect();
    let budget =
        Budget::for_memory(galera.memory_limit, galera.buffer_pool_size.saturating_add(SERVER_MEMORY_BYTES));
    let options = quartet_galera::Options {
        ordinal: galera.id,
        security: galera.tls.follow(None)?,
        backups: Backups::follow(&galera.backups).context("--backups")?.with_budget(budget),
        restore_point_interval: galera.restore_point_interval,
        address: galera.pod_ip,
        data: galera.data,
        settings: galera.settings,
        passwords: galera.passwords,
        run_dir: galera.run_dir,
        program: Some(own()?),
        http: galera.http,
        admin: galera.admin,
        admin_token_file: galera.admin_token_file,
        drain_timeout: galera.drain_timeout,
        gcache_bytes: galera.gcache_size,
        buffer_pool_bytes: galera.buffer_pool_size,
        snapshot_isolation: galera.snapshot_isolation,
        server_config,
    };
    Ok(quartet_galera::run(options, stops()?).await?)
}

pub(crate) async fn run_proxy(proxy: GaleraProxy) -> anyhow::Result<()> {
    let options = proxy::Options {
        settings: proxy.settings,
        credentials: proxy.stats_credentials,
        run_dir: proxy.run_dir,
        haproxy: proxy.haproxy,
        http: proxy.http,
    };
    Ok(proxy::run(options, stops()?).await?)
}

/// Handles a change of the group: if the Primary component is lost, closes the connections of clients.
pub(crate) async fn notified(news: GaleraNotified) -> anyhow::Result<()> {
    if !news.loses_component() {
        return Ok(());
    }
    let ended = server::notified::component_lost(&news.socket).await;
    ended.context("cannot end the connections of clients")
}

fn own() -> anyhow::Result<PathBuf> {
    std::env::current_exe().context("cannot find this program")
}

/// Copies this program into a folder, because images of databases do not contain it.
pub(crate) fn install(folder: &Path) -> anyhow::Result<()> {
    let own = own()?;
    let target = folder.join("quartet-node");
    // Renamed when complete, so that nothing starts an incomplete copy.
    let partial = folder.join(".quartet-node.new");
    std::fs::copy(&own, &partial).with_context(|| format!("cannot write {}", partial.display()))?;
    std::fs::set_permissions(&partial, std::fs::Permissions::from_mode(0o755))
        .and_then(|()| std::fs::rename(&partial, &target))
        .with_context(|| format!("cannot write {}", target.display()))
}

/// Writes the file `passwd` into a folder. It gives the user of this process a name, for an image that does not know it.
pub(crate) fn name_user(folder: &Path, name: &str) -> anyhow::Result<()> {
    let is_name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || ['_', '-'].contains(&c);
    anyhow::ensure!(
        (1..=32).contains(&name.len()) && name.chars().all(is_name),
        "--user-name must have 1 to 32 lower-case letters, digits, '_' or '-'"
    );
    let (user, group) = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
    let entries = format!(
        "{name}:x:{user}:{group}::/nonexistent:/usr/sbin/nologin\nroot:x:0:0::/root:/usr/sbin/nologin\n"
    );
    let path = folder.join("passwd");
    std::fs::write(&path, entries).with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::{Arguments, Command};

    #[test]
    fn mariadbs_options_are_parsed() {
        let loses = |added: &str| {
            let all = format!(
                "quartet-node {} --socket /run/mysqld/mysqld.sock --uuid 7bec1de7-e5b2-11f1-8da7-aa0419e22e6c --index -1 \
                 --members 7bebd613-e5b2-11f1-af53-c25b723c5a58/shop-0/10.0.0.7:3306 {added}",
                server::notified::COMMAND
            );
            let read = Arguments::try_parse_from(all.split_whitespace()).unwrap();
            matches!(read.command, Command::GaleraNotified(news) if news.loses_component())
        };
        assert!(loses("--status connected --primary no"));
        for other in [
            "--status synced --primary yes",
            "--status disconnecting --primary no",
            "--status disconnected --primary no",
        ] {
            assert!(!loses(other), "{other}");
        }
    }
    #[test]
    fn the_program_is_installed_and_executable() {
        let folder = tempfile::tempdir().unwrap();
        for _ in 0..2 {
            install(folder.path()).unwrap();
        }
        let installed = std::fs::metadata(folder.path().join("quartet-node")).unwrap();
        let own = std::fs::metadata(std::env::current_exe().unwrap()).unwrap();
        assert_eq!(installed.len(), own.len());
        assert_eq!(installed.permissions().mode() & 0o777, 0o755);
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn the_user_that_creates_files_gets_the_name() {
        use std::os::unix::fs::MetadataExt;
        let folder = tempfile::tempdir().unwrap();
        name_user(folder.path(), "mysql").unwrap();
        let path = folder.path().join("passwd");
        let (file, entries) = (std::fs::metadata(&path).unwrap(), std::fs::read_to_string(&path).unwrap());
        assert!(entries.starts_with(&format!("mysql:x:{}:", file.uid())), "{entries}");
        assert!(name_user(folder.path(), "a:b").is_err());
    }

    #[test]
    fn server_options_have_one_line() {
        let option = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        assert_eq!(server_option("max_connections=50"), Ok(option("max_connections", "50")));
        assert_eq!(server_option("sql_mode=A=B"), Ok(option("sql_mode", "A=B")));
        for wrong in ["", "a", "=1", "a b=1", "a=1\n[mysqld]"] {
            assert!(server_option(wrong).is_err(), "{wrong:?}");
        }
    }
}
