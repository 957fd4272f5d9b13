//! `console`: web pages for all resources. It has its own permissions in Kubernetes and its own database user.

pub mod access;
mod fleet;
mod summary;

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use anyhow::Context;
use clap::Args;
use quartet_console::{Login, Options};
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

use access::Key;

const EVERY: Duration = Duration::from_secs(2);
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
    let current = async {
        loop {
            match fleet::read(&client, &namespace, &key, write).await {
                Ok(resources) => {
                    sender.send_replace(quartet_console::fleet::Fleet { resources, problem: None });
                }
                // Keep the last known resources.
                Err(error) => {
                    let problem = format!("the API server does not respond: {error}");
                    sender.send_modify(|fleet| fleet.problem = Some(problem));
                }
            }
            sleep(EVERY).await;
        }
    };
    tokio::select! {
        () = current => {}
        () = stop.cancelled() => {}
    }
    console.stop(DRAIN).await;
    Ok(())
}
