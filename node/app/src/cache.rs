//! `cache`: reads and writes the cache of a SyncCluster.

use std::io::{IsTerminal, Read, Write};
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Subcommand;
use quartet_client::SyncClient;
use quartet_client::cache::{Put, VALUE_BYTES_MAX};

use crate::args::To;
use crate::values::{duration, millis};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Prints a value; fails if there is none
    Get { key: String },
    /// Writes a value and prints its version; without a value or with -, stores the bytes of standard input
    Put {
        key: String,
        value: Option<String>,
        /// Time until the value expires
        #[arg(long, value_parser = duration)]
        ttl: Option<Duration>,
    },
    /// Deletes a value
    Delete { key: String },
}

pub(crate) async fn run(To { server, login, command }: To<Command>) -> anyhow::Result<()> {
    let client = SyncClient::with_credentials(&server, &login.credentials()?)
        .context("--server, --ca-file or --token")?;
    match command {
        Command::Get { key } => {
            let Some(cached) = client.cache_get(&key).await? else {
                bail!("the cache has no value for {key}")
            };
            let mut out = std::io::stdout().lock();
            out.write_all(&cached.bytes()?)?;
            if out.is_terminal() {
                writeln!(out)?;
            }
            out.flush()?;
        }
        Command::Put { key, value, ttl } => {
            let value = value.filter(|value| value != crate::stdin::NAME);
            let value = value.map_or_else(standard_input, |value| Ok(value.into_bytes()))?;
            let ttl_ms = ttl.map(millis);
            println!("{}", client.cache_put(&Put { ttl_ms, ..Put::bytes(key, value) }).await?.version);
        }
        Command::Delete { key } => _ = client.cache_delete(&key).await?,
    }
    Ok(())
}

fn standard_input() -> anyhow::Result<Vec<u8>> {
    let (mut value, most) = (Vec::new(), VALUE_BYTES_MAX as u64);
    // With one byte more than allowed, the server refuses the value.
    std::io::stdin().lock().take(most + 1).read_to_end(&mut value).context("cannot read standard input")?;
    Ok(value)
}
