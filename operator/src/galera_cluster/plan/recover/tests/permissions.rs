//! Checks the plan for all combinations of a recorded permission and three members. The member that has the permission
//! may have restarted or lost its volume since.

use quartet_client::galera::{Bootstrap, MemberReport, MemberState, Position, ServerStatus};
use quartet_crds::{
    common::OperationMember,
    galera_cluster::{GaleraCluster, Grant, Operation, OperationKind, SteppedOver},
};
use uuid::Uuid;

use super::{FOREIGN, HIGHEST, OURS, at};
use crate::{
    galera_cluster::{
        Command, LiveCluster,
        fixture::cluster,
        plan::{ClusterView, Plan, recover::step},
        validate::Valid,
    },
    reconcile::Inputs,
};

/// The ID in the recorded permission.
const ID: Uuid = Uuid::from_u128(0x1D);
const INCARNATION: Uuid = Uuid::from_u128(0xB0);
const RUN: Uuid = Uuid::from_u128(0xB1);
/// Another incarnation or run.
const OTHER: Uuid = Uuid::from_u128(0xB2);

/// What changed after the member got permission.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Change {
    None,
    NewRun,
    NewVolume,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Recorded {
    kind: OperationKind,
    ordinal: u16,
    position: Option<Position>,
    change: Change,
    /// The member reports that it has used the permission.
    granted: bool,
}

impl Recorded {
    /// Member 1 has used its permission to bootstrap from the highest position.
    fn used(kind: OperationKind, change: Change) -> Self {
        Self { kind, ordinal: 1, position: Some(at(OURS, HIGHEST)), change, granted: true }
    }
}

/// A settled cluster, in which the members' reports and the recorded permission are replaced.
struct Stage {
    resource: GaleraCluster,
    valid: Valid,
    seen: LiveCluster,
    inputs: Inputs,
    report: MemberReport,
}

type Member = Option<(MemberState, Option<Position>)>;

/// None: it does not respond.
const MEMBERS: [Member; 11] = [
    None,
    Some((MemberState::Empty, None)),
    Some((MemberState::Unusable, None)),
    Some((MemberState::Unusable, Some(at(OURS, HIGHEST)))),
    Some((MemberState::Waiting, Some(at(OURS, HIGHEST - 1)))),
    Some((MemberState::Waiting, Some(at(OURS, HIGHEST)))),
    Some((MemberState::Waiting, Some(at(FOREIGN, HIGHEST + 1)))),
    Some((MemberState::Waiting, Some(at(ID, HIGHEST)))),
    Some((MemberState::NonPrimary, Some(at(OURS, HIGHEST)))),
    Some((MemberState::Failed, Some(at(OURS, HIGHEST)))),
    Some((MemberState::Synced, Some(at(OURS, HIGHEST)))),
];

fn combinations() -> impl Iterator<Item = [Member; 3]> {
    let count = MEMBERS.len();
    (0..count.pow(3)).map(move |number| {
        [number % count, number / count % count, number / count / count].map(|index| MEMBERS[index])
    })
}

fn permissions() -> Vec<Option<Recorded>> {
    let mut all = vec![None];
    for change in [Change::None, Change::NewRun, Change::NewVolume] {
        for granted in [false, true] {
            let recorded = |kind, ordinal, position| Recorded { kind, ordinal, position, change, granted };
            all.push(Some(recorded(OperationKind::Found, 0, None)));
            for position in [at(OURS, HIGHEST - 1), at(OURS, HIGHEST)].map(Some) {
                for kind in [OperationKind::Bootstrap, OperationKind::NewHistory] {
                    all.push(Some(recorded(kind, 1, position)));
                }
            }
        }
    }
    all
}

impl Stage {
    fn new() -> Self {
        let cluster = cluster().settled();
        let mut resource = cluster.resource.clone();
        let status = resource.status.as_mut().unwrap();
        status.cluster = Some(OURS.to_string());
        status.highest_seqno = i64::try_from(HIGHEST).ok();
        let (valid, seen, inputs) = (cluster.valid(), cluster.seen(), cluster.inputs());
        let report = seen.report(0).unwrap().clone();
        Self { resource, valid, seen, inputs, report }
    }

    fn step(
        &mut self,
        members: &[Member; 3],
        recorded: Option<Recorded>,
        bootstrap_from: Option<(u16, Position)>,
    ) -> Option<Plan> {
        self.valid.bootstrap_from = bootstrap_from;
        let report = |(ordinal, member): (u16, &Member)| {
            member.map(|(state, position)| (ordinal, self.report_of(ordinal, state, position, recorded)))
        };
        self.seen.reports = (0..3).zip(members).filter_map(report).collect();
        self.resource.status.as_mut().unwrap().operation = recorded.map(operation);
        step(&ClusterView::new(&self.resource, &self.valid, &self.seen, &self.inputs))
    }

    fn report_of(
        &self,
        ordinal: u16,
        state: MemberState,
        position: Option<Position>,
        recorded: Option<Recorded>,
    ) -> MemberReport {
        let recorded = recorded.filter(|recorded| recorded.ordinal == ordinal);
        let change = recorded.map_or(Change::None, |recorded| recorded.change);
        let server = self.report.server.clone().map(|server| ServerStatus {
            cluster_status: if state.is_primary() { "Primary" } else { "non-Primary" }.to_owned(),
            ..server
        });
        let runs = state.is_primary() || state == MemberState::NonPrimary;
        MemberReport {
            ordinal,
            state,
            position,
            incarnation: if change == Change::NewVolume { OTHER } else { INCARNATION },
            run: if change == Change::None { RUN } else { OTHER },
            granted: recorded.filter(|recorded| recorded.granted && change == Change::None).map(|_| ID),
            server: server.filter(|_| runs),
            ..self.report.clone()
        }
    }
}

fn operation(recorded: Recorded) -> Operation {
    let member = OperationMember {
        ordinal: i32::from(recorded.ordinal),
        incarnation: Some(INCARNATION.to_string()),
        uid: None,
    };
    let own = Grant {
        run: Some(RUN.to_string()),
        position: recorded.position.map(|position| position.to_string()),
    };
    Operation { id: ID.to_string(), own, ..Operation::new(recorded.kind, vec![member]) }
}

/// The permission that is sent, and the member that gets it. There is at most one.
fn sent(step: &Plan) -> Option<(u16, &Bootstrap)> {
    assert!(step.calls.len() <= 1, "{step:?}");
    step.calls.first().map(|call| match &call.command {
        Command::Bootstrap(permission) => (call.ordinal, permission),
        Command::Drain(_) => panic!("{step:?}"),
    })
}

/// The manager has used the recorded permission, or still can.
fn is_valid(recorded: Recorded, member: Member) -> bool {
    match member {
        None => true,
        Some((state, position)) => {
            let can_bootstrap =
                matches!(state, MemberState::Empty | MemberState::Waiting | MemberState::NonPrimary)
                    || (state == MemberState::Unusable && recorded.kind == OperationKind::NewHistory);
            recorded.change == Change::None
                && (recorded.granted || (can_bootstrap && position == recorded.position))
        }
    }
}

/// A permission must match the member's report, be recorded, and be the only valid one.
fn check(
    members: &[Member; 3],
    recorded: Option<Recorded>,
    bootstrap_from: Option<(u16, Position)>,
    stage: &Stage,
    step: &Plan,
) {
    let what = format!("{members:?} {recorded:?} {bootstrap_from:?}");
    let Some((ordinal, permission)) = sent(step) else { return };
    let Some((member, position)) = members[usize::from(ordinal)] else {
        panic!("sent to a member that does not respond: {what}")
    };
    let report = stage.seen.report(ordinal).unwrap();
    assert_eq!((permission.incarnation, permission.run), (report.incarnation, report.run), "{what}");
    assert_eq!(permission.position, position, "{what}");
    // A record is reused only for the same permission.
    if let Some(fresh) = step.record.as_ref().and_then(|record| record.operation) {
        assert!(permission.operation == fresh && fresh != ID, "{what}");
    } else {
        let same = recorded.is_some_and(|recorded| {
            (recorded.ordinal, recorded.position, recorded.change) == (ordinal, position, Change::None)
        });
        assert!(permission.operation == ID && same, "{what}");
    }
    if let Some(recorded) = recorded.filter(|one| is_valid(*one, members[usize::from(one.ordinal)])) {
        assert!(!recorded.granted && recorded.ordinal == ordinal, "{what}");
        assert!(recorded.position == permission.position && recorded.change == Change::None, "{what}");
    }
    let others = || members.iter().flatten();
    assert!(others().all(|(state, _)| !state.is_primary()), "{what}");
    if permission.new_history {
        assert_eq!(bootstrap_from, Some((ordinal, position.unwrap())), "{what}");
        assert!(matches!(member, MemberState::Waiting | MemberState::Unusable), "{what}");
        assert!(others().all(|(state, _)| *state != MemberState::NonPrimary), "{what}");
    } else {
        assert!(members.iter().all(Option::is_some), "{what}");
        assert_eq!(position.map(|position| position.cluster), Some(OURS), "{what}");
        assert!(position.unwrap().seqno >= HIGHEST, "{what}");
    }
}

#[test]
fn only_one_permission_is_valid_at_a_time() {
    let mut stage = Stage::new();
    let manual = [None, Some((1, at(OURS, HIGHEST - 1))), Some((2, at(OURS, HIGHEST)))];
    let (mut fresh, mut repeated, mut started) = (0, 0, 0);
    for members in combinations() {
        for recorded in permissions() {
            for bootstrap_from in manual {
                let Some(step) = stage.step(&members, recorded, bootstrap_from) else { continue };
                check(&members, recorded, bootstrap_from, &stage, &step);
                let Some((_, permission)) = sent(&step) else { continue };
                started += u32::from(permission.new_history);
                repeated += u32::from(step.record.is_none());
                fresh += u32::from(step.record.is_some());
            }
        }
    }
    assert!(fresh > 1000 && repeated > 100 && started > 100, "{fresh} {repeated} {started}");
}

/// It does not matter which member reports it, or what happened to the member that had permission.
#[test]
fn a_new_history_is_recorded_as_soon_as_any_member_has_data_of_it() {
    let mut stage = Stage::new();
    for members in combinations() {
        for recorded in
            permissions().into_iter().flatten().filter(|one| one.kind == OperationKind::NewHistory)
        {
            let what = format!("{members:?} {recorded:?}");
            let holds = members.iter().flatten().any(|(_, held)| held.is_some_and(|held| held.cluster == ID));
            let status =
                stage.step(&members, Some(recorded), None).and_then(|step| Some(step.record?.status));
            let started = status.filter(|status| status["cluster"] == ID.to_string());
            assert_eq!(started.is_some(), holds, "{what}");
            if let Some(status) = started {
                let position = recorded.position.unwrap();
                assert_eq!(status["begunFrom"], position.to_string(), "{what}");
                assert_eq!(status["highestSeqno"], position.seqno, "{what}");
                let did_not_respond =
                    |ordinal: &u16| *ordinal != recorded.ordinal && members[usize::from(*ordinal)].is_none();
                let claim = |ordinal: u16| stage.seen.members.claims[&ordinal].metadata.uid.clone();
                let missing: Vec<_> = (0..3_u16)
                    .filter(did_not_respond)
                    .map(|ordinal| serde_json::json!({"ordinal": ordinal, "claim": claim(ordinal)}))
                    .collect();
                assert_eq!(status["steppedOver"], serde_json::json!(missing), "{what}");
            }
        }
    }
}

/// This holds as long as it does not respond and its claim is the same. The decision is the same as if it had no data.
#[test]
fn a_member_that_was_stepped_over_is_not_waited_for() {
    let mut stage = Stage::new();
    let claim = stage.seen.members.claims[&0].metadata.uid.clone().unwrap();
    let (mut permitted, mut waited) = (0, 0);
    for (claim, begun_from, holds) in [
        (claim.clone(), Some(at(FOREIGN, 7)), true),
        ("another".to_owned(), Some(at(FOREIGN, 7)), false),
        // `steppedOver` applies only to the history that was recorded with it.
        (claim, None, false),
    ] {
        let status = stage.resource.status.as_mut().unwrap();
        status.stepped_over = vec![SteppedOver { ordinal: 0, claim }];
        status.begun_from = begun_from.map(|position| position.to_string());
        for members in combinations().filter(|members| members[0].is_none()) {
            let permission = |stage: &mut Stage, members: &[Member; 3]| {
                let step = stage.step(members, None, None)?;
                sent(&step).map(|(ordinal, permission)| (ordinal, permission.position))
            };
            let decided = permission(&mut stage, &members);
            if !holds {
                assert_eq!(decided, None, "{members:?}");
                waited += 1;
                continue;
            }
            let [_, one, other] = members;
            let without_data = permission(&mut stage, &[Some((MemberState::Unusable, None)), one, other]);
            assert_eq!(decided, without_data, "{members:?}");
            permitted += u32::from(decided.is_some());
        }
    }
    assert!(permitted > 10 && waited > 100, "{permitted} {waited}");
}

#[test]
fn the_operation_stays_open_while_a_new_history_may_have_started_unnoticed() {
    let mut stage = Stage::new();
    let ours = Some(at(OURS, HIGHEST));
    let recorded = Recorded::used(OperationKind::NewHistory, Change::None);
    let synced = Some((MemberState::Synced, ours));
    for chosen in [None, Some((MemberState::Synced, None))] {
        let step = stage.step(&[synced, chosen, None], Some(recorded), None).unwrap();
        assert!(step.record.is_none() && step.calls.is_empty(), "{step:?}");
    }
    // The member is part of the previous Primary component, so no new history has started.
    let step = stage.step(&[synced, synced, None], Some(recorded), None).unwrap();
    let status = step.record.unwrap().status;
    assert_eq!(status, serde_json::json!({"operation": null}));
}

#[test]
fn a_failing_member_is_replaced_by_one_with_the_same_data() {
    let mut stage = Stage::new();
    let ours = Some(at(OURS, HIGHEST));
    let recorded = Recorded::used(OperationKind::Bootstrap, Change::NewRun);
    let (failed, waiting) = (Some((MemberState::Failed, ours)), Some((MemberState::Waiting, ours)));
    let step = stage.step(&[waiting, failed, failed], Some(recorded), None).unwrap();
    assert_eq!(sent(&step).unwrap().0, 0, "{step:?}");
    let step = stage.step(&[failed, failed, failed], Some(recorded), None).unwrap();
    assert!(sent(&step).is_none(), "{step:?}");
}

/// The operator crashed before it sent the permission. Now another member is a better choice.
#[test]
fn an_unused_permission_is_revoked_by_a_restart_if_another_member_is_preferred() {
    let mut stage = Stage::new();
    let waiting = Some((MemberState::Waiting, Some(at(OURS, HIGHEST))));
    let recorded = Recorded { granted: false, ..Recorded::used(OperationKind::Bootstrap, Change::None) };
    let step = stage.step(&[waiting; 3], Some(recorded), None).unwrap();
    assert!(step.calls.is_empty() && step.record.is_none(), "{step:?}");
    assert_eq!(step.delete.iter().map(|one| one.name.as_str()).collect::<Vec<_>>(), ["shop-1"]);
    let recorded = Recorded { change: Change::NewRun, ..recorded };
    let step = stage.step(&[waiting; 3], Some(recorded), None).unwrap();
    assert_eq!(sent(&step).unwrap().0, 0, "{step:?}");
}

/// Otherwise the operator would wait for this bootstrap forever.
#[test]
fn a_used_permission_ends_when_its_primary_component_is_lost_again() {
    let mut stage = Stage::new();
    let ours = Some(at(OURS, HIGHEST));
    let recorded = Recorded::used(OperationKind::Bootstrap, Change::None);
    let members = [None, Some((MemberState::NonPrimary, ours)), Some((MemberState::Waiting, ours))];
    let step = stage.step(&members, Some(recorded), None).unwrap();
    assert!(step.calls.is_empty());
    assert_eq!(step.record.unwrap().status["operation"], serde_json::Value::Null);
}
