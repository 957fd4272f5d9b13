//! Reads that a client fetches in parts. Each shard keeps a portal open, so the router buffers no rows.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::BytesMut;
use postgres_protocol::message::frontend;
use quartet_pgwire::{Backend, Delivery, Subject};

use crate::session::connections::ConnectionKey;
use crate::session::execute::request::consistent_snapshot::Spread;
use crate::session::execute::request::response::{Request, Until, relay};
use crate::session::execute::request::{Planned, Requester, ShardPortal};
use crate::session::transaction::participants::Needs;
use crate::shards::connection::Result;

/// Whether the execution must call `open_parts` and not read the rows.
pub(crate) fn is_in_parts(requester: &Requester<'_>, planned: Planned<'_>) -> bool {
    planned.execution.bind.delivery == Delivery::PartsWanted
        && !requester.client.has_filter()
        && requester.transaction.is_open()
        && !requester.transaction.is_single_statement()
}

/// Binds the statement, which takes its snapshots. On several shards, the caller has described it.
pub(crate) async fn open_parts(
    requester: &mut Requester<'_>,
    planned: Planned<'_>,
    request: Request<'_>,
    connections: &[ConnectionKey],
) -> Result<String> {
    static LAST_NUMBER: AtomicU64 = AtomicU64::new(0);
    let name: Arc<str> = format!("quartet_{}", LAST_NUMBER.fetch_add(1, Ordering::Relaxed)).into();
    let mut bind = request.bind.clone();
    bind.delivery = Delivery::Portal(name.clone());
    let request = Request { bind: &bind, ..request };

    let mut portals = Vec::new();
    for connection in connections {
        let oids = requester.context.oids(planned.catalog, connection.shard).await?;
        requester.instance(*connection)?.close_portal_after(&name);
        portals.push(ShardPortal { connection: *connection, name: name.clone(), oids });
    }

    if let [ShardPortal { connection, oids, .. }] = &portals[..] {
        let describe = planned.execution.describe;
        let check = requester.check_in_request(planned, *connection);
        let instance = requester.transaction.connections.get(*connection)?;
        request.send_checked(instance, oids, false, check, describe).await?;
        relay(Until::EndOfResponse, requester.client, instance, oids, request.number, describe).await?;
    } else {
        let requests = vec![request; connections.len()];
        requester.bind_together(Spread::new(planned.catalog, &requests, connections), false).await?;
    }
    *requester.shard_portals = portals;
    Ok("SELECT 0".into())
}

/// Sends up to `limit` rows, or all for 0, and returns their number. Removes the portals that have ended.
pub(crate) async fn send_from(
    requester: &mut Requester<'_>,
    portals: &mut Vec<ShardPortal>,
    limit: u32,
) -> Result<u64> {
    let mut rows = 0;
    while let Some(ShardPortal { connection, name, oids }) = portals.first()
        && (limit == 0 || rows < limit.into())
    {
        requester.enter_primary(connection.shard, Needs::NOTHING).await?;

        let left = u64::from(limit).saturating_sub(rows);
        let mut request = BytesMut::new();
        frontend::describe(Subject::Portal.into(), name, &mut request)?;
        frontend::execute(name, i32::try_from(left).unwrap_or(0), &mut request)?;
        frontend::sync(&mut request);
        let instance = requester.transaction.connections.get(*connection)?;
        instance.send(&request).await?;

        let mut types = Vec::new();
        let mut has_more = false;
        while let Some(mut frame) = instance.next_message().await? {
            match frame.tag {
                Backend::RowDescription => types = oids.columns(frame.body)?.1,
                Backend::PortalSuspended => has_more = true,
                Backend::NoticeResponse => frame.write(&mut requester.client.out),
                Backend::DataRow => {
                    frame.body = oids.row(frame.body, &types);
                    frame.write(&mut requester.client.out);
                    rows += 1;
                }
                _ => {}
            }
            requester.client.flush_if_full().await?;
        }

        requester.transaction.share_settings_of_code(requester.client, *connection).await?;
        if !has_more {
            portals.remove(0);
        }
    }
    Ok(rows)
}
