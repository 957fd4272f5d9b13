//! When a running server is restarted, cancels evictions, and applies the schema.

use super::*;
use crate::decide::run::{
    APPLY_TIMEOUT, BEHIND_TIMEOUT, DISCONNECTED_TIMEOUT, EVICTION_DURATION, GROUP_CHANGE_TIMEOUT,
    JOIN_TIMEOUT, JOIN_TIMEOUT_IF_SILENT, JOIN_TIMEOUT_IN_TRANSFER, MERGE_TIMEOUT,
};

#[test]
fn evictions_are_cancelled_once_they_have_taken_effect() {
    // Every later change of the group waits for an evicted server, which takes seconds.
    let mut cancelled = 0;
    for_each_view(|view, action| {
        let now = decide(&View { evictions_done_for: Some(Duration::ZERO), ..view.clone() });
        assert_eq!(now, action, "cancelled too early");
        let later = decide(&View { evictions_done_for: Some(EVICTION_DURATION), ..view.clone() });
        if later == Action::Unevict {
            cancelled += 1;
            assert!(matches!(view.phase, Phase::Running(link) if link != ServerState::Starting));
        } else {
            assert_eq!(later, action);
            let in_group = matches!(
                view.phase,
                Phase::Running(ServerState::Primary { .. } | ServerState::NonPrimary { .. })
            );
            assert!(!in_group || action != Action::Wait(Waiting::Nothing), "{view:?}");
        }
    });
    assert!(cancelled > 1000);
}

#[test]
fn a_server_is_restarted_only_if_it_cannot_recover_by_itself() {
    let mut restarted = 0;
    for_each_view(|view, action| {
        let Action::Restart(why) = action else { return };
        restarted += 1;
        match (why, view.phase) {
            (Restart::Disconnected, Phase::Running(ServerState::Disconnected { for_at_least })) => {
                assert!(for_at_least >= DISCONNECTED_TIMEOUT);
            }
            (
                Restart::Behind,
                Phase::Running(ServerState::NonPrimary { position: Some(own), for_at_least }),
            ) => {
                assert!(for_at_least >= BEHIND_TIMEOUT && !a_primary_is_seen(view), "{view:?}");
                let mut held =
                    view.peers.iter().filter_map(|peer| peer.report.as_ref().filter(|it| is_stopped(it)));
                let ahead = |theirs: Position| theirs.cluster == OURS && theirs.seqno > own.seqno;
                assert!(held.any(|report| report.position.is_some_and(ahead)), "{view:?}");
            }
            (
                Restart::ApplyBlocked,
                Phase::Running(ServerState::NonPrimary { position: None, for_at_least }),
            ) => {
                assert!(for_at_least >= APPLY_TIMEOUT);
                // The other members have the transactions that it has not applied, or no client saw them acknowledged.
                let reports_position = |peer: &Peer| {
                    let report = peer.report.as_ref();
                    report.is_some_and(|report| !report.server_runs && report.position.is_some())
                };
                assert!(view.peers.iter().all(reports_position), "{view:?}");
            }
            (Restart::PrimaryGone, _) => panic!("it was not started to join"),
            other => panic!("{other:?}"),
        }
    });
    assert!(restarted > 100);
}

#[test]
fn a_server_whose_group_keeps_dead_servers_restarts_if_all_others_are_stopped_and_report_positions() {
    let mut restarted = 0;
    for_each_view(|view, action| {
        let after = |counted| decide(&View { evictions_pending_for: Some(counted), ..view.clone() });
        assert_eq!(after(GROUP_CHANGE_TIMEOUT / 2), action, "a change of the group takes a moment: {view:?}");
        if after(GROUP_CHANGE_TIMEOUT) == Action::Restart(Restart::GroupStuck) {
            restarted += 1;
            assert!(matches!(view.phase, Phase::Running(ServerState::Primary { .. })) && !view.stopping);
            let reports_position = |peer: &Peer| {
                let report = peer.report.as_ref();
                report.is_some_and(|report| !report.server_runs && report.position.is_some())
            };
            assert!(view.peers.iter().all(reports_position), "{view:?}");
        } else {
            assert_eq!(after(GROUP_CHANGE_TIMEOUT), action);
        }
    });
    assert!(restarted > 10);
}

#[test]
fn a_server_that_the_primary_component_does_not_accept_restarts() {
    let mut restarted = 0;
    for_each_view(|view, action| {
        let after = |unmerged| decide(&View { unmerged_for: Some(unmerged), ..view.clone() });
        assert_eq!(after(MERGE_TIMEOUT / 2), action, "merging takes a moment: {view:?}");
        if after(MERGE_TIMEOUT) == Action::Restart(Restart::NotMerged) {
            restarted += 1;
            assert!(matches!(view.phase, Phase::Running(ServerState::NonPrimary { .. })) && !view.stopping);
            let reports_position =
                |peer: &Peer| peer.primary().is_some_and(|report| report.position.is_some());
            assert!(view.peers.iter().any(reports_position), "there is no member to join: {view:?}");
        } else {
            assert_eq!(after(MERGE_TIMEOUT), action);
        }
    });
    assert!(restarted > 1000);
}

/// Otherwise it would wait forever, and the operator could not learn its position.
#[test]
fn a_joining_server_stops_if_the_primary_component_is_gone() {
    let mut ended = 0;
    for_each_view(|view, _| {
        let all_answer = view.peers.iter().all(|peer| peer.report.is_some());
        let waits =
            matches!(view.phase, Phase::Running(ServerState::Starting | ServerState::NonPrimary { .. }));
        for (alone, expected) in
            [(JOIN_TIMEOUT / 2, false), (JOIN_TIMEOUT, all_answer), (JOIN_TIMEOUT_IF_SILENT, true)]
        {
            let action = decide(&View { no_primary_for: Some(alone), ..view.clone() });
            let ends = action == Action::Restart(Restart::PrimaryGone);
            assert_eq!(ends, expected && waits && !view.stopping, "{view:?}: {action:?}");
            ended += usize::from(ends);
            // A running transfer gets more time.
            let moves = View { no_primary_for: Some(alone), transfer_progresses: true, ..view.clone() };
            assert_ne!(decide(&moves), Action::Restart(Restart::PrimaryGone), "{view:?}");
        }

        // A late answer never ends it.
        let moves = View { transfer_progresses: true, ..view.clone() };
        let is_late = view.peers.iter().any(|peer| peer.report.is_none() && !peer.refuses);
        let mut reports = view.peers.iter().filter_map(|peer| peer.report.as_ref());
        let survivor_waits =
            reports.any(|report| report.state == MemberState::NonPrimary && report.position.is_some());
        let expected = waits && !view.stopping && (!is_late || survivor_waits);
        for alone in [JOIN_TIMEOUT_IN_TRANSFER, LONG] {
            let action = decide(&View { no_primary_for: Some(alone), ..moves.clone() });
            assert_eq!(action == Action::Restart(Restart::PrimaryGone), expected, "{view:?}");
        }
    });
    assert!(ended > 1000);
}

#[test]
fn the_synced_member_with_the_lowest_ordinal_applies_the_schema() {
    let mut applied = 0;
    for_each_view(|view, action| {
        if action != Action::ApplySchema {
            return;
        }
        applied += 1;
        assert!(view.schema_due);
        assert_eq!(view.phase, Phase::Running(ServerState::Primary { synced: true }));
        let first = view.peers.first().and_then(|peer| peer.report.as_ref());
        assert!(first.is_none_or(|report| report.state != MemberState::Synced), "{view:?}");
    });
    assert!(applied > 100);
    let running_init_sql = |ordinal| {
        let report = report(ordinal, MemberState::Synced, true, None);
        peer(ordinal, Some(PeerReport { applies_schema: true, ..report }))
    };
    let (below, above) = ([running_init_sql(0)], [running_init_sql(2)]);
    let synced = Phase::Running(ServerState::Primary { synced: true });
    assert!(!should_apply_schema(&view_of(synced, &above)), "the member that has started continues");
    assert!(should_apply_schema(&View { runs_init_sql: true, ..view_of(synced, &below) }));
}
