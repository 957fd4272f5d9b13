//! The command line.

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use jiff::Timestamp;

use crate::dialog::Dialog;
use crate::kubectl::Kubectl;
use crate::restore;

/// Inspects and operates Quartet's resources.
#[derive(Parser)]
#[command(name = "kubectl-quartet", bin_name = "kubectl quartet", version)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(crate) dialog: Dialog,
    #[command(flatten)]
    pub(crate) kubectl: Kubectl,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Shows health, members, pods, volumes and backups.
    Status(Name),
    /// Forwards a port and starts psql, mariadb, redis-cli or aws. Without that client, prints the settings.
    Connect(Connect),
    /// Takes a backup now.
    Backup(Name),
    /// Creates a copy of a resource from its backups. The resource itself is not changed.
    Restore(Restore),
    /// Restarts the members, one at a time.
    Restart(Name),
    /// Makes a replica the primary of its shard, or continues a stopped cluster from one member.
    Promote {
        #[arg(value_parser = pod)]
        pod: String,
        /// Give up the writes that this pod has not received. Needed if there is no primary or quorum.
        #[arg(long, env = "QUARTET_ACCEPT_LOSS")]
        accept_loss: bool,
    },
    /// Gives a pod an empty volume, and keeps the old one.
    ReplaceVolume {
        #[arg(value_parser = pod)]
        pod: String,
        /// Go on even if data may lose its last copy, or the members their quorum.
        #[arg(long, env = "QUARTET_ACCEPT_LOSS")]
        accept_loss: bool,
    },
    /// Writes objects, events and logs to one file, without secrets.
    Report(Report),
}

#[derive(clap::Args)]
pub(crate) struct Name {
    /// For example synccluster/demo, storage/files, galera/shop or sharded/store.
    #[arg(value_name = "KIND/NAME", required = true, num_args = 1..=2)]
    pub(crate) resource: Vec<String>,
}

#[derive(clap::Args)]
pub(crate) struct Connect {
    #[command(flatten)]
    pub(crate) name: Name,
    /// A user, token or S3 key of the spec. Default: the first.
    #[arg(long, env = "QUARTET_USER")]
    pub(crate) user: Option<String>,
    /// The local port. Default: a free one.
    #[arg(long, env = "QUARTET_PORT")]
    pub(crate) port: Option<u16>,
    /// Start no client. Print the settings, with the password, and forward until Ctrl-C.
    #[arg(long, env = "QUARTET_PRINT", conflicts_with = "arguments")]
    pub(crate) print: bool,
    /// Arguments for the client.
    #[arg(last = true)]
    pub(crate) arguments: Vec<String>,
}

#[derive(clap::Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    pub(crate) name: Name,
    /// The name of the copy. Its namespace is that of the source, unless you give another.
    #[arg(long, env = "QUARTET_TO", value_name = "[NAMESPACE/]NEW", value_parser = destination)]
    pub(crate) to: Destination,
    /// For the two databases, such as 2027-01-31T14:05:00Z. Default: the newest state in the bucket.
    #[arg(long, env = "QUARTET_TIME", value_parser = restore::parse_time, conflicts_with = "backup")]
    pub(crate) time: Option<Timestamp>,
    /// A name from status.backups.
    #[arg(long, env = "QUARTET_BACKUP")]
    pub(crate) backup: Option<String>,
    /// Create nothing, and print the copy's manifest.
    #[arg(long, env = "QUARTET_PRINT")]
    pub(crate) print: bool,
}

#[derive(Clone)]
pub(crate) struct Destination {
    pub(crate) namespace: Option<String>,
    pub(crate) name: String,
}

#[derive(clap::Args)]
pub(crate) struct Report {
    #[command(flatten)]
    pub(crate) name: Name,
    /// Default: quartet-report-NAME-TIME.txt.
    #[arg(long, short, env = "QUARTET_OUTPUT", value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    /// Where the operator runs. Its log lines about this resource are included.
    #[arg(long, env = "QUARTET_OPERATOR_NAMESPACE", default_value = "quartet-system")]
    pub(crate) operator_namespace: String,
}

fn destination(text: &str) -> Result<Destination, String> {
    let text = text.trim().to_lowercase();
    let (namespace, name) =
        text.split_once('/').map_or((None, &*text), |(namespace, name)| (Some(namespace), name));

    let is_name = |name: &str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    if !is_name(name) || !namespace.is_none_or(is_name) {
        return Err("must be NAME or NAMESPACE/NAME, with letters, digits and hyphens".to_owned());
    }
    Ok(Destination { namespace: namespace.map(str::to_owned), name: name.to_owned() })
}

fn pod(text: &str) -> Result<String, String> {
    let text = text.trim().to_lowercase();
    match text.split_once('/') {
        None => Ok(text),
        Some(("pod" | "pods" | "po", name)) => Ok(name.to_owned()),
        Some(_) => {
            Err("must be a pod, such as demo-0; `kubectl quartet status KIND/NAME` lists them".to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_is_named_as_for_kubectl_and_the_rest_goes_to_the_client() {
        for line in ["x connect galera/shop -n a -- -n b", "x -n a connect galera shop --yes -- -n b"] {
            let Command::Connect(options) = Args::parse_from(line.split(' ')).command else { unreachable!() };
            assert_eq!(options.name.resource.join("/"), "galera/shop");
            assert_eq!(options.arguments, ["-n", "b"]);
        }
    }

    #[test]
    fn the_flags_for_the_connection_reach_kubectl() {
        let line = "x --user admin connect galera/shop --user app --as jane --as-group a --as-group=b \
            --insecure-skip-tls-verify -s https://127.0.0.1:1";
        let args = Args::parse_from(line.split(' '));

        let command = args.kubectl.command();
        let passed: Vec<_> = command.as_std().get_args().map(|word| word.to_str().unwrap()).collect();
        assert_eq!(
            passed.join(" "),
            "--user=admin --as=jane --as-group=a --as-group=b --server=https://127.0.0.1:1 --insecure-skip-tls-verify=true"
        );
        assert!(matches!(args.command, Command::Connect(options) if options.user.as_deref() == Some("app")));
    }
}
