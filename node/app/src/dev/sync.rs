//! The SyncCluster of `dev`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use anyhow::Context;
use clap::Args;
use futures::FutureExt;
use quartet_console::fleet::Detail;
use quartet_member::StartError;
use tokio::net::TcpListener;

use super::{Started, local, peers, settings};
use crate::sync::{Cluster, listen_for_redis};
use crate::values::members;

const REDIS_BASE: u16 = 6381;

#[derive(Debug, Args)]
pub(crate) struct Sync {
    /// Number of members of the SyncCluster
    #[arg(long, env = "QUARTET_MEMBERS", default_value = "3", value_parser = members)]
    members: u16,
    /// First port of the members of the SyncCluster
    #[arg(long, env = "QUARTET_HTTP_BASE", default_value_t = 8101)]
    http_base: u16,
    /// First port of their Redis protocol; 0 disables it [default: 6381]
    #[arg(long, env = "QUARTET_REDIS_BASE")]
    redis_base: Option<u16>,
    #[command(flatten)]
    cluster: Cluster,
}

impl Sync {
    pub(super) async fn start(self, started: &mut Started) -> anyhow::Result<()> {
        let peers = peers(&started.data, self.members)?;
        let mut members = Vec::new();
        let redis = match self.listen_for_redis(started.listen).await {
            Err(error) if self.redis_base.is_none() => {
                eprintln!("Starting without Redis: {error:#}. --redis-base chooses other ports.");
                Vec::new()
            }
            listeners => listeners.context("--redis-base")?,
        };
        for ordinal in 0..self.members {
            let port = self.http_base.checked_add(ordinal);
            let port = port.context("--http-base leaves no room for all members")?;
            let http = SocketAddr::new(started.listen, port);
            let name = format!("member-{ordinal}");
            let mut settings = self.cluster.settings(|cluster, groups| {
                settings(started.data.join(&name), &cluster, groups, ordinal, http, peers.clone())
            })?;
            settings.redis = redis.get(usize::from(ordinal)).cloned();
            let member = quartet_sync::start_with_keys(settings, self.cluster.cache.declared()?)
                .await
                .map_err(|error| match error {
                    StartError::Listen(_) => anyhow::Error::new(error).context("--http-base"),
                    StartError::Replica(_) => error.into(),
                })?;
            started.serve_member(member);
            members.push((name, http));
        }
        started.show(&self.cluster.name, members, Detail::SyncCluster, |first, last| {
            format!(
                "  curl -s {first}/lock/acquire -d '{{\"resource\":\"orders\",\"owner\":\"me\",\"mode\":\"exclusive\",\"ttl_ms\":10000}}'\n  \
                   curl -s '{last}/lock?resource=orders'"
            )
        });
        if let Some(first) = redis.first() {
            let address = local(first.local_addr()?);
            if let Some(shown) = started.shown.last_mut() {
                shown.redis = Some(address);
            }
            let text =
                format!("Redis of the SyncCluster:\n  redis-cli -u redis://{address} set greeting hello");
            started.ready.push(std::future::ready(Ok(text)).boxed());
        }
        Ok(())
    }

    /// Empty without Redis.
    async fn listen_for_redis(&self, listen: IpAddr) -> anyhow::Result<Vec<Arc<TcpListener>>> {
        let (base, mut listeners) = (self.redis_base.unwrap_or(REDIS_BASE), Vec::new());
        for ordinal in (0..self.members).filter(|_| base != 0) {
            let port = base.checked_add(ordinal).context("no room for the ports of all members")?;
            listeners.push(listen_for_redis(SocketAddr::new(listen, port)).await?);
        }
        Ok(listeners)
    }
}
