//! The server's status, from `SHOW GLOBAL STATUS`.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use quartet_client::galera::{Component, FlowControl, Position, ServerStatus};
use uuid::Uuid;

/// Status variables by name, without the prefix `wsrep_`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Status {
    variables: Arc<BTreeMap<String, String>>,
    /// Read only while the server is outside of a Primary component.
    pub last_component: Option<Component>,
    /// The group has lost its majority, although the server may still report a Primary component.
    pub lost_majority: bool,
}

pub const QUERY: &str = "SHOW GLOBAL STATUS WHERE Variable_name LIKE 'wsrep\\_%' \
    OR Variable_name IN ('Threads_connected', 'Innodb_row_lock_current_waits')";

impl Status {
    pub fn new(rows: impl IntoIterator<Item = (String, String)>) -> Self {
        let short = |name: String| name.strip_prefix("wsrep_").map(str::to_owned).unwrap_or(name);
        let variables = rows.into_iter().map(|(name, value)| (short(name), value)).collect();
        Self { variables: Arc::new(variables), last_component: None, lost_majority: false }
    }

    fn text(&self, name: &str) -> &str {
        self.variables.get(name).map_or("", String::as_str)
    }

    pub fn number<T: FromStr>(&self, name: &str) -> Option<T> {
        self.text(name).parse().ok()
    }

    pub fn is_primary(&self) -> bool {
        !self.lost_majority && self.text("cluster_status") == "Primary"
    }

    /// The server reports a Primary component although its group has no majority. It updates this status only after it
    /// has written all earlier changes, which a lock or a long transaction can delay.
    pub fn lags_behind_its_group(&self) -> bool {
        self.is_primary() && self.number("cluster_weight") == Some(0)
    }

    /// No Primary component has accepted the server as a member. A joiner that was accepted also reports non-Primary
    /// until it has applied what it missed, which may take minutes.
    pub fn is_outside(&self) -> bool {
        !self.is_primary() && self.number("local_state") != Some(1)
    }

    /// A client or an applier waits for the lock on a row.
    pub(crate) fn has_row_lock_waits(&self) -> bool {
        self.number::<u64>("Innodb_row_lock_current_waits") > Some(0)
    }

    /// The provider has left the group. Only a restart of the server brings it back.
    pub fn is_disconnected(&self) -> bool {
        self.text("cluster_status").eq_ignore_ascii_case("disconnected") || self.text("connected") == "OFF"
    }

    pub(crate) fn is_forming_group(&self) -> bool {
        matches!(self.text("evs_state"), "GATHER" | "INSTALL")
    }

    /// The group has another size now. The server learns that after the statement that it is running.
    pub(crate) fn has_new_group(&self) -> bool {
        self.text("cluster_weight") != self.text("cluster_size")
    }

    pub fn is_synced(&self) -> bool {
        self.is_primary() && self.number("local_state") == Some(4) && self.is_ready()
    }

    pub fn is_donor(&self) -> bool {
        self.is_primary() && self.number("local_state") == Some(2)
    }

    pub fn is_ready(&self) -> bool {
        self.text("ready") == "ON"
    }

    /// The last write set that this server has committed.
    pub fn position(&self) -> Option<Position> {
        let cluster: Uuid = self.number("local_state_uuid")?;
        (!cluster.is_nil()).then_some(Position { cluster, seqno: self.number("last_committed")? })
    }

    /// All received write sets have been applied.
    pub fn is_settled(&self) -> bool {
        !self.lost_majority && self.number("local_recv_queue") == Some(0_u64)
    }

    /// Evictions are in effect.
    pub fn has_evicted(&self) -> bool {
        !self.text("evs_evict_list").is_empty()
    }

    /// Addresses of the members of the group.
    pub fn members(&self) -> impl Iterator<Item = IpAddr> {
        let addresses = self.text("incoming_addresses").split(',');
        addresses.filter_map(|address| Some(address.trim().parse::<SocketAddr>().ok()?.ip()))
    }

    pub(super) fn set_members(&mut self, addresses: &str) {
        Arc::make_mut(&mut self.variables).insert("incoming_addresses".to_owned(), addresses.to_owned());
    }

    /// A number that increases with each change of the Primary component.
    pub(crate) fn view(&self) -> Option<u64> {
        self.number("cluster_conf_id")
    }

    /// The number of members, including those whose addresses are not known yet.
    pub fn group_size(&self) -> Option<usize> {
        self.number("cluster_size")
    }

    pub fn node(&self) -> Option<Uuid> {
        self.number("gcomm_uuid").filter(|node: &Uuid| !node.is_nil())
    }

    /// Total time that flow control has paused replication since the server started, including the current pause.
    pub fn flow_control_paused(&self) -> Option<Duration> {
        self.number("flow_control_paused_ns").map(Duration::from_nanos)
    }

    /// This member is currently pausing replication because it cannot keep up.
    pub fn requests_flow_control(&self) -> bool {
        self.text("flow_control_requested") == "true"
    }

    /// `own`: the number of the manager's own connections, which are not counted.
    pub fn report(&self, version: &str, own: u32, flow_control: FlowControl) -> ServerStatus {
        ServerStatus {
            node: self.node().unwrap_or_default(),
            cluster_status: if self.lost_majority { "non-Primary" } else { self.text("cluster_status") }
                .to_owned(),
            cluster_size: self.number("cluster_size").unwrap_or_default(),
            local_state_comment: self.text("local_state_comment").to_owned(),
            ready: self.is_ready(),
            flow_control,
            connections: self.number::<u32>("Threads_connected").unwrap_or_default().saturating_sub(own),
            version: version.to_owned(),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The status from MariaDB 10.11.19 with Galera 26.4.23, a second after a cluster was created.
    const SYNCED: &[(&str, &str)] = &[
        ("wsrep_local_state_uuid", "7bec1de7-e5b2-11f1-8da7-aa0419e22e6c"),
        ("wsrep_last_committed", "1"),
        ("wsrep_local_recv_queue", "0"),
        ("wsrep_flow_control_paused_ns", "2500000000"),
        ("wsrep_flow_control_requested", "false"),
        ("wsrep_local_state", "4"),
        ("wsrep_local_state_comment", "Synced"),
        ("wsrep_gcomm_uuid", "7bebd613-e5b2-11f1-af53-c25b723c5a58"),
        ("wsrep_cluster_size", "1"),
        ("wsrep_cluster_status", "Primary"),
        ("wsrep_connected", "ON"),
        ("wsrep_ready", "ON"),
        ("Threads_connected", "3"),
    ];

    pub(crate) fn status(changed: &[(&str, &str)]) -> Status {
        let rows = SYNCED.iter().chain(changed);
        Status::new(rows.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())))
    }

    #[test]
    fn the_status_of_a_synced_member_is_parsed() {
        let status = status(&[]);
        assert!(status.is_primary() && status.is_synced() && status.is_settled() && !status.is_donor());
        assert_eq!(status.position().unwrap().to_string(), "7bec1de7-e5b2-11f1-8da7-aa0419e22e6c:1");
        let report = status.report("10.11.19", 1, FlowControl::default());
        assert_eq!((report.cluster_size, report.connections, report.ready), (1, 2, true));
        assert_eq!(status.flow_control_paused(), Some(Duration::from_millis(2500)));
        assert_eq!(Some(report.node), status.node());
    }

    #[test]
    fn a_synced_member_is_also_primary_and_ready() {
        for changed in [
            ("wsrep_cluster_status", "non-Primary"),
            ("wsrep_ready", "OFF"),
            ("wsrep_local_state", "2"),
            ("wsrep_local_state", "3"),
        ] {
            assert!(!status(&[changed]).is_synced(), "{changed:?}");
        }
        assert!(status(&[("wsrep_local_state", "2")]).is_donor());
    }

    #[test]
    fn a_server_without_a_majority_is_not_primary_even_if_it_reports_so() {
        let mut lost = status(&[("wsrep_cluster_weight", "0")]);
        assert!(lost.lags_behind_its_group() && lost.is_synced(), "the view may be changing");
        lost.lost_majority = true;
        assert!(!lost.is_primary() && !lost.is_settled());
        assert_eq!(lost.report("", 0, FlowControl::default()).cluster_status, "non-Primary");
        assert!(!status(&[("wsrep_cluster_weight", "3")]).lags_behind_its_group());
        assert!(!status(&[]).lags_behind_its_group(), "the weight is unknown");
        // A server that reports the loss itself has an up-to-date status, including its position.
        let updated = status(&[("wsrep_cluster_weight", "0"), ("wsrep_cluster_status", "non-Primary")]);
        assert!(!updated.lags_behind_its_group() && updated.is_settled());
    }

    #[test]
    fn members_and_evictions_are_parsed() {
        let group = ("wsrep_incoming_addresses", "10.0.0.7:3306,[fd00::1]:3306");
        let expected: [IpAddr; 2] = ["10.0.0.7".parse().unwrap(), "fd00::1".parse().unwrap()];
        assert_eq!(status(&[group]).members().collect::<Vec<_>>(), expected);
        assert!(!status(&[("wsrep_evs_evict_list", "")]).has_evicted());
        assert!(status(&[("wsrep_evs_evict_list", "7bebd613-e5b2-11f1-af53-c25b723c5a58")]).has_evicted());
    }

    #[test]
    fn a_joiner_that_applies_missed_write_sets_is_not_outside() {
        let state = |state| status(&[("wsrep_cluster_status", "non-Primary"), ("wsrep_local_state", state)]);
        assert!(state("0").is_outside() && !state("1").is_outside() && !status(&[]).is_outside());
    }

    #[test]
    fn without_a_cluster_uuid_or_seqno_there_is_no_position() {
        let none = status(&[("wsrep_local_state_uuid", "00000000-0000-0000-0000-000000000000")]);
        assert_eq!(none.position(), None);
        assert_eq!(status(&[("wsrep_last_committed", "-1")]).position(), None);
        assert_eq!(Status::default().position(), None);
    }

    #[test]
    fn a_disconnected_provider_is_detected() {
        assert!(status(&[("wsrep_cluster_status", "Disconnected")]).is_disconnected());
        assert!(!status(&[("wsrep_cluster_status", "non-Primary")]).is_disconnected());
        assert!(!status(&[]).is_disconnected());
    }
}
