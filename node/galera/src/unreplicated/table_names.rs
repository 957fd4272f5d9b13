//! Tells a member without data which [`TableNames`] its copy will have. Its server must start with them before the copy.

use super::Unreplicated;
use crate::peers::requests::{Failure, PeerClient};
use crate::server::table_names::TableNames;

pub(super) const PATH: &str = "/table-names";

/// Asks the members of the Primary component, until one answers.
pub(crate) async fn of_cluster(client: &PeerClient) -> Result<TableNames, Failure> {
    let mut failure = Failure::from("no member is part of a Primary component");
    let peers = client.peers.now();
    let addresses: Vec<_> = peers.iter().filter_map(|peer| peer.primary().and(peer.address)).collect();

    for address in addresses {
        match client.get::<TableNames>(address, PATH).await {
            Ok(names) => return Ok(names),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

impl Unreplicated {
    /// The data of any other member may be incomplete, or belong to another cluster.
    pub(super) fn table_names_of_primary(&self) -> Result<TableNames, Failure> {
        if !self.published.borrow().peer.primary {
            return Err("this member is not part of a Primary component".into());
        }
        Ok(self.volume.table_names()?)
    }
}
