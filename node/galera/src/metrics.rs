//! Prometheus metrics: the server's status variables, and the state of the member.

use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::{Registry, Unit};

use crate::member::{Published, Route};

/// Status variables of the server, without the prefix `wsrep_`.
const GAUGES: &[(&str, &str)] = &[
    ("cluster_size", "Members of the component that this member is part of"),
    ("local_state", "State of the member: 1 joining, 2 donor, 3 joined, 4 synced"),
    ("local_recv_queue", "Write sets waiting to be applied"),
    ("local_send_queue", "Write sets waiting to be sent"),
    ("flow_control_paused", "Fraction of the time since the server started that replication was paused"),
    ("cert_deps_distance", "Write sets that could be applied in parallel"),
    ("open_transactions", "Open transactions"),
    ("last_committed", "Sequence number of the last committed write set"),
];
const COUNTERS: &[(&str, &str)] = &[
    ("replicated", "Write sets sent to other members"),
    ("replicated_bytes", "Bytes sent to other members"),
    ("received", "Write sets received"),
    ("received_bytes", "Bytes received"),
    ("local_commits", "Committed transactions of this member's clients"),
    (
        "local_cert_failures",
        "Transactions of this member's clients that failed certification because of a conflict",
    ),
    ("local_bf_aborts", "Transactions of this member's clients aborted by write sets of other members"),
    ("flow_control_paused_ns", "Nanoseconds that replication was paused"),
    ("flow_control_sent", "Pauses of replication that this member requested"),
    ("flow_control_recv", "Pauses of replication that this member received, including its own"),
];

pub(crate) fn registry(published: &Published) -> Registry {
    let mut registry = Registry::default();
    let states = Family::<[(&'static str, String); 1], Gauge>::default();
    states.get_or_create(&[("state", format!("{:?}", published.member.state))]).set(1);
    registry.register("galera_member_state", "1 for the current state of the member", states);
    let flag = |value: bool| ConstGauge::new(i64::from(value));
    registry.register(
        "galera_member_routable",
        "1 if the member accepts clients",
        flag(published.route == Route::Serve),
    );
    registry.register(
        "galera_member_draining",
        "1 if clients are being moved to other members",
        flag(published.member.draining),
    );
    registry.register(
        "galera_member_primary",
        "1 if the member is part of a Primary component",
        flag(published.peer.primary),
    );
    registry.register(
        "galera_rows_differ",
        "1 if a table has other rows than on the previous member",
        flag(!published.compared.differing.is_empty()),
    );
    if let Some(tables) = published.compared.unverified {
        let help = "Tables whose rows are not known to be equal to those of the previous member";
        registry.register(
            "galera_tables_unverified",
            help,
            ConstGauge::new(i64::try_from(tables).unwrap_or(i64::MAX)),
        );
    }
    let bytes = |bytes: u64| ConstGauge::new(i64::try_from(bytes).unwrap_or(i64::MAX));
    let free = bytes(published.member.disk_free_bytes);
    registry.register_with_unit("galera_volume_free", "Free space on the volume", Unit::Bytes, free);
    let size = bytes(published.member.disk_total_bytes);
    registry.register_with_unit("galera_volume_size", "Size of the volume", Unit::Bytes, size);
    if let Some(status) = &published.status {
        for (name, help) in GAUGES {
            if let Some(value) = status.number::<f64>(name) {
                registry.register(format!("galera_{name}"), *help, ConstGauge::new(value));
            }
        }
        for (name, help) in COUNTERS {
            if let Some(value) = status.number::<u64>(name) {
                registry.register(format!("galera_{name}"), *help, ConstCounter::new(value));
            }
        }
    }
    registry
}
