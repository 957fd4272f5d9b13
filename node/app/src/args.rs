//! The command line. Every option is also an environment variable. Options of a command are in its own file.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::dev::Dev;
use crate::files::Files;
use crate::galera::{Galera, GaleraNotified, GaleraProxy};
use crate::postgres::Postgres;
use crate::router::Router;
use crate::security::Login;
use crate::storage::Storage;
use crate::sync::Sync;
use crate::{cache, lock, queue};

/// Members of Quartet's data systems.
#[derive(Debug, Parser)]
#[command(name = "quartet-node", version)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
    /// Format of the logs on standard error
    #[arg(long, env = "QUARTET_LOG_FORMAT", value_enum, default_value = "text", global = true)]
    pub(crate) log_format: LogFormat,
    /// Namespace of this pod: a member connects only to members in it, and waits while its settings are for another
    #[arg(long, env = "QUARTET_MEMBER_NAMESPACE")]
    pub(crate) member_namespace: Option<String>,
    /// With --member-namespace: the folder that contains the mounted ConfigMaps and Secrets
    #[arg(long, env = "QUARTET_MOUNTS", default_value = "/etc/quartet")]
    pub(crate) mounts: PathBuf,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum LogFormat {
    Text,
    Json,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Runs a member of a SyncCluster
    Sync(Sync),
    /// Runs a member of a StorageCluster
    Storage(Storage),
    /// Runs whole clusters in one process, without Kubernetes
    Dev(Dev),
    /// Runs a command while holding a lock of a SyncCluster
    Lock(To<lock::Command>),
    /// Publishes and consumes messages of a SyncCluster
    Queue(To<queue::Command>),
    /// Reads and writes the cache of a SyncCluster
    Cache(To<cache::Command>),
    /// Stores, reads, lists and deletes files of a StorageCluster
    Files(Files),
    /// Runs a router of a ShardedDatabase
    Router(Box<Router>),
    /// Runs and manages a MariaDB server of a GaleraCluster
    Galera(Box<Galera>),
    /// Runs and manages a HAProxy of a GaleraCluster
    GaleraProxy(GaleraProxy),
    /// Run by MariaDB when its group has changed (wsrep_notify_cmd)
    #[command(hide = true)]
    GaleraNotified(GaleraNotified),
    /// Runs and manages a PostgreSQL server of a ShardedDatabase
    Postgres(Box<Postgres>),
    /// Copies this program into a folder
    Install {
        /// Target folder, which other containers of the pod mount
        folder: PathBuf,
        /// Also writes a file `passwd` there, in which the current user has this name
        #[arg(long, env = "QUARTET_USER_NAME")]
        user_name: Option<String>,
    },
}

/// A command for a SyncCluster.
#[derive(Debug, Args)]
pub(crate) struct To<Command: Subcommand> {
    /// Address or URL of a member or of the Service
    #[arg(long, env = "QUARTET_SERVER", default_value = "http://127.0.0.1:8101", global = true)]
    pub(crate) server: String,
    #[command(flatten)]
    pub(crate) login: Login,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, FromArgMatches};
    use quartet_input::flags::lenient;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        lenient(Arguments::command()).debug_assert();
    }

    #[test]
    fn values_are_read_as_people_type_them() {
        let member = "--id 0 --data d --peers 0=a:1";
        for (line, read) in [
            (format!("sync {member} --lock-default-ttl 1m30s"), "lock_default_ttl: 90s"),
            (format!("sync {member} --cache-lease 1.5s"), "lease: 1.5s"),
            (format!("sync {member} --cache-max-bytes 1.5Gi"), "max_bytes: 1610612736"),
            (format!("sync {member} --log-format JSON"), "log_format: Json"),
            (format!("storage {member} --http localhost:1"), "http: 127.0.0.1:1"),
            ("dev --database :1".to_owned(), "database: Some(0.0.0.0:1)"),
            ("galera --id 0 --pod-ip ::1 --gcache-size 256MiB".to_owned(), "gcache_size: 268435456"),
            ("galera --id 0 --pod-ip ::1 --snapshot-isolation OFF".to_owned(), "snapshot_isolation: false"),
        ] {
            let line = format!("quartet-node {line}");
            let matches = lenient(Arguments::command()).try_get_matches_from(line.split_whitespace());
            let arguments = format!("{:?}", Arguments::from_arg_matches(&matches.unwrap()).unwrap());
            assert!(arguments.contains(read), "{arguments}");
        }
    }

    #[test]
    fn errors_name_the_option() {
        let member = "--id 0 --data d";
        let cluster = format!("{member} --peers 0=a:1");
        for (line, named) in [
            (format!("sync {member}"), "--peers"),
            (format!("sync {member} --peers 0=a"), "--peers"),
            (format!("sync {member} --admin 127.0.0.1:1"), "--admin-token-file"),
            (format!("sync {cluster} --drain-timeout 30"), "--drain-timeout"),
            (format!("sync {cluster} --lock-default-ttl 25h"), "--lock-default-ttl"),
            (format!("sync {cluster} --partitions 65"), "--partitions"),
            (format!("sync {cluster} --queue-visibility-timeout 13h"), "--queue-visibility-timeout"),
            (format!("sync {cluster} --queue-max-deliveries 0"), "--queue-max-deliveries"),
            (format!("sync {cluster} --queue-max-bytes 1Ki"), "--queue-max-bytes"),
            (format!("sync {cluster} --cache-max-bytes 1000Ki"), "--cache-max-bytes"),
            (format!("sync {cluster} --cache-lease 2m"), "--cache-lease"),
            (format!("storage {cluster} --copies 8"), "--copies"),
            (format!("storage {cluster} --copies 0"), "--copies"),
            (format!("storage {cluster} --health-timeout 0s"), "--health-timeout"),
            (format!("storage {cluster} --blocks x"), "--blocks"),
            ("dev --members 2".to_owned(), "1, 3, 5 or 7"),
        ] {
            let line = format!("quartet-node {line}");
            let error = Arguments::try_parse_from(line.split_whitespace()).unwrap_err().to_string();
            assert!(error.contains(named), "{error}");
        }
    }
}
