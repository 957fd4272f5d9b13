//! Command-line arguments. Each option has an environment variable.

use std::{net::SocketAddr, path::PathBuf};

use clap::{Args, Parser, Subcommand, ValueEnum};
use quartet_console::fleet::Kind;
use quartet_crds::common::PullPolicy;

use crate::{
    children::Parent,
    console::{
        Console,
        access::{Key, User},
    },
    telemetry::Format,
};

const POSTGRES_IMAGE: &str = concat!("quartet-postgres:", env!("CARGO_PKG_VERSION"));

#[derive(Debug, Parser)]
#[command(name = "quartet-operator", version, about = "Kubernetes operator for the resources of quartet.dev")]
pub struct Arguments {
    #[command(subcommand)]
    pub command: Command,

    /// Log level, also per module: `info,kube_runtime=debug`
    #[arg(long = "log", env = "QUARTET_LOG", default_value = "info", global = true)]
    pub log: String,

    #[arg(long, env = "QUARTET_LOG_FORMAT", value_enum, default_value = "text", global = true)]
    pub log_format: Format,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Runs the operator; if there are several replicas, only one is active
    Run(Box<Run>),
    /// Prints the CRDs, or writes or checks their files
    Crds(Crds),
    /// Prints what the operator would do for a resource, without doing it
    Plan(Box<Plan>),
    /// Serves the web console
    Console(Box<Console>),
}

/// Settings of the operator that plans depend on.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Default image of the members
    #[arg(long, env = "QUARTET_NODE_IMAGE")]
    pub node_image: String,

    /// Default image of MariaDB 10.11
    #[arg(long, env = "QUARTET_MARIADB_IMAGE", default_value = concat!("quartet-mariadb:", env!("CARGO_PKG_VERSION")))]
    pub mariadb_image: String,

    /// Default image of MariaDB 11.8
    #[arg(long, env = "QUARTET_MARIADB_11_8_IMAGE", default_value = concat!("quartet-mariadb-11.8:", env!("CARGO_PKG_VERSION")))]
    pub mariadb_11_8_image: String,

    /// Default image of HAProxy
    #[arg(long, env = "QUARTET_HAPROXY_IMAGE", default_value = concat!("quartet-haproxy:", env!("CARGO_PKG_VERSION")))]
    pub haproxy_image: String,

    /// Default image of PostgreSQL 15. If it is set, also of each version whose own image is not set
    #[arg(long, env = "QUARTET_POSTGRES_IMAGE", default_value = POSTGRES_IMAGE)]
    pub postgres_image: String,

    /// Default image of PostgreSQL 17
    #[arg(long, env = "QUARTET_POSTGRES_17_IMAGE")]
    pub postgres_17_image: Option<String>,

    /// Default image of PostgreSQL 18
    #[arg(long, env = "QUARTET_POSTGRES_18_IMAGE")]
    pub postgres_18_image: Option<String>,

    /// Default pull policy: Always, IfNotPresent or Never
    #[arg(long, env = "QUARTET_IMAGE_PULL_POLICY", value_parser = pull_policy, default_value = "IfNotPresent")]
    pub image_pull_policy: String,

    /// User and group IDs of pods whose resource sets none
    #[arg(long, env = "QUARTET_USER_IDS", value_enum, ignore_case = true, default_value = "auto")]
    pub user_ids: UserIds,

    /// Namespace of the operator
    #[arg(
        id = "pod_namespace",
        long = "pod-namespace",
        env = "QUARTET_POD_NAMESPACE",
        default_value = "quartet-system"
    )]
    pub namespace: String,

    /// Key from which the passwords of the console's database users are derived; if empty, there are no such users
    #[arg(long, env = "QUARTET_CONSOLE_KEY", default_value = "", hide_env_values = true)]
    pub console_key: Key,

    /// Whether the console's database users may write
    #[arg(long, env = "QUARTET_CONSOLE_WRITE", action = clap::ArgAction::Set, default_value_t = false)]
    pub console_write: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum UserIds {
    /// `platform` on OpenShift, otherwise `image`
    Auto,
    /// Those of the images
    Image,
    /// None: the platform assigns them
    Platform,
}

impl Settings {
    /// The default image for `spec.version` of a GaleraCluster.
    pub fn mariadb_image_of(&self, version: &str) -> String {
        if version == "11.8" { &self.mariadb_11_8_image } else { &self.mariadb_image }.clone()
    }

    /// The default image for this major version. A user's own image may contain all versions.
    pub fn postgres_image_of(&self, version: &str) -> String {
        let given = match version {
            "17" => self.postgres_17_image.as_ref(),
            "18" => self.postgres_18_image.as_ref(),
            _ => Some(&self.postgres_image),
        };
        match given.filter(|image| !image.is_empty()) {
            Some(image) => image.clone(),
            None if self.postgres_image == POSTGRES_IMAGE => {
                POSTGRES_IMAGE.replace(':', &format!("-{version}:"))
            }
            None => self.postgres_image.clone(),
        }
    }

    /// The console's user in a resource's databases.
    pub fn console(&self, kind: Kind, parent: &Parent) -> Option<User> {
        let password = self.console_key.password(kind.path(), &parent.namespace, &parent.name)?;
        Some(User { password, write: self.console_write })
    }

    /// The pull policy of the spec, or else the operator's default.
    pub fn pull_policy(&self, own: Option<PullPolicy>) -> String {
        own.map_or_else(|| self.image_pull_policy.clone(), |policy| policy.as_str().to_owned())
    }
}

fn pull_policy(text: &str) -> Result<String, serde_json::Error> {
    let policy: PullPolicy = quartet_input::choice::any_case(serde_json::Value::from(text))?;
    Ok(policy.as_str().to_owned())
}

#[derive(Args, Debug)]
pub struct Run {
    /// Namespace to watch; empty: all
    #[arg(long, env = "QUARTET_NAMESPACE", default_value = "")]
    pub namespace: String,

    #[command(flatten)]
    pub settings: Settings,

    /// Name of this replica in the Lease; empty: a random name
    #[arg(long, env = "QUARTET_POD_NAME", default_value = "")]
    pub pod_name: String,

    /// Name of the Lease for leader election, in the operator's namespace
    #[arg(long, env = "QUARTET_LEASE", default_value = "quartet-operator")]
    pub lease: String,

    /// Address for /metrics, /healthz and /readyz
    #[arg(long, env = "QUARTET_ADMIN", default_value = "0.0.0.0:8080")]
    pub admin: SocketAddr,

    /// Number of resources of one kind that are reconciled at the same time
    #[arg(long, env = "QUARTET_CONCURRENCY", default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=64))]
    pub concurrency: u16,

    /// Number of resources that restart at the same time after an upgrade of the operator; 0: all
    #[arg(long, env = "QUARTET_MAX_CONCURRENT_UPDATES", default_value_t = 3)]
    pub max_concurrent_updates: u16,
}

#[derive(Args, Debug)]
pub struct Crds {
    /// Folder for the files, one per kind
    #[arg(long, env = "QUARTET_CRDS_OUT")]
    pub out: Option<PathBuf>,

    /// Helm chart that also gets the files
    #[arg(long, env = "QUARTET_CRDS_CHART")]
    pub chart: Option<PathBuf>,

    /// Only compare the files; fails if one differs
    #[arg(long, env = "QUARTET_CRDS_CHECK")]
    pub check: bool,
}

#[derive(Args, Debug)]
pub struct Plan {
    /// KIND/NAME, for example synccluster/demo
    pub resource: String,

    /// Namespace of the resource
    // Not QUARTET_NAMESPACE: in the operator's own pod, this is the watched namespace or empty.
    #[arg(short = 'n', long, env = "QUARTET_PLAN_NAMESPACE", default_value = "default")]
    pub namespace: String,

    #[command(flatten)]
    pub settings: Settings,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn arguments_are_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn every_option_has_an_environment_variable() {
        for command in Arguments::command().get_subcommands() {
            for argument in command.get_arguments().filter(|argument| !argument.is_positional()) {
                let name = argument.get_env().map(|name| name.to_string_lossy().into_owned());
                assert!(name.is_some_and(|name| name.starts_with("QUARTET_")), "{}", argument.get_id());
            }
        }
    }
}
