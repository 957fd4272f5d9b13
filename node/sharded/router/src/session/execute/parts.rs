//! Reads that a client fetches in parts. Each shard keeps a portal open, so the router buffers no rows.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::BytesMut;
use postgres_protocol::message::frontend;
use quartet_pgwire::{Backend, Delivery, Subject};
use quartet_plan::catalog::Oids;

use super::response::{Request, relay};
use super::together::Spread;
use super::{Executor, Planned};
use crate::session::client::FLUSH_BYTES;
use crate::session::connections::{ConnectionKey, RunOn};
use crate::session::transaction::participants::Needs;
use crate::shards::connection::QueryError;

/// A portal of one shard. It is closed after this was dropped.
pub(in crate::session) struct ShardPortal {
    connection: ConnectionKey,
    name: Arc<str>,
    oids: Arc<Oids>,
}

impl Executor<'_> {
    /// Whether the execution must call [`Self::open_parts`] and not read the rows.
    pub(super) fn is_in_parts(&self, planned: Planned<'_>) -> bool {
        planned.execution.bind.delivery == Delivery::PartsWanted
            && !self.client.has_filter()
            && self.transaction.is_open()
            && !self.transaction.is_single_statement()
    }

    /// Binds the statement, which takes its snapshots. On several shards, the caller has described it.
    pub(super) async fn open_parts(
        &mut self,
        planned: Planned<'_>,
        request: Request<'_>,
        connections: &[ConnectionKey],
    ) -> Result<String, QueryError> {
        static LAST_NUMBER: AtomicU64 = AtomicU64::new(0);
        let name: Arc<str> = format!("quartet_{}", LAST_NUMBER.fetch_add(1, Ordering::Relaxed)).into();
        let mut bind = request.bind.clone();
        bind.delivery = Delivery::Portal(name.clone());
        let request = Request { bind: &bind, ..request };

        let mut sources = Vec::new();
        for connection in connections {
            let oids = self.context.oids(planned.catalog, connection.shard).await?;
            self.transaction.connections.get(*connection)?.close_portal_after(&name);
            sources.push(ShardPortal { connection: *connection, name: name.clone(), oids });
        }

        if let [ShardPortal { connection, oids, .. }] = &sources[..] {
            let check = self.check_in_request(planned, *connection);
            let instance = self.transaction.connections.get(*connection)?;
            request.send_checked(instance, oids, false, check, planned.execution.describe).await?;
            relay(self.client, instance, oids, request.number, planned.execution.describe).await?;
        } else {
            let requests = vec![request; connections.len()];
            self.bind_together(Spread::new(planned.catalog, &requests, connections), false).await?;
        }
        *self.shard_portals = sources;
        Ok("SELECT 0".into())
    }

    /// Sends up to `limit` rows, or all for 0, and returns their number. Removes the sources that have ended.
    pub(in crate::session) async fn send_from(
        &mut self,
        sources: &mut Vec<ShardPortal>,
        limit: u32,
    ) -> Result<u64, QueryError> {
        let mut rows = 0;
        while let Some(ShardPortal { connection, name, oids }) = sources.first()
            && (limit == 0 || rows < limit.into())
        {
            self.transaction
                .enter(&[connection.shard], RunOn::Primary, Needs { snapshot: false, time: false })
                .await?;

            let left = u64::from(limit).saturating_sub(rows);
            let mut request = BytesMut::new();
            frontend::describe(Subject::Portal.into(), name, &mut request)?;
            frontend::execute(name, i32::try_from(left).unwrap_or(0), &mut request)?;
            frontend::sync(&mut request);
            let instance = self.transaction.connections.get(*connection)?;
            instance.send(&request).await?;

            let mut types = Vec::new();
            let mut has_more = false;
            while let Some(mut frame) = instance.next_message().await? {
                match frame.tag {
                    Backend::RowDescription => types = oids.columns(frame.body)?.1,
                    Backend::PortalSuspended => has_more = true,
                    Backend::NoticeResponse => frame.write(&mut self.client.out),
                    Backend::DataRow => {
                        frame.body = oids.row(frame.body, &types);
                        frame.write(&mut self.client.out);
                        rows += 1;
                    }
                    _ => {}
                }
                if self.client.out.len() > FLUSH_BYTES {
                    self.client.flush().await?;
                }
            }

            self.transaction.share_settings_of_code(self.client, *connection).await?;
            if !has_more {
                sources.remove(0);
            }
        }
        Ok(rows)
    }
}
