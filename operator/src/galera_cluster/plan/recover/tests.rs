//! Checks the decision for all combinations of three members, each in every possible state. `permissions` checks what
//! happens to a permission that was recorded before.

mod histories;
mod permissions;

use quartet_client::galera::{MemberState, Position};
use quartet_crds::conditions::Reason;
use uuid::Uuid;

use super::decision::{Decision, Evidence, MemberEvidence, Reported, decide};
use crate::status::warning::with_warning;

const OURS: Uuid = Uuid::from_u128(0xA);
const FOREIGN: Uuid = Uuid::from_u128(0xF);
/// The highest seqno that the status records.
const HIGHEST: u64 = 100;

const fn at(cluster: Uuid, seqno: u64) -> Position {
    Position { cluster, seqno }
}

fn report(state: MemberState, position: Option<Position>) -> Reported {
    Reported {
        state,
        position,
        torn: false,
        data_lost: false,
        in_primary: state.is_primary(),
        component_size: (state.is_primary() || state == MemberState::NonPrimary).then_some(3),
        last_component: None,
        message: None,
    }
}

fn reported(state: MemberState, position: Option<Position>) -> MemberEvidence {
    MemberEvidence::Reported(report(state, position))
}

/// Its server runs without a Primary component and sees no other member.
fn alone(position: Option<Position>) -> MemberEvidence {
    let report = report(MemberState::NonPrimary, position);
    MemberEvidence::Reported(Reported { component_size: Some(1), ..report })
}

fn torn(position: Position) -> MemberEvidence {
    MemberEvidence::Reported(Reported { torn: true, ..report(MemberState::Waiting, Some(position)) })
}

fn data_lost() -> MemberEvidence {
    MemberEvidence::Reported(Reported { data_lost: true, ..report(MemberState::Empty, None) })
}

/// Every possible state of one member.
fn member_states() -> Vec<MemberEvidence> {
    use MemberState::{
        Donor, Empty, Examining, Failed, Initialising, Joining, NonPrimary, Stopping, Synced, Unusable,
        Waiting,
    };
    let mut all = vec![MemberEvidence::Unreachable, MemberEvidence::NoVolume, MemberEvidence::SteppedOver];
    let positions =
        [at(OURS, HIGHEST - 1), at(OURS, HIGHEST), at(OURS, HIGHEST + 1), at(FOREIGN, HIGHEST + 1)].map(Some);
    for state in [Empty, Examining, Initialising, Unusable, Joining, Stopping] {
        all.push(reported(state, None));
    }
    all.push(data_lost());
    // An unusable member reports a position if Galera marked its data as inconsistent.
    all.extend(positions.map(|position| reported(Unusable, position)));
    for state in [Waiting, NonPrimary, Failed] {
        all.push(reported(state, None));
        all.extend(positions.map(|position| reported(state, position)));
    }
    all.extend(positions.map(alone));
    all.extend(positions.into_iter().flatten().map(torn));
    all.extend([Synced, Donor].map(|state| reported(state, positions[1])));
    // Its manager is stopping it, but it is still part of a Primary component.
    let stopping = Reported { state: Stopping, ..report(Synced, positions[1]) };
    all.push(MemberEvidence::Reported(stopping));
    all
}

/// All combinations of three members.
fn combinations() -> impl Iterator<Item = [MemberEvidence; 3]> {
    let all = member_states();
    let count = all.len();
    (0..count.pow(3)).map(move |number| {
        [number % count, number / count % count, number / count / count].map(|index| all[index].clone())
    })
}

fn evidence(members: &[MemberEvidence], recorded: Option<Uuid>, highest: Option<u64>) -> Evidence<'static> {
    let members = members.to_vec();
    Evidence { name: "shop", members, recorded, highest, bootstrap_from: None, begun_from: None }
}

fn reports(members: &[MemberEvidence]) -> impl Iterator<Item = &Reported> + Clone {
    members.iter().filter_map(MemberEvidence::report)
}

#[test]
fn permission_is_given_only_if_no_data_can_be_lost() {
    let (mut permitted, mut all) = (0, 0);
    for members in combinations() {
        all += 1;
        let decision = decide(&evidence(&members, Some(OURS), Some(HIGHEST)));
        let (ordinal, position, new_history) = match decision {
            Decision::Grant { ordinal, position } => (ordinal, position.unwrap(), false),
            Decision::NewHistory { ordinal, position, running } if running.is_empty() => {
                (ordinal, position, true)
            }
            _ => continue,
        };
        permitted += 1;
        let what = format!("{members:?}: {ordinal} at {position:?}");
        let report = members[usize::from(ordinal)].report().expect(&what);
        assert_eq!(report.torn, new_history, "only torn data starts a new history: {what}");
        assert!(matches!(report.state, MemberState::Waiting | MemberState::NonPrimary), "{what}");
        assert_eq!(report.position, Some(position), "{what}");
        assert_eq!(position.cluster, OURS, "{what}");
        assert!(position.seqno >= HIGHEST, "{what}");
        let running = reports(&members).filter(|report| report.state == MemberState::NonPrimary);
        // Running servers may form a Primary component without the operator, so no stopped member may bootstrap.
        assert!(
            report.state == MemberState::NonPrimary || running.clone().next().is_none(),
            "a second Primary component could form: {what}"
        );
        let (count, least) =
            (running.clone().count(), running.filter_map(|report| report.component_size).min());
        assert!(least.is_none_or(|least| usize::try_from(least).unwrap() >= count), "{what}");
        for member in &members {
            assert!(!matches!(member, MemberEvidence::Unreachable), "{what}");
            let Some(report) = member.report() else { continue };
            let is_ahead =
                report.position.is_some_and(|held| held.cluster == OURS && held.seqno > position.seqno);
            assert!(!is_ahead, "{what}");
            assert!(!report.in_primary && !report.data_lost, "{what}");
            let settled = matches!(
                report.state,
                MemberState::Empty
                    | MemberState::Waiting
                    | MemberState::NonPrimary
                    | MemberState::Unusable
                    | MemberState::Failed
            );
            assert!(settled, "{what}");
        }
    }
    // The test covers both outcomes.
    assert!(permitted > 100 && permitted < all / 4, "{permitted} of {all}");
}

#[test]
fn an_existing_primary_component_takes_precedence() {
    for members in combinations().filter(|members| reports(members).any(|report| report.in_primary)) {
        let mut evidence = evidence(&members, Some(OURS), Some(HIGHEST));
        assert_eq!(decide(&evidence), Decision::Primary);
        // Also over a manual recovery.
        evidence.bootstrap_from = Some((0, at(OURS, HIGHEST)));
        assert_eq!(decide(&evidence), Decision::Primary);
    }
}

#[test]
fn every_message_names_a_member_and_what_to_do() {
    for members in combinations() {
        let (reason, message) = match decide(&evidence(&members, Some(OURS), Some(HIGHEST))) {
            Decision::Wait { reason, message, advises_deletion }
            | Decision::Blocked { reason, message, advises_deletion } => {
                (reason, with_warning(&message, advises_deletion))
            }
            Decision::Primary | Decision::Adopt(_) | Decision::Grant { .. } | Decision::NewHistory { .. } => {
                continue;
            }
        };
        assert!(message.contains("shop-"), "{members:?}: {message}");
        let says_what_to_do =
            ["Check", "check", "Restore", "restore", "mount"].iter().any(|word| message.contains(word));
        assert!(says_what_to_do, "{members:?}: {reason} {message}");
        assert!(message.len() < quartet_crds::conditions::MESSAGE_LENGTH, "{message}");
    }
}

/// A member that does not respond may have newer data, whatever the others report.
#[test]
fn members_that_do_not_respond_are_waited_for_and_named() {
    let unreachable = |member: &MemberEvidence| matches!(member, MemberEvidence::Unreachable);
    for members in combinations().filter(|members| members.iter().any(unreachable)) {
        match decide(&evidence(&members, Some(OURS), Some(HIGHEST))) {
            Decision::Primary => {}
            Decision::Wait { reason: Reason::WaitingForMembers, message, .. } => {
                for (ordinal, _) in members.iter().enumerate().filter(|(_, member)| unreachable(member)) {
                    assert!(message.contains(&format!("shop-{ordinal}")), "{members:?}: {message}");
                }
            }
            other => panic!("{members:?}: {other:?}"),
        }
    }
}

/// A member that does not respond may serve the history that this recovery started.
#[test]
fn a_manual_recovery_ignores_members_that_do_not_respond_only_once() {
    let position = at(OURS, HIGHEST);
    let (mut once, mut again) = (0, 0);
    for members in combinations() {
        let decided = |begun_from| {
            let bootstrap_from = Some((1, position));
            decide(&Evidence { bootstrap_from, begun_from, ..evidence(&members, Some(FOREIGN), None) })
        };
        let (first, second) = (decided(None), decided(Some(position)));
        if members.iter().any(|member| matches!(member, MemberEvidence::Unreachable)) {
            once += u32::from(matches!(first, Decision::NewHistory { .. }));
            assert!(!matches!(second, Decision::NewHistory { .. }), "{members:?}: {second:?}");
        } else {
            again += u32::from(matches!(second, Decision::NewHistory { .. }));
            assert_eq!(first, second, "{members:?}");
        }
    }
    assert!(once > 10 && again > 10, "{once} {again}");
}

#[test]
fn a_member_that_was_stepped_over_counts_like_one_without_a_volume() {
    for members in combinations().filter(|members| members.contains(&MemberEvidence::SteppedOver)) {
        let decided = |replacement: MemberEvidence| {
            let members = members.clone().map(|member| match member {
                MemberEvidence::SteppedOver => replacement.clone(),
                other => other,
            });
            decide(&evidence(&members, Some(OURS), Some(HIGHEST)))
        };
        assert_eq!(decided(MemberEvidence::SteppedOver), decided(MemberEvidence::NoVolume), "{members:?}");
    }
}

#[test]
fn the_decision_does_not_depend_on_the_order_of_the_members() {
    for members in combinations() {
        let chosen = |members: &[MemberEvidence]| match decide(&evidence(members, Some(OURS), Some(HIGHEST)))
        {
            Decision::Grant { ordinal, position } => Some((members[usize::from(ordinal)].clone(), position)),
            _ => None,
        };
        let [a, b, c] = members;
        let first = chosen(&[a.clone(), b.clone(), c.clone()]);
        assert_eq!(first, chosen(&[c.clone(), a.clone(), b.clone()]));
        assert_eq!(first, chosen(&[b, a, c]));
    }
}

#[test]
fn with_equal_data_a_running_member_is_preferred_and_then_the_lowest_ordinal() {
    let waiting = reported(MemberState::Waiting, Some(at(OURS, 100)));
    let running = reported(MemberState::NonPrimary, Some(at(OURS, 100)));
    let chosen = |members: &[MemberEvidence]| decide(&evidence(members, Some(OURS), None));
    let grant = |ordinal| Decision::Grant { ordinal, position: Some(at(OURS, 100)) };
    assert_eq!(chosen(&[waiting.clone(), waiting.clone(), running.clone()]), grant(2));
    assert_eq!(chosen(&[waiting.clone(), running.clone(), running]), grant(1));
    assert_eq!(chosen(&[waiting.clone(), waiting.clone(), waiting]), grant(0));
}

#[test]
fn servers_separated_by_the_network_are_waited_for() {
    let at = Some(at(OURS, 100));
    let empty = reported(MemberState::Empty, None);
    let chosen = |members: &[MemberEvidence]| decide(&evidence(members, Some(OURS), None));
    let cut = chosen(&[alone(at), alone(at), alone(at)]);
    let Decision::Wait { reason: Reason::Recovering, message, .. } = cut else { panic!("{cut:?}") };
    assert!(message.contains("shop-0, shop-1 and shop-2") && message.contains("network"), "{message}");
    // It is alone because the others are gone.
    assert_eq!(chosen(&[alone(at), empty.clone(), empty]), Decision::Grant { ordinal: 0, position: at });
}

/// A stopped member has the newest data. It may bootstrap only after the other server has stopped, which could form a
/// Primary component without the operator.
#[test]
fn a_running_server_that_lacks_the_newest_data_must_stop_first() {
    let waiting = |seqno| reported(MemberState::Waiting, Some(at(OURS, seqno)));
    let chosen = |members: &[MemberEvidence]| decide(&evidence(members, Some(OURS), None));
    let both = chosen(&[alone(Some(at(OURS, 99))), waiting(100), waiting(98)]);
    let Decision::Wait { reason: Reason::Recovering, message, .. } = both else { panic!("{both:?}") };
    assert!(message.contains("is on shop-1") && message.contains("servers of shop-0 to stop"), "{message}");
    let ended = chosen(&[waiting(99), waiting(100), waiting(98)]);
    assert_eq!(ended, Decision::Grant { ordinal: 1, position: Some(at(OURS, 100)) });
}

#[test]
fn a_cluster_is_created_only_if_all_members_report_empty_volumes() {
    for members in combinations() {
        let empty = |member: &MemberEvidence| {
            member.report().is_some_and(|report| report.state == MemberState::Empty)
        };
        let decision = decide(&evidence(&members, None, None));
        let creates = decision == Decision::Grant { ordinal: 0, position: None };
        assert_eq!(creates, members.iter().all(empty), "{members:?}: {decision:?}");
        let waits = matches!(decision, Decision::Wait { .. } | Decision::Blocked { .. } | Decision::Adopt(_));
        assert!(creates || waits || decision == Decision::Primary, "{members:?}: {decision:?}");
    }
}

#[test]
fn existing_volumes_are_adopted_if_they_have_the_same_history() {
    let waiting = |cluster, seqno| reported(MemberState::Waiting, Some(at(cluster, seqno)));
    let empty = reported(MemberState::Empty, None);
    let first = |members: &[MemberEvidence]| decide(&evidence(members, None, None));
    assert_eq!(first(&[waiting(OURS, 5), empty.clone(), waiting(OURS, 7)]), Decision::Adopt(OURS));
    let two = first(&[waiting(OURS, 5), empty.clone(), waiting(FOREIGN, 7)]);
    let Decision::Blocked { reason: Reason::ForeignMember, message, .. } = two else { panic!("{two:?}") };
    assert!(message.contains("shop-0 at 00000000-0000-0000-0000-00000000000a:5"), "{message}");
    let unreachable = MemberEvidence::Unreachable;
    assert!(matches!(first(&[waiting(OURS, 5), empty, unreachable]), Decision::Wait { .. }));
}

/// The resource is new, but its volumes are not. A transfer to one of them was interrupted.
#[test]
fn an_interrupted_transfer_blocks_only_if_no_member_has_complete_data() {
    let incomplete = || reported(MemberState::Unusable, None);
    let whole = reported(MemberState::Waiting, Some(at(OURS, 5)));
    let with = |others: &[MemberEvidence]| decide(&evidence(others, None, None));
    assert_eq!(with(&[incomplete(), whole.clone(), whole]), Decision::Adopt(OURS));
    let empty = reported(MemberState::Empty, None);
    let blocked = with(&[incomplete(), empty.clone(), empty]);
    assert!(matches!(blocked, Decision::Blocked { reason: Reason::MemberBlocked, .. }), "{blocked:?}");
}

#[test]
fn the_message_about_missing_data_has_numbers_and_a_way_out() {
    let members = [
        reported(MemberState::Waiting, Some(at(OURS, 93))),
        reported(MemberState::Empty, None),
        reported(MemberState::Waiting, Some(at(OURS, 95))),
    ];
    let refused = decide(&evidence(&members, Some(OURS), Some(100)));
    let Decision::Blocked { reason: Reason::DataLost, message, .. } = refused else { panic!("{refused:?}") };
    for part in [
        "transaction 100",
        "is 95, on shop-2 (5 missing)",
        "no data of this cluster on shop-1",
        "{member: shop-2, position: \"00000000-0000-0000-0000-00000000000a:95\"}",
    ] {
        assert!(message.contains(part), "{part}: {message}");
    }
}

/// It is never used without manual action, but the status mentions it.
#[test]
fn inconsistent_data_can_be_used_only_by_a_manual_recovery() {
    let inconsistent = |seqno| reported(MemberState::Unusable, Some(at(OURS, seqno)));
    let incomplete = reported(MemberState::Unusable, None);
    for recorded in [Some(OURS), None] {
        let refused =
            decide(&evidence(&[inconsistent(99), incomplete.clone(), inconsistent(98)], recorded, Some(95)));
        let Decision::Blocked { message, .. } = refused else { panic!("{refused:?}") };
        let offer = "shop-0 at 00000000-0000-0000-0000-00000000000a:99 and shop-2 at";
        assert!(message.contains(offer) && message.contains("bootstrapFrom"), "{message}");
        let none = decide(&evidence(
            &[incomplete.clone(), incomplete.clone(), incomplete.clone()],
            recorded,
            Some(95),
        ));
        let Decision::Blocked { message, .. } = none else { panic!("{none:?}") };
        assert!(!message.contains("bootstrapFrom"), "{message}");
    }
    // Consistent data is used, unless the marked data is newer.
    let waiting = |seqno| reported(MemberState::Waiting, Some(at(OURS, seqno)));
    let chosen = |seqno| {
        decide(&evidence(&[inconsistent(99), waiting(seqno), incomplete.clone()], Some(OURS), Some(95)))
    };
    assert_eq!(chosen(99), Decision::Grant { ordinal: 1, position: Some(at(OURS, 99)) });
    let refused = chosen(98);
    let Decision::Blocked { reason: Reason::DataLost, message, .. } = refused else { panic!("{refused:?}") };
    assert!(message.contains("newest data is on shop-0") && message.contains("bootstrapFrom"), "{message}");
}

#[test]
fn complete_data_is_preferred_to_torn_data_at_the_same_position() {
    let whole = reported(MemberState::Waiting, Some(at(OURS, 100)));
    let chosen = |members: &[MemberEvidence]| decide(&evidence(members, Some(OURS), None));
    let grant = Decision::Grant { ordinal: 1, position: Some(at(OURS, 100)) };
    assert_eq!(chosen(&[torn(at(OURS, 100)), whole.clone(), torn(at(OURS, 99))]), grant);
    let begin = Decision::NewHistory { ordinal: 0, position: at(OURS, 101), running: vec![] };
    assert_eq!(chosen(&[torn(at(OURS, 101)), whole, torn(at(OURS, 99))]), begin);
}

#[test]
fn a_failing_server_blocks_recovery_only_if_it_may_have_newer_data() {
    let waiting = reported(MemberState::Waiting, Some(at(OURS, 100)));
    let failed = |position| reported(MemberState::Failed, position);
    let with = |other: MemberEvidence| decide(&evidence(&[waiting.clone(), other], Some(OURS), None));
    for ahead in [failed(Some(at(OURS, 101))), failed(None)] {
        assert!(matches!(with(ahead), Decision::Blocked { reason: Reason::MemberBlocked, .. }));
    }
    for behind in [failed(Some(at(OURS, 100))), failed(Some(at(FOREIGN, 101)))] {
        assert_eq!(with(behind), Decision::Grant { ordinal: 0, position: Some(at(OURS, 100)) });
    }
}

#[test]
fn a_manual_recovery_applies_only_to_the_named_member_and_position() {
    for members in combinations() {
        for position in [at(OURS, HIGHEST - 1), at(FOREIGN, HIGHEST + 1)] {
            let mut evidence = evidence(&members, Some(OURS), Some(HIGHEST));
            let without = decide(&evidence);
            evidence.bootstrap_from = Some((1, position));
            let decision = decide(&evidence);
            let fits = members[1].report().is_some_and(|report| {
                report.position == Some(position)
                    && matches!(
                        report.state,
                        MemberState::Waiting | MemberState::NonPrimary | MemberState::Unusable
                    )
            });
            let runs = |member: &MemberEvidence| {
                use MemberState::{Initialising, Joining, NonPrimary, Stopping};
                member.report().is_some_and(|report| {
                    report.component_size.is_some()
                        || matches!(report.state, NonPrimary | Joining | Initialising | Stopping)
                })
            };
            if fits && without != Decision::Primary {
                let running = (0..3).filter(|ordinal| runs(&members[usize::from(*ordinal)])).collect();
                assert_eq!(decision, Decision::NewHistory { ordinal: 1, position, running }, "{members:?}");
            } else {
                // Only the messages differ: they explain why `bootstrapFrom` has no effect.
                assert_eq!(
                    std::mem::discriminant(&decision),
                    std::mem::discriminant(&without),
                    "{members:?}"
                );
                if let Decision::Grant { .. } = decision {
                    assert_eq!(decision, without);
                }
            }
        }
    }
}
