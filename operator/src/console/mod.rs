//! `console`: web pages for all resources. It has its own permissions in Kubernetes and its own database user.

pub mod access;
mod fleet;
mod follow;
mod history;
mod summary;

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use anyhow::Context;
use clap::Args;
use quartet_console::{Login, Options};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use access::Key;

const DRAIN: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
pub struct Console {
    /// Namespace whose resources are shown; empty: all
    #[arg(long, env = "QUARTET_NAMESPACE", default_value = "")]
    pub namespace: String,

    /// Address of the web pages
    #[arg(long, env = "QUARTET_CONSOLE", default_value = "0.0.0.0:8080")]
    pub listen: SocketAddr,

    /// File with the token for logging in
    #[arg(long, env = "QUARTET_CONSOLE_TOKEN_FILE")]
    pub token_file: PathBuf,

    /// Whether the console may change data
    #[arg(long = "write", env = "QUARTET_CONSOLE_WRITE", action = clap::ArgAction::Set, default_value_t = false)]
    pub write: bool,

    /// Key from which the passwords of the console's database users are derived; must be the operator's key
    #[arg(long = "key", env = "QUARTET_CONSOLE_KEY", default_value = "", hide_env_values = true)]
    pub key: Key,

    /// Origins whose web pages may use the JSON API, such as https://app.example; separated by commas
    #[arg(long, env = "QUARTET_CORS_ORIGIN", value_delimiter = ',')]
    pub cors_origin: Vec<String>,
}

pub async fn run(options: Console, client: kube::Client, stop: CancellationToken) -> anyhow::Result<()> {
    let Console { namespace, listen, token_file, write, key, cors_origin } = options;
    let (sender, fleet) = watch::channel(quartet_console::fleet::Fleet::default());
    let login = Login::Token(token_file);
    let origins = cors_origin.into_iter().filter(|origin| !origin.trim().is_empty()).collect();
    let options = Options { listen, login, write, origins };
    let console = quartet_console::start(options, fleet).await.context("--listen")?;
    let watches = follow::Watches { client, namespace, fleet: sender };
    tokio::select! {
        () = watches.run(&key, write) => {}
        () = stop.cancelled() => {}
    }
    console.stop(DRAIN).await;
    Ok(())
}
