//! The SyncCluster of `dev`.

use std::net::SocketAddr;

use anyhow::Context;
use clap::Args;
use quartet_console::fleet::Detail;
use quartet_member::StartError;

use super::{Started, peers, settings};
use crate::sync::Cluster;
use crate::values::members;

#[derive(Debug, Args)]
pub(crate) struct Sync {
    /// Number of members of the SyncCluster
    #[arg(long, env = "QUARTET_MEMBERS", default_value = "3", value_parser = members)]
    members: u16,
    /// First port of the members of the SyncCluster
    #[arg(long, env = "QUARTET_HTTP_BASE", default_value_t = 8101)]
    http_base: u16,
    #[command(flatten)]
    cluster: Cluster,
}

impl Sync {
    pub(super) async fn start(self, started: &mut Started) -> anyhow::Result<()> {
        let peers = peers(&started.data, self.members)?;
        let mut members = Vec::new();
        for ordinal in 0..self.members {
            let port = self.http_base.checked_add(ordinal);
            let port = port.context("--http-base leaves no room for all members")?;
            let http = SocketAddr::new(started.listen, port);
            let name = format!("member-{ordinal}");
            let settings = self.cluster.settings(|cluster, groups| {
                settings(started.data.join(&name), &cluster, groups, ordinal, http, peers.clone())
            })?;
            let member = quartet_sync::start(settings).await.map_err(|error| match error {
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
        Ok(())
    }
}
