//! Checks the rules for every combination of a small state space: three members, and the possible states of each.

mod evict;
mod grant;
mod run;
mod start;
mod waits;

use std::collections::BTreeSet;
use std::time::Duration;

use quartet_client::galera::{Bootstrap, PeerReport};

use super::grant::{Permission, Recipient, Refused, accept};
use super::view::{Dead, Peer, ServerState};
use super::*;

const OURS: Uuid = Uuid::from_u128(7);
const OTHERS: Uuid = Uuid::from_u128(8);
const DEAD: Dead = Dead { node: Uuid::from_u128(99), address: None };
/// A history that was started from ours, at position 5.
const NEW: Uuid = Uuid::from_u128(6);

const LONG: Duration = Duration::from_hours(1);

const INCARNATION: Uuid = Uuid::from_u128(20);
const RUN: Uuid = Uuid::from_u128(21);
const OPERATION: Uuid = Uuid::from_u128(22);

fn at(cluster: Uuid, seqno: u64) -> Position {
    Position { cluster, seqno }
}

fn address(ordinal: u16) -> IpAddr {
    IpAddr::from([10, 0, 0, u8::try_from(ordinal).unwrap()])
}

fn report(ordinal: u16, state: MemberState, primary: bool, position: Option<Position>) -> PeerReport {
    let still = [MemberState::Empty, MemberState::Waiting, MemberState::Failed, MemberState::Unusable];
    PeerReport {
        cluster_name: "shop".into(),
        ordinal,
        run: Uuid::from_u128(1),
        state,
        position,
        server_runs: !still.contains(&state),
        primary,
        ..PeerReport::default()
    }
}

/// Its data is usable, and its server does not run.
fn is_stopped(report: &PeerReport) -> bool {
    [MemberState::Waiting, MemberState::Failed].contains(&report.state) && report.position.is_some()
}

fn peer(ordinal: u16, report: Option<PeerReport>) -> Peer {
    Peer { ordinal, address: Some(address(ordinal)), report, ..Peer::default() }
}

/// All possible states of one peer.
fn peers_of(ordinal: u16) -> Vec<Peer> {
    let known = [
        None,
        Some(report(ordinal, MemberState::Empty, false, None)),
        Some(report(ordinal, MemberState::Unusable, false, None)),
        Some(report(ordinal, MemberState::Unusable, false, Some(at(OURS, 9)))),
        Some(report(ordinal, MemberState::Waiting, false, Some(at(OURS, 5)))),
        Some(report(ordinal, MemberState::Waiting, false, Some(at(OURS, 9)))),
        Some(report(ordinal, MemberState::Waiting, false, Some(at(OTHERS, 3)))),
        Some(report(ordinal, MemberState::Failed, false, None)),
        Some(report(ordinal, MemberState::Failed, false, Some(at(OURS, 5)))),
        Some(report(ordinal, MemberState::Failed, false, Some(at(OURS, 9)))),
        Some(report(ordinal, MemberState::NonPrimary, false, Some(at(OURS, 9)))),
        Some(report(ordinal, MemberState::Stopping, true, Some(at(OURS, 9)))),
        Some(report(ordinal, MemberState::Joining, true, Some(at(OURS, 3)))),
        Some(report(ordinal, MemberState::Donor, true, Some(at(OURS, 9)))),
        Some(report(ordinal, MemberState::Synced, true, Some(at(OURS, 9)))),
        Some(report(ordinal, MemberState::Synced, true, Some(at(OTHERS, 9)))),
        Some(report(ordinal, MemberState::Synced, true, Some(at(NEW, 9)))),
        // It is joining, or its server does not respond.
        Some(report(ordinal, MemberState::NonPrimary, true, None)),
    ];
    let mut all = Vec::new();
    for report in known {
        for dead in [vec![], vec![DEAD]] {
            all.push(Peer { dead, ..peer(ordinal, report.clone()) });
        }
    }
    let synced = report(ordinal, MemberState::Synced, true, Some(at(OURS, 9)));
    for report in [None, Some(synced)] {
        all.push(Peer { address: None, ..peer(ordinal, report) });
    }
    all.push(Peer { refuses: true, ..peer(ordinal, None) });
    all
}

fn phases() -> Vec<Phase> {
    let links = [
        ServerState::Starting,
        ServerState::Primary { synced: false },
        ServerState::Primary { synced: true },
        ServerState::NonPrimary { position: None, for_at_least: Duration::ZERO },
        ServerState::NonPrimary { position: None, for_at_least: LONG },
        ServerState::NonPrimary { position: Some(at(OURS, 5)), for_at_least: Duration::ZERO },
        ServerState::NonPrimary { position: Some(at(OURS, 5)), for_at_least: LONG },
        ServerState::Disconnected { for_at_least: Duration::ZERO },
        ServerState::Disconnected { for_at_least: LONG },
    ];
    let held = [at(OURS, 5), at(OURS, 6), at(OTHERS, 5)];
    let stopped = held.map(Phase::Stopped);
    let unreadable = held.map(|held| Phase::Unreadable(Some(held)));
    let unusable = held.map(|held| Phase::Unusable(Some(held)));
    // After a restart of the manager, the seqno is unknown.
    let unreadable = unreadable.into_iter().chain([Phase::Unreadable(Some(at(OURS, u64::MAX)))]);
    let still =
        [Phase::Unexamined, Phase::Unreadable(None), Phase::Busy, Phase::Empty, Phase::Unusable(None)];
    let held = stopped.into_iter().chain(unreadable).chain(unusable);
    still.into_iter().chain(held).chain(links.map(Phase::Running)).collect()
}

/// Member 1, which may start a server, with no other facts.
fn view_of(phase: Phase, peers: &[Peer]) -> View<'_> {
    View {
        ordinal: 1,
        address: address(1),
        phase,
        peers,
        granted: None,
        stopping: false,
        may_start: true,
        failures: 0,
        donor_asked_for: Duration::ZERO,
        schema_due: false,
        runs_init_sql: false,
        primary_group: None,
        begun_from: None,
        stepped_over: false,
        no_primary_for: None,
        unmerged_for: None,
        transfer_progresses: false,
        evictions_done_for: None,
        evictions_pending_for: None,
    }
}

/// Calls `check` with every possible view and the decision for it. Returns the number of views.
fn for_each_view(mut check: impl FnMut(&View, Action)) -> usize {
    let mut count = 0;
    let (first, second) = (peers_of(0), peers_of(2));
    let all = [0, 1, 2].map(address);
    for phase in phases() {
        let primary = matches!(phase, Phase::Running(ServerState::Primary { .. }));
        let primary_group = primary.then_some(&all[..]);
        for one in &first {
            for other in &second {
                let peers = [one.clone(), other.clone()];
                for flags in 0..32_u8 {
                    let flag = |bit: u8| flags & (1 << bit) != 0;
                    let permission = if flag(4) { Permission::NewHistory(NEW) } else { Permission::Continue };
                    if flag(4) && !flag(0) {
                        continue;
                    }
                    let view = View {
                        granted: flag(0).then_some(permission),
                        stopping: flag(1),
                        may_start: flag(2),
                        schema_due: flag(3),
                        primary_group,
                        ..view_of(phase, &peers)
                    };
                    check(&view, decide(&view));
                    count += 1;
                }
            }
        }
    }
    count
}

fn a_primary_is_seen(view: &View) -> bool {
    view.peers.iter().any(|peer| peer.report.as_ref().is_some_and(|report| report.primary))
}

#[test]
fn a_primary_component_is_bootstrapped_only_with_permission_and_while_none_is_visible() {
    let mut bootstrapped = BTreeSet::new();
    let count = for_each_view(|view, action| {
        if !matches!(action, Action::Start(Start::Found | Start::Bootstrap(_) | Start::NewHistory { .. })) {
            return;
        }
        bootstrapped.insert(format!("{action:?}"));
        assert!(!a_primary_is_seen(view), "{view:?}");
        assert!(!view.stopping, "{view:?}");
        let permission = view.granted.expect("bootstrapped without permission");
        match (&action, view.phase) {
            (Action::Start(Start::Found), Phase::Empty) => assert_eq!(permission, Permission::Continue),
            (Action::Start(Start::Bootstrap(from)), Phase::Stopped(own)) => {
                assert_eq!((*from, permission), (own, Permission::Continue));
            }
            // A new history is started only by a stopped server, from its own position.
            (
                Action::Start(Start::NewHistory { history, from }),
                Phase::Stopped(own) | Phase::Unusable(Some(own)),
            ) => {
                assert_eq!((*from, permission), (own, Permission::NewHistory(*history)));
            }
            other => panic!("{other:?}"),
        }
    });
    assert!(count > 200_000, "{count}");
    assert_eq!(bootstrapped.len(), 7, "{bootstrapped:?}");
}

#[test]
fn a_stopping_member_starts_nothing() {
    for_each_view(|view, action| {
        if view.stopping && view.phase != Phase::Busy {
            assert_eq!(action, Action::Stop);
        }
    });
}
