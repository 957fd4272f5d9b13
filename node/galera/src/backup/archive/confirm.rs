//! Proves that the cluster keeps the DDL in this member's log.
//!
//! A member on which DDL succeeds does not wait for the others. If the statement fails on most of them, they expel that
//! member later. Until then, its log has changes that the cluster never had.

use std::time::Instant;

use mysql_async::prelude::Queryable;
use quartet_backup::Error;
use tokio::time::sleep;

use super::{TICK, TIMEOUT, point};
use crate::backup::failed;
use crate::server::sql::{disconnect, within};
use crate::server::status::{QUERY, Status};
use crate::unreplicated::Unreplicated;

/// Once a majority has applied all that this member has, every vote on it is decided. A member that can write after
/// that has lost none.
pub(super) async fn confirm(members: &Unreplicated) -> Result<(), Error> {
    let unconfirmed = || Error::new("the other members have not confirmed the last DDL statement");
    let mut connection = members.sql.connect().await.map_err(|error| failed(&error))?;
    let rows = within(TIMEOUT, connection.query::<(String, String), _>(QUERY)).await;
    disconnect(connection).await;
    let (status, start) = (Status::new(rows.map_err(|error| failed(&error))?), Instant::now());
    let (own, size) = status.position().zip(status.group_size()).ok_or_else(unconfirmed)?;
    let has_majority = || {
        let positions = members.client.peers.now().into_iter().filter_map(|peer| peer.primary()?.position);
        2 * (1 + positions.filter(|other| other.cluster == own.cluster && other.seqno >= own.seqno).count())
            > size
    };
    while !has_majority() {
        if start.elapsed() > TIMEOUT {
            return Err(unconfirmed());
        }
        sleep(TICK).await;
    }
    point::test_write(&members.sql).await.map_err(|error| failed(&error))
}
