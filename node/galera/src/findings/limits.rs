//! Limits that clients have used up, and settings with which a server refuses their writes. Pure.

use std::collections::BTreeMap;

use quartet_findings::{Finding, FindingKind};

use super::ServerFacts;
use super::sample::{SYSTEM_USER, Sample};

pub(super) const TOO_MANY_CONNECTIONS: u16 = 1040;

/// Each setting, with the value that allows writes.
const REFUSING: [(&str, &str); 3] =
    [("wsrep_reject_queries", "NONE"), ("read_only", "OFF"), ("tx_read_only", "OFF")];

/// `Connection_errors_max_connections` is of no use: it misses the logins that are refused while the administrators'
/// additional connection is free.
pub(super) fn connections(sample: &Sample) -> Option<Finding> {
    let limit = used_up(sample, "Threads_connected", "max_connections")?;

    let mut by_user = BTreeMap::<&str, u64>::new();
    for session in sample.sessions.iter().filter(|session| session.user != SYSTEM_USER) {
        *by_user.entry(&session.user).or_default() += 1;
    }
    // The largest of several similar shares would change all the time.
    let holder = by_user.into_iter().find(|(_, count)| count * 3 >= limit * 2);
    let holder = holder.map_or_default(|(user, _)| format!(", most of them by the user {user}"));

    Some(too_many_connections(&format!("all {limit} connections of max_connections are in use{holder}")))
}

/// The server has refused even the manager.
pub(super) fn login_refused() -> Finding {
    too_many_connections("all connections of max_connections are in use")
}

pub(super) fn prepared_statements(sample: &Sample) -> Option<Finding> {
    let limit = used_up(sample, "Prepared_stmt_count", "max_prepared_stmt_count")?;
    let cause = format!("all {limit} prepared statements of max_prepared_stmt_count are in use");
    let remedy = "Restart the application that does not close its statements, or raise max_prepared_stmt_count in \
                  spec.config.";
    Some(Finding::new(FindingKind::ConnectionsExhausted, cause).with_remedy(remedy))
}

pub(super) fn proxy(limit: u32) -> Finding {
    let cause = format!("a proxy has reached its limit of {limit} connections, so its new clients wait");
    let remedy = "Close the connections that applications do not need, or raise spec.proxy.replicas.";
    Finding::new(FindingKind::ConnectionsExhausted, cause).with_remedy(remedy)
}

/// Such a server stays Synced, so the proxies keep sending clients to it.
pub(super) fn refused_writes(facts: &ServerFacts, sample: &Sample) -> Option<Finding> {
    let is_ours = |name: &str| facts.is_copied || (name == "read_only" && facts.guards_space);
    let (name, allowing) = REFUSING.into_iter().find(|(name, allowing)| {
        !is_ours(name) && sample.values.get(*name).is_some_and(|value| value != allowing)
    })?;

    let cause = format!("its server refuses the writes of clients, because {name} is set");
    let remedy = format!("Run SET GLOBAL {name} = {allowing} on this member.");
    Some(Finding::new(FindingKind::ReplicationHeldUp, cause).with_remedy(remedy))
}

/// Returns the limit. With 0, the user has turned the feature off.
fn used_up(sample: &Sample, counter: &str, setting: &str) -> Option<u64> {
    let limit = sample.number(setting)?;
    (limit > 0 && sample.number(counter)? >= limit).then_some(limit)
}

fn too_many_connections(cause: &str) -> Finding {
    let remedy =
        "Close the connections that applications do not need, or raise max_connections in spec.config.";
    Finding::new(FindingKind::ConnectionsExhausted, cause).with_remedy(remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_only_is_no_finding_if_the_manager_has_set_it() {
        let sample = Sample { values: [("read_only".into(), "ON".into())].into(), ..Sample::default() };

        assert!(refused_writes(&ServerFacts::default(), &sample).is_some());
        assert_eq!(
            refused_writes(&ServerFacts { guards_space: true, ..ServerFacts::default() }, &sample),
            None
        );
    }
}
