//! Corrects the members in the status of a server that has received a full copy.
//!
//! Galera 26.4 skips the changes of the group that happened during the copy, and reports the earlier addresses until the
//! next change. A member that had left would wait forever for its removal. The copied tables have the right addresses.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::status::Status;

const QUERY: &str = "SELECT c.view_id, GROUP_CONCAT(m.node_incoming_address) \
    FROM mysql.wsrep_cluster c JOIN mysql.wsrep_cluster_members m USING (cluster_uuid) GROUP BY c.view_id";

/// The group in which the server has first become Synced.
#[derive(Debug)]
pub(super) struct FirstGroup {
    reported: Status,
    addresses: String,
}

impl FirstGroup {
    /// None if the group has changed since `status` was read.
    pub(super) async fn read(connection: &mut Conn, status: &Status) -> mysql_async::Result<Option<Self>> {
        let recorded: Option<(u64, String)> = connection.query_first(QUERY).await?;
        let current = recorded.filter(|(view, _)| status.view() == Some(*view));
        Ok(current.map(|(_, addresses)| Self { reported: status.clone(), addresses }))
    }

    pub(super) fn correct(&self, status: &mut Status) {
        if status.view() == self.reported.view() && status.members().eq(self.reported.members()) {
            status.set_members(&self.addresses);
        }
    }
}
