//! Proves that the other members could apply all that this member has.
//!
//! A member on which a change succeeds does not wait for the others. If it fails there, they vote later.

use std::time::{Duration, Instant};

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use quartet_client::galera::{MemberState, PeerReport};
use tokio::time::sleep;

use crate::peers::requests::Failure;
use crate::server::status::{QUERY, Status};
use crate::unreplicated::Unreplicated;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until each member of the group has applied everything, or has left. It does not wait for joiners and donors,
/// which can be hours behind.
pub(super) async fn confirm(members: &Unreplicated, connection: &mut Conn) -> Result<(), Failure> {
    let own = status(connection).await?.position().ok_or("the server has no position")?;
    let is_done = |peer: &PeerReport| {
        matches!(peer.state, MemberState::Joining | MemberState::Donor)
            || peer.primary
                && peer.position.is_some_and(|it| it.cluster == own.cluster && it.seqno >= own.seqno)
    };
    loop {
        // The published status has the right members also after a full copy.
        let current = status(connection).await?;
        let published = members.published.borrow().status.clone();
        let group = published.filter(|group| group.view() == current.view()).unwrap_or(current);

        let peers = members.client.peers.now();
        let is_member = |address| group.members().any(|member| Some(member) == address);
        let done =
            peers.iter().filter(|peer| is_member(peer.address) && peer.report.as_ref().is_some_and(is_done));
        if group.group_size().is_some_and(|size| size <= 1 + done.count()) {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    // The manager records the votes in the server's log each time before it publishes.
    let (mut published, after) = (members.published.clone(), Instant::now() + POLL_INTERVAL);
    published.wait_for(|published| published.at > after).await.map(drop)?;
    if members.is_gap_required().await? { Err("a change has failed on a member".into()) } else { Ok(()) }
}

async fn status(connection: &mut Conn) -> mysql_async::Result<Status> {
    connection.query::<(String, String), _>(QUERY).await.map(Status::new)
}
