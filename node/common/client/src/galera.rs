//! Interfaces of the instance managers of a GaleraCluster: for the operator, with authentication, and for each other.
//!
//! | request | port | |
//! |---|---|---|
//! | `GET /v1/member` | 8199, token | [`Report`]. The request contains the members' addresses ([`MEMBERS`](crate::admin::MEMBERS)) |
//! | `POST /v1/bootstrap` [`Bootstrap`] | 8199, token | bootstraps a new Primary component from exactly this position |
//! | `POST /v1/drain` [`Drain`] | 8199, token | moves clients to other members. Expires unless repeated |
//! | `GET /peer` | 8200 | [`PeerReport`] |
//! | `POST /checksums` | 8200, token | checksums of some rows of a table, for the next member |
//! | `GET /copy`, `/events`, `/sequences`, `/votes`, `/gap` | 8200, token | for other members: the ID of the last full copy, and state that Galera does not replicate |
//! | `POST /proxy/leaves` | 8200 | the requesting proxy is shutting down: closes its connections when they are idle |

mod position;
mod settings;

use std::{net::IpAddr, ops::RangeInclusive};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::{
    position::{NotAPosition, Position},
    settings::{
        Balance, BegunFrom, Consistency, Database, Privileges, Proxy, ResyncOrder, Settings, Shape, Sst,
        User, UserPrivileges, passwords,
    },
};

/// Port for probes, proxies and other managers.
pub const CHECK_PORT: u16 = 8200;
/// Ports for receiving a full copy (SST). Each start uses the next one: the donor of a server that crashed continues to send for a
/// while, and the next server must not receive that. The agent of Amazon EKS keeps only 24 ports for a peer of a NetworkPolicy.
pub const ROTATED_PORTS: RangeInclusive<u16> = 4444..=4459;

/// An earlier Primary component.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Component {
    /// Position at which it was formed.
    pub since: Position,
    /// Ordinals of its members.
    pub members: Vec<u16>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberState {
    /// The volume is empty. Waits to create the cluster or to join it.
    Empty,
    /// Reads the position of the data.
    #[default]
    Examining,
    /// MariaDB is not running, and the position is known. Waits for a Primary component, or for the permission to bootstrap.
    Waiting,
    /// MariaDB is not running, and the data cannot be used: an interrupted transfer, data without a position, or data that Galera
    /// marked as inconsistent. A copy from a Synced member replaces it. Only inconsistent data has a position, because its files are
    /// complete: a manual recovery can continue from it.
    Unusable,
    /// Creates an empty database.
    Initialising,
    /// Receives missing transactions (IST) or all data (SST).
    Joining,
    /// Part of the Primary component, and up to date.
    Synced,
    /// Part of the Primary component, and sends its data to a joiner.
    Donor,
    /// Running, but not part of a Primary component: it refuses queries. Or it has not answered its manager for seconds: then its
    /// position and status are not reported.
    NonPrimary,
    /// Stopping.
    Stopping,
    /// MariaDB exits repeatedly, or its data cannot be recovered.
    Failed,
}

impl MemberState {
    /// Part of a Primary component.
    pub fn is_primary(self) -> bool {
        matches!(self, Self::Synced | Self::Donor)
    }
}

/// Status of MariaDB (`SHOW STATUS LIKE 'wsrep_%'`).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServerStatus {
    /// `wsrep_gcomm_uuid`: identifies this run of the server, for evictions.
    pub node: Uuid,
    /// `wsrep_cluster_status`: Primary, non-Primary or Disconnected.
    pub cluster_status: String,
    /// `wsrep_cluster_size`, as this member sees it.
    pub cluster_size: u32,
    /// `wsrep_local_state_comment`.
    pub local_state_comment: String,
    /// `wsrep_ready`.
    pub ready: bool,
    #[serde(default)]
    pub flow_control: FlowControl,
    /// Connections of clients.
    pub connections: u32,
    pub version: String,
}

/// Fractions of the last minute, 0 to 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FlowControl {
    /// Replication was paused for any member.
    pub paused: f64,
    /// This member requested the pause, because it could not keep up.
    pub requested: f64,
}

#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberReport {
    /// Name of the cluster's resource.
    pub name: String,
    /// Version of the manager.
    pub version: String,
    pub ordinal: u16,
    /// ID of the volume. An emptied volume gets a new one.
    pub incarnation: Uuid,
    /// Random ID that changes with every start of the manager and every exit of its server. A new ID proves that the earlier server
    /// has exited.
    pub run: Uuid,
    pub state: MemberState,
    /// Details for people: why it is Unusable or Failed, or what it is waiting for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The last committed position; if MariaDB is not running, recovered from the data. None if there is no usable data, or if it is
    /// not known yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<Position>,
    /// The server was killed during a DDL statement, such as ALTER TABLE, which may be partly applied. All transactions up to the
    /// position are complete.
    #[serde(default)]
    pub torn: bool,
    /// The volume has files, but its data is missing, and the other members may not have all of it.
    #[serde(default)]
    pub gone: bool,
    /// The last Primary component that the data knows. Reported only if there is none now. If MariaDB is not running, it is reported
    /// some seconds after the position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_component: Option<Component>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<ServerStatus>,
    /// Received bytes of the current transfer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transferred_bytes: Option<u64>,
    pub draining: bool,
    /// It is the writer, or is about to become it.
    #[serde(default)]
    pub writes: bool,
    /// It is about to become the writer, but has been applying earlier transactions for seconds. The writer's clients wait.
    #[serde(default)]
    pub catches_up: bool,
    /// Operation whose permission to bootstrap this run has used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub granted: Option<Uuid>,
    /// State of databases and users. None if another member applies them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema: Option<SchemaReport>,
    /// Some tables (`database.table`) that Galera does not replicate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tables_not_replicated: Vec<String>,
    /// Some tables (`database.table`) whose rows differ from those of the previous member.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differing_tables: Vec<String>,
    /// MariaDB's error, if it runs without `spec.config` because of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_refused: Option<String>,
    pub disk_free_bytes: u64,
    pub disk_total_bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SchemaReport {
    /// Hash of the applied settings, as received from the operator.
    pub settings: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<SchemaFault>,
}

/// A statement that the server refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SchemaFault {
    /// Path in the resource: `spec.databases[0].initSql`.
    pub field: String,
    /// The statement, shortened. Never contains a password.
    pub statement: String,
    /// MariaDB's error, with its number.
    pub error: String,
}

/// Report of a manager to the others. Not authenticated, so it contains no secrets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct PeerReport {
    /// Unique ID of the GaleraCluster, from the current settings. Reports with another one are ignored.
    pub cluster_name: String,
    /// `wsrep_cluster_name` that the server was started with. Differs if the resource was deleted and created again while the server
    /// was running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_name: Option<String>,
    pub ordinal: u16,
    /// The ID of this run, as in [`MemberReport`].
    pub run: Uuid,
    pub state: MemberState,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<Position>,
    /// ID of the running server ([`ServerStatus::node`]).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Uuid>,
    /// True if a server process is running, in any state.
    pub server_runs: bool,
    /// Proxies can send clients to this member.
    #[serde(default)]
    pub serves: bool,
    /// The server has answered recently.
    #[serde(default)]
    pub prompt: bool,
    /// This member is running `initSql` now.
    #[serde(default)]
    pub applies_schema: bool,
    /// This member can be the single writer. The one with the lowest ordinal is chosen.
    #[serde(default)]
    pub takes_writers: bool,
    /// It can be the writer, but accepts none of the writer's clients yet.
    /// Remove after 0.8: the default, which is for members of 0.7.0. They accept these clients whenever they can be the writer.
    #[serde(default)]
    pub stands_by: bool,
    /// It gives up the role of the writer, and may still have the writer's clients. No other member takes over before that ends.
    #[serde(default)]
    pub hands_over: bool,
    /// While it drains: the members that drain next ([`Drain`]).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub next: Vec<u16>,
    /// It accepts no clients and has none left.
    #[serde(default)]
    pub deserted: bool,
    /// The donor of its full copy. The donor cannot serve clients during the transfer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub takes_from: Option<u16>,
    /// The server is part of a Primary component, also while it is stopping or joining.
    pub primary: bool,
    /// See [`is_volume_full`].
    #[serde(default)]
    pub volume_full: bool,
    /// UUID of the data after the last manual recovery, if this member has joined it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub begun: Option<Uuid>,
    /// Addresses of the group's members. A crashed member is included until the group has excluded it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<IpAddr>,
}

/// Whether all members refuse writes because of this volume. False if it was not measured.
pub fn is_volume_full(free_bytes: u64, total_bytes: u64) -> bool {
    total_bytes > 0 && free_bytes < (total_bytes / 20).clamp(64 << 20, 1 << 30)
}

/// Permission to bootstrap a new Primary component, valid only for exactly this state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Bootstrap {
    /// ID of the operation that the operator has recorded.
    pub operation: Uuid,
    pub incarnation: Uuid,
    pub run: Uuid,
    /// None: the volume is empty, and the cluster is created on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<Position>,
    /// Gives the data a new UUID, the operation's ID, and continues from the position's seqno. Members with newer data of the old UUID
    /// cannot join. Needs a position.
    #[serde(default)]
    pub new_history: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Drain {
    pub operation: Uuid,
    pub run: Uuid,
    /// Members that drain next. They get no new clients if another member can take them, or if clients can wait: these clients would
    /// have to move again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub next: Vec<u16>,
}
