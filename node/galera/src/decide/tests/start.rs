//! Which members join, with which data and donor, and which ones wait.

use super::*;

const CONTINUED: BegunFrom = BegunFrom { history: NEW, position: Position { cluster: OURS, seqno: 5 } };

#[test]
fn a_server_joins_only_a_visible_primary_component_with_the_same_history() {
    let mut joined = 0;
    for_each_view(|view, action| {
        let Action::Start(Start::Join(join)) = action else { return };
        joined += 1;
        assert!(view.may_start && !view.stopping);
        assert!(!join.addresses.is_empty());
        for peer in view.peers {
            let report = peer.report.as_ref().filter(|report| report.primary && report.position.is_some());
            assert_eq!(
                peer.address.is_some_and(|address| join.addresses.contains(&address)),
                report.is_some() && peer.address.is_some()
            );
            let own = match view.phase {
                Phase::Stopped(own) => Some(own),
                Phase::Unreadable(known) | Phase::Unusable(known) => known,
                _ => None,
            };
            if let (Some(own), Some(theirs)) = (own, report.and_then(|report| report.position)) {
                assert_eq!(own.cluster, theirs.cluster, "data of another history was overwritten");
            }
        }
        match view.phase {
            Phase::Empty | Phase::Unusable(_) | Phase::Unreadable(_) => assert_eq!(join.from, None),
            Phase::Stopped(own) => assert_eq!(join.from, Some(own)),
            other => panic!("{other:?}"),
        }
    });
    assert!(joined > 1000, "{joined}");
}

#[test]
fn a_member_that_can_join_does_so_after_the_delay() {
    for_each_view(|view, action| {
        let joinable = |report: &PeerReport| report.primary && report.position.is_some();
        let reachable = view
            .peers
            .iter()
            .any(|peer| peer.address.is_some() && peer.report.as_ref().is_some_and(joinable));
        let ours = view.peers.iter().all(|peer| {
            peer.report.as_ref().and_then(|report| report.position).is_none_or(|at| at.cluster == OURS)
        });
        let could = match view.phase {
            Phase::Empty | Phase::Unusable(None) | Phase::Unreadable(None) => true,
            Phase::Stopped(own) | Phase::Unreadable(Some(own)) | Phase::Unusable(Some(own)) => {
                own.cluster == OURS && ours
            }
            _ => false,
        };
        if could && reachable && !view.stopping {
            let expected = if view.may_start { "Start(Join" } else { "Wait(Backoff)" };
            assert!(format!("{action:?}").starts_with(expected), "{view:?}: {action:?}");
        }
    });
}

#[test]
fn a_member_waits_until_the_group_has_removed_its_previous_server() {
    let mut waited = 0;
    for_each_view(|view, action| {
        if !matches!(action, Action::Start(Start::Join(_))) {
            return;
        }
        for n in 0..view.peers.len() {
            let mut peers = view.peers.to_vec();
            let joinable = |report: &&PeerReport| report.primary && report.position.is_some();
            let Some(report) = peers[n].report.as_ref().filter(joinable).cloned() else { continue };
            // A peer's address, and one that no pod has any more: it may be this member's before its pod was recreated.
            for dead in [address(0), address(99)] {
                peers[n].report = Some(PeerReport { members: vec![dead, address(1)], ..report.clone() });
                let later = decide(&View { peers: &peers, ..view.clone() });
                assert_eq!(later, Action::Wait(Waiting::Removal));
                waited += 1;
            }
            let alive = peers[n].address.into_iter().collect();
            peers[n].report = Some(PeerReport { members: alive, ..report });
            assert_eq!(decide(&View { peers: &peers, ..view.clone() }), action);
        }
    });
    assert!(waited > 1000);
}

/// They may have lost the majority with that server, and cannot bootstrap while this member's server tries to join.
#[test]
fn a_member_waits_until_the_group_has_removed_the_dead_servers_of_peers() {
    let (mut waited, mut joined) = (0, 0);
    for_each_view(|view, action| {
        if !matches!(action, Action::Start(Start::Join(_))) {
            return;
        }
        let counted: Vec<IpAddr> = view.peers.iter().filter_map(|peer| peer.address).collect();
        let mut peers = view.peers.to_vec();
        for report in peers.iter_mut().filter_map(|peer| peer.report.as_mut()).filter(|it| it.primary) {
            report.members.clone_from(&counted);
        }
        let ended = |peer: &Peer| {
            peer.address.is_some() && peer.report.as_ref().map_or(peer.refuses, |report| !report.server_runs)
        };
        let later = decide(&View { peers: &peers, ..view.clone() });
        if peers.iter().any(ended) {
            assert_eq!(later, Action::Wait(Waiting::Removal), "{view:?}");
            waited += 1;
        } else {
            let Action::Start(Start::Join(join)) = later else { panic!("{view:?}: {later:?}") };
            assert_eq!(join.addresses, counted, "members that have not reported are included");
            joined += 1;
        }
    });
    assert!(waited > 1000 && joined > 1000, "{waited} {joined}");
}

#[test]
fn a_group_with_half_of_its_members_dead_is_not_a_primary_component() {
    const OWN: u16 = 3;
    const BEFORE: u16 = 4;
    let synced = |members: &[u16]| {
        let members = members.iter().copied().map(address).collect();
        let report = report(0, MemberState::Synced, true, Some(at(OURS, 9)));
        peer(0, Some(PeerReport { members, ..report }))
    };
    let refuses = |ordinal| Peer { refuses: true, ..peer(ordinal, None) };
    let waits =
        |ordinal| peer(ordinal, Some(report(ordinal, MemberState::Waiting, false, Some(at(OURS, 9)))));
    let unfound = Peer { address: None, ..peer(2, None) };
    for (members, others, expected) in [
        (&[][..], [waits(1), refuses(2)], true),
        (&[0], [waits(1), refuses(2)], true),
        (&[0, 1], [waits(1), refuses(2)], false),
        (&[0, 2], [waits(1), refuses(2)], false),
        (&[0, 2], [waits(1), peer(2, None)], true),
        (&[0, 1, 2], [peer(1, None), refuses(2)], true),
        (&[0, 1, 2], [waits(1), refuses(2)], false),
        // This member's address, and that of a pod that was recreated with another one.
        (&[0, OWN], [waits(1), waits(2)], true),
        (&[0, BEFORE], [waits(1), waits(2)], false),
        (&[0, BEFORE], [waits(1), unfound], true),
    ] {
        let [one, other] = others;
        let all = [synced(members), one, other];
        assert_eq!(other_primary_exists(address(OWN), &all), expected, "{all:?}");
        assert!(!other_primary_exists(address(OWN), &all[1..]));
    }
}

/// Running servers keep the group name that they were started with.
#[test]
fn a_joining_server_uses_the_group_name_of_the_running_ones() {
    let group_name = Some("shop-before".to_owned());
    let mut joined = 0;
    for_each_view(|view, action| {
        if !matches!(action, Action::Start(Start::Join(_))) {
            return;
        }
        let mut peers = view.peers.to_vec();
        for report in peers.iter_mut().filter_map(|peer| peer.report.as_mut()) {
            report.group_name.clone_from(&group_name);
        }
        let Action::Start(Start::Join(join)) = decide(&View { peers: &peers, ..view.clone() }) else {
            panic!("{view:?}")
        };
        assert_eq!(join.group, group_name);
        joined += 1;
    });
    assert!(joined > 1000);
}

/// The operator must know which members have joined a new history: it continues without those that have not reported.
#[test]
fn a_new_history_is_joined_only_by_members_whose_settings_contain_it() {
    let (mut unconfirmed, mut confirmed) = (0, 0);
    for_each_view(|view, action| {
        if !matches!(action, Action::Start(Start::Join(_))) {
            return;
        }
        let view = View { stepped_over: true, ..view.clone() };
        assert_eq!(decide(&view), Action::Wait(Waiting::SteppedOver));
        let mut peers = view.peers.to_vec();
        let mut histories = BTreeSet::new();
        for report in peers.iter_mut().filter_map(|peer| peer.report.as_mut()).filter(|it| it.primary) {
            report.begun = report.position.map(|at| at.cluster);
            histories.extend(report.begun);
        }
        let reported = View { peers: &peers, stepped_over: false, ..view.clone() };
        let Action::Wait(Waiting::UnconfirmedHistory(history)) = decide(&reported) else {
            panic!("{reported:?}")
        };
        assert!(histories.contains(&history), "{reported:?}");
        unconfirmed += 1;
        let begun_from = Some(BegunFrom { history, position: at(Uuid::from_u128(1), 1) });
        if histories.len() == 1 {
            assert_eq!(decide(&View { begun_from, ..reported.clone() }), action, "{reported:?}");
            confirmed += 1;
        }
        // A statement about another history than their own data is outdated.
        for report in peers.iter_mut().filter_map(|peer| peer.report.as_mut()) {
            report.begun = report.begun.map(|_| Uuid::from_u128(1));
        }
        assert_eq!(decide(&View { peers: &peers, stepped_over: false, ..view.clone() }), action);
    });
    assert!(unconfirmed > 1000 && confirmed > 1000, "{unconfirmed} {confirmed}");
}

#[test]
fn data_is_replaced_by_a_new_history_only_if_the_history_contains_all_of_it() {
    let (mut replaced, mut newer) = (0, 0);
    for_each_view(|view, before| {
        let (Phase::Stopped(held) | Phase::Unreadable(Some(held)) | Phase::Unusable(Some(held))) = view.phase
        else {
            return;
        };
        let action = decide(&View { begun_from: Some(CONTINUED), ..view.clone() });
        let theirs: BTreeSet<Uuid> =
            view.peers.iter().filter_map(|peer| Some(peer.primary()?.position?.cluster)).collect();
        if theirs != [NEW].into() || held.cluster != OURS {
            assert_eq!(action, before, "the setting is about another history: {view:?}");
            return;
        }
        let stopped = matches!(view.phase, Phase::Stopped(_) | Phase::Unusable(_));
        match action {
            Action::Start(Start::Join(join)) => {
                assert_eq!((join.from, held.seqno <= CONTINUED.position.seqno), (None, true), "{view:?}");
                replaced += 1;
            }
            Action::Wait(Waiting::NewerData(begun)) => {
                assert_eq!((begun, held.seqno > CONTINUED.position.seqno), (CONTINUED, true), "{view:?}");
                newer += 1;
            }
            other => assert!(
                view.stopping || !view.may_start || !stopped || held.seqno <= CONTINUED.position.seqno,
                "{view:?}: {other:?}"
            ),
        }
    });
    assert!(replaced > 100 && newer > 100, "{replaced} {newer}");
}

#[test]
fn the_writer_is_no_donor_and_a_busy_donor_comes_last() {
    let synced = |ordinal| peer(ordinal, Some(report(ordinal, MemberState::Synced, true, Some(at(OURS, 9)))));
    let mut donor = synced(4);
    donor.report.as_mut().unwrap().state = MemberState::Donor;
    let peers = [synced(0), synced(2), synced(3), donor];
    let Action::Start(Start::Join(join)) = decide(&view_of(Phase::Empty, &peers)) else { panic!() };
    assert_eq!(join.donors, [3, 2, 4]);

    // Member 0 has come back, and the clients have stayed with member 2.
    let mut peers = [synced(0), synced(2)];
    peers[0].report.as_mut().unwrap().takes_writers = false;
    peers[1].report.as_mut().unwrap().takes_writers = true;
    let Action::Start(Start::Join(join)) = decide(&view_of(Phase::Empty, &peers)) else { panic!() };
    assert_eq!(join.donors, [0]);
}

#[test]
fn the_donor_of_a_full_copy_first_moves_its_clients() {
    let synced = |ordinal, serves, deserted| {
        let report = report(ordinal, MemberState::Synced, true, Some(at(OURS, 9)));
        peer(ordinal, Some(PeerReport { serves, deserted, ..report }))
    };
    let asks = |phase, peers: &[Peer], donor_asked_for| {
        let view = View { donor_asked_for, ..view_of(phase, peers) };
        match decide(&view) {
            Action::Wait(Waiting::DonorClients(donor)) => Some(donor),
            Action::Start(Start::Join(_)) => None,
            other => panic!("{other:?}"),
        }
    };
    let used = [synced(0, true, false), synced(2, true, false)];
    assert_eq!(asks(Phase::Empty, &used, Duration::ZERO), Some(Some(2)));
    assert_eq!(asks(Phase::Empty, &used, LONG), None, "the request was lost, or a client is never idle");
    assert_eq!(
        asks(Phase::Stopped(at(OURS, 5)), &used, Duration::ZERO),
        None,
        "a full copy may not be needed"
    );
    let deserted = [synced(0, true, false), synced(2, false, true)];
    assert_eq!(asks(Phase::Empty, &deserted, Duration::ZERO), None);
    let [known, unknown] = [synced(1, true, false), peer(2, None)];
    let silent = [synced(0, true, false), known, unknown];
    assert_eq!(
        asks(Phase::Empty, &silent, Duration::ZERO),
        Some(None),
        "another member may be a better donor"
    );
    assert_eq!(
        asks(Phase::Empty, &silent, Duration::from_secs(1)),
        Some(Some(1)),
        "the silent member does not respond"
    );
    let alone = [synced(0, false, false), synced(2, true, false)];
    assert_eq!(asks(Phase::Empty, &alone, Duration::ZERO), None, "no other member can serve the clients");
}

#[test]
fn after_a_failed_join_another_donor_is_chosen() {
    let synced = |ordinal| peer(ordinal, Some(report(ordinal, MemberState::Synced, true, Some(at(OURS, 9)))));
    let peers = [synced(0), synced(2)];
    let donors = |failures| {
        let view = View { failures, ..view_of(Phase::Stopped(at(OURS, 5)), &peers) };
        let Action::Start(Start::Join(join)) = decide(&view) else { panic!() };
        join.donors
    };
    assert_eq!([0, 1, 2, 3].map(donors), [[2], [0], [2], [0]]);
}
