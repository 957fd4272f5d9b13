//! The view of this member that its manager publishes. Tasks and HTTP routes read it, and do not know the manager.

use std::time::Instant;

use quartet_client::galera::{MemberReport, PeerReport};

use crate::server::status::Status;

/// The member at one moment.
#[derive(Clone, Debug)]
pub struct Published {
    pub at: Instant,
    pub member: MemberReport,
    pub peer: PeerReport,
    pub route: Route,
    /// The same for the writer's clients.
    pub writer: Route,
    /// Why the pod should be restarted.
    pub hung: Option<String>,
    /// The server's last status. None if it is outdated.
    pub status: Option<Status>,
    /// This member's name in the proxies' configuration.
    pub member_name: String,
    pub compared: Compared,
}

/// Whether proxies send clients to this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    Serve,
    /// This member can serve clients, but will restart soon. New ones are sent to other members.
    Yield,
    /// No new clients.
    Drain,
    /// No new clients, and the manager closes the existing connections.
    Disconnect,
    /// No clients: the proxies close their connections.
    No,
}

/// The result of comparing rows with the previous member.
#[derive(Clone, Debug, Default)]
pub struct Compared {
    /// Some tables (`database.table`) whose rows differ.
    pub differing: Vec<String>,
    /// How many tables are not known to be equal. None before the first list of tables.
    pub unverified: Option<usize>,
}
