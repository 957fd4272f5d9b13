//! Tests of the state machine with scripted instances.

mod moves;
mod rebuild;
mod safety;
mod schedules;
mod slots;
mod stops;
mod streams;

use prost::Message;
use quartet_raft::{Index, LogTime};
use quartet_replica::{At, Settled, StateMachine};

use crate::LEASE_MS;
use crate::machine::Topology;
use crate::message::{
    AcceptLoss, Answer, Assignment, Command, Duty, Id, Kind, Outcome, Overview, Report, Role,
};

/// A topology with a simulated clock.
#[derive(Debug)]
struct Fixture {
    topology: Topology,
    now: u64,
    index: u64,
}

impl Default for Fixture {
    fn default() -> Self {
        Self { topology: Topology::default(), now: 1000, index: 0 }
    }
}

impl Fixture {
    fn command(&mut self, kind: Kind) -> Outcome {
        self.index += 1;
        let at = At { index: Index(self.index), time: LogTime(self.now) };
        let mut settled = Settled::default();
        self.topology.advance(at, &mut settled);
        self.topology.apply(at, &Command { kind: Some(kind) }.encode_to_vec(), &mut settled);
        let answer = settled.0.pop().unwrap().1.body;
        Answer::decode(answer).unwrap().outcome.unwrap()
    }

    fn report(&mut self, report: &Report) -> Assignment {
        match self.command(Kind::Report(report.clone())) {
            Outcome::Assignment(assignment) => assignment,
            other => panic!("{other:?}"),
        }
    }

    fn overview(&self) -> Overview {
        Overview::decode(self.topology.query(LogTime(self.now), &[])).unwrap()
    }
}

/// A manager that carries out its assignments at once.
#[derive(Clone)]
struct Manager(Report);

const SYSTEM: u64 = 77;

impl Manager {
    fn empty(ordinal: u32) -> Self {
        let id = Id { ordinal, incarnation: 1 + u64::from(ordinal) };
        Self(Report {
            id,
            boot: 1,
            instances: 2,
            address: format!("host-{ordinal}:5432"),
            ..Report::default()
        })
    }

    fn standby(ordinal: u32, received: u64) -> Self {
        let Self(report) = Self::empty(ordinal);
        let role = Role::Standby.into();
        Self(Report { system: SYSTEM, role, timeline: 1, received, promotable: true, ..report })
    }

    fn of(mut self, instances: u32) -> Self {
        self.0.instances = instances;
        self
    }

    fn send_report(&mut self, fixture: &mut Fixture) -> Assignment {
        self.0.sequence += 1;
        let assignment = fixture.report(&self.0);
        self.0.term = assignment.term;
        self.0.memory = self.0.memory.map(|memory| memory.after(&assignment, self.0.system).unwrap());
        assignment
    }

    fn duty(&mut self, fixture: &mut Fixture) -> Duty {
        self.send_report(fixture).duty()
    }

    fn serve(&mut self, fixture: &mut Fixture, streaming: &[&Self]) -> Assignment {
        assert_eq!(self.duty(fixture), Duty::Lead);
        (self.0.system, self.0.timeline, self.0.led) = (SYSTEM, self.0.timeline.max(1), self.0.term);
        self.0.set_role(Role::Primary);
        self.0.streaming = streaming.iter().map(|standby| standby.0.id).collect();
        self.send_report(fixture)
    }
}

/// Instance 0 is the primary, instance 1 its standby.
fn pair(sync: bool) -> (Fixture, Manager, Manager) {
    let mut fixture = Fixture::default();
    let (mut first, mut second) = (Manager::empty(0), Manager::empty(1));
    first.0.sync = sync;
    for _ in 0..2 {
        first.send_report(&mut fixture);
        second.send_report(&mut fixture);
    }
    assert_eq!(first.duty(&mut fixture), Duty::Found);
    first.0.system = SYSTEM;
    first.0.received = 100;
    first.serve(&mut fixture, &[]);
    let mut second = Manager(Report { sequence: second.0.sequence, ..Manager::standby(1, 100).0 });
    second.send_report(&mut fixture);
    first.serve(&mut fixture, &[&second]);
    (fixture, first, second)
}

fn pass(fixture: &mut Fixture, ms: u64, managers: &mut [&mut Manager]) {
    for _ in 0..ms / 100 {
        fixture.now += 100;
        for manager in &mut *managers {
            manager.send_report(fixture);
        }
    }
}

#[test]
fn the_first_primary_is_chosen_after_all_instances_have_reported() {
    let mut fixture = Fixture::default();
    let (mut first, mut second) = (Manager::empty(0), Manager::empty(1));
    second.send_report(&mut fixture);
    let waits = second.send_report(&mut fixture);
    assert_eq!(waits.duty(), Duty::Wait);
    assert!(waits.reason.contains("instance 0"), "{}", waits.reason);
    first.send_report(&mut fixture);
    assert_eq!((second.duty(&mut fixture), first.duty(&mut fixture)), (Duty::Wait, Duty::Found));
    assert_eq!(second.duty(&mut fixture), Duty::Wait);
    first.0.system = SYSTEM;
    first.serve(&mut fixture, &[]);
    let follows = second.send_report(&mut fixture);
    assert_eq!((follows.duty(), follows.primary.unwrap().address), (Duty::Follow, "host-0:5432".into()));
}

#[test]
fn an_empty_instance_never_becomes_the_primary_of_a_shard_that_had_data() {
    let (mut fixture, _, _) = pair(false);
    let (mut first, mut second) = (Manager::empty(0), Manager::empty(1));
    (first.0.id.incarnation, second.0.id.incarnation) = (50, 51);
    fixture.now += 10_000;
    for _ in 0..1000 {
        fixture.now += 100;
        assert_eq!((first.duty(&mut fixture), second.duty(&mut fixture)), (Duty::Wait, Duty::Wait));
    }
}

#[test]
fn a_standby_takes_over_only_after_the_lease_has_expired() {
    let (mut fixture, mut first, mut second) = pair(false);
    let until = fixture.now + LEASE_MS;
    while fixture.now < until {
        assert_eq!(second.duty(&mut fixture), Duty::Follow);
        fixture.now += 100;
    }
    assert_eq!(second.duty(&mut fixture), Duty::Wait, "its last report may be outdated");
    let granted = second.send_report(&mut fixture);
    assert_eq!((granted.duty(), granted.term), (Duty::Lead, 2));
    // The old primary returns, and waits until it can be rewound.
    first.0.set_role(Role::Stopped);
    assert_eq!(first.send_report(&mut fixture).primary.unwrap().timeline, 0);
    (second.0.timeline, second.0.checkpointed) = (2, true);
    second.serve(&mut fixture, &[]);
    assert_eq!(first.send_report(&mut fixture).primary.unwrap().timeline, 2);
}

#[test]
fn a_primary_continues_after_a_restart_of_its_manager() {
    let (mut fixture, mut first, mut second) = pair(false);
    pass(&mut fixture, 1000, &mut [&mut second]);
    (first.0.boot, first.0.sequence) = (2, 0);
    first.0.set_role(Role::Stopped);
    assert_eq!(first.duty(&mut fixture), Duty::Lead);
    // Also after a long time, if no standby could replace it.
    fixture.now += 60_000;
    first.send_report(&mut fixture);
    assert_eq!(first.duty(&mut fixture), Duty::Lead);
}

#[test]
fn a_primary_whose_server_does_not_start_is_replaced() {
    let (mut fixture, mut first, mut second) = pair(false);
    first.0.set_role(Role::Stopped);
    pass(&mut fixture, 9_900, &mut [&mut first, &mut second]);
    assert_eq!(first.duty(&mut fixture), Duty::Lead);
    pass(&mut fixture, 200, &mut [&mut first, &mut second]);
    assert_eq!(first.duty(&mut fixture), Duty::Yield);
    (first.0.released, first.0.received) = (true, 0);
    first.send_report(&mut fixture);
    first.0.released = false;
    second.send_report(&mut fixture);
    assert_eq!((first.duty(&mut fixture), second.duty(&mut fixture)), (Duty::Wait, Duty::Lead));
    assert_eq!(first.duty(&mut fixture), Duty::Follow);
}

#[test]
fn a_switchover_waits_for_a_standby_with_all_data() {
    let (mut fixture, mut first, mut second) = pair(true);
    (first.0.leaving, second.0.received) = (true, 99);
    second.send_report(&mut fixture);
    assert_eq!(first.duty(&mut fixture), Duty::Yield);
    (first.0.released, first.0.received) = (true, 120);
    first.0.set_role(Role::Stopped);
    first.send_report(&mut fixture);
    second.send_report(&mut fixture);
    assert_eq!(second.duty(&mut fixture), Duty::Wait, "the last checkpoint is missing");
    second.0.received = 121;
    assert_eq!(second.duty(&mut fixture), Duty::Lead);
}

#[test]
fn without_a_standby_the_primary_continues_despite_a_switchover_request() {
    let (mut fixture, mut first, _) = pair(false);
    first.0.leaving = true;
    pass(&mut fixture, 5_000, &mut [&mut first]);
    assert_eq!(first.duty(&mut fixture), Duty::Lead);
}

#[test]
fn in_sync_mode_only_a_standby_with_all_acknowledged_writes_is_promoted() {
    let (mut fixture, mut first, mut second) = pair(true);
    let assignment = first.send_report(&mut fixture).standbys.unwrap();
    assert_eq!(assignment.members, [second.0.id]);
    let mut unconfirmed =
        (Fixture { now: fixture.now, index: 99, topology: Topology::default() }, second.clone());
    unconfirmed.0.topology.restore(fixture.topology.snapshot()).unwrap();
    pass(&mut unconfirmed.0, 20_000, &mut [&mut unconfirmed.1]);
    let waits = unconfirmed.1.send_report(&mut unconfirmed.0);
    assert_eq!(waits.duty(), Duty::Wait, "the primary may have acknowledged writes alone");
    assert!(waits.reason.contains("instance 0"), "{}", waits.reason);
    assert_eq!(
        unconfirmed.0.command(Kind::AcceptLoss(AcceptLoss { shard: 0, ordinal: 1 })),
        Outcome::Done(true)
    );
    assert_eq!(unconfirmed.1.duty(&mut unconfirmed.0), Duty::Lead, "the loss was accepted");

    first.0.synced = assignment.revision;
    first.send_report(&mut fixture);
    pass(&mut fixture, 3_000, &mut [&mut second]);
    assert_eq!(second.duty(&mut fixture), Duty::Lead);
}

#[test]
fn in_sync_mode_a_lost_standby_blocks_writes_only_briefly_and_is_not_promoted_later() {
    let (mut fixture, mut first, mut second) = pair(true);
    first.0.synced = first.send_report(&mut fixture).standbys.unwrap().revision;
    first.0.streaming.clear();
    pass(&mut fixture, 3_000, &mut [&mut first]);
    assert_eq!(first.send_report(&mut fixture).standbys.unwrap().members, []);
    pass(&mut fixture, 20_000, &mut [&mut second]);
    assert_eq!(second.duty(&mut fixture), Duty::Wait);
    first.0.set_role(Role::Stopped);
    first.send_report(&mut fixture);
    assert_eq!(first.duty(&mut fixture), Duty::Lead);
}

#[test]
fn the_standby_with_the_most_data_takes_over() {
    let (mut fixture, mut first, second) = pair(false);
    let mut standbys = [second.of(3), Manager::standby(2, 150).of(3)];
    standbys[1].send_report(&mut fixture);
    first.serve(&mut fixture, &[&standbys[0], &standbys[1]]);
    fixture.now += LEASE_MS - 100;
    let mut duties = Vec::new();
    for _ in 0..5 {
        fixture.now += 50;
        duties = standbys.iter_mut().map(|standby| standby.duty(&mut fixture)).collect();
    }
    assert_eq!(duties, [Duty::Follow, Duty::Lead]);
}

#[test]
fn a_standby_that_was_disconnected_for_long_is_not_promoted() {
    let (mut fixture, mut first, mut second) = pair(false);
    first.0.streaming.clear();
    pass(&mut fixture, 61_000, &mut [&mut first, &mut second]);
    pass(&mut fixture, 61_000, &mut [&mut second]);
    assert_eq!(second.duty(&mut fixture), Duty::Wait);
}

#[test]
fn a_topology_that_lost_its_state_chooses_the_last_primary() {
    let mut fixture = Fixture::default();
    let mut instances = [Manager::standby(0, 500), Manager::standby(1, 100)];
    (instances[0].0.led, instances[1].0.led) = (2, 7);
    for _ in 0..3 {
        for instance in &mut instances {
            instance.send_report(&mut fixture);
        }
    }
    let assignment = instances.each_mut().map(|instance| instance.send_report(&mut fixture));
    assert_eq!(assignment.each_ref().map(Assignment::duty), [Duty::Follow, Duty::Lead]);
    assert_eq!(assignment[1].term, 8);
}

#[test]
fn a_volume_of_another_database_gets_no_role() {
    let (mut fixture, _, mut second) = pair(false);
    second.0.system = 5;
    let assignment = second.send_report(&mut fixture);
    assert_eq!(assignment.duty(), Duty::Wait);
    assert!(assignment.reason.contains("another database"), "{}", assignment.reason);
}

#[test]
fn late_and_repeated_reports_are_ignored() {
    let (mut fixture, mut first, _) = pair(false);
    let late = first.0.clone();
    first.0.received = 200;
    first.send_report(&mut fixture);
    fixture.now += LEASE_MS - 1;
    assert_eq!(fixture.report(&late).lease_ms, 1, "the lease is not renewed");
    assert_eq!(fixture.overview().shards[&0].instances[0].report.received, 200);
}

#[test]
fn routers_see_the_primary_while_its_lease_lasts() {
    let (mut fixture, _, _) = pair(false);
    fixture.now += 500;
    let shard = &fixture.overview().shards[&0];
    assert_eq!((shard.primary, shard.lease_ms, shard.term), (Some(0), LEASE_MS - 500, 1));
    assert_eq!(shard.instances[1].received_lag_ms, Some(500));
    fixture.now += LEASE_MS;
    assert_eq!(fixture.overview().shards[&0].primary, None);
}

#[test]
fn a_shard_is_full_if_its_primary_or_a_standby_that_writes_wait_for_is_full() {
    for (sync, primary, standby, full) in [
        (true, false, false, false),
        (true, false, true, true),
        (false, false, true, false),
        (false, true, false, true),
    ] {
        let (mut fixture, mut first, mut second) = pair(sync);
        (first.0.full, second.0.full) = (primary, standby);
        pass(&mut fixture, 100, &mut [&mut first, &mut second]);
        let shard = &crate::view::View::new(&fixture.overview(), std::time::Instant::now()).shards[0];
        assert_eq!((shard.sync, shard.primary.as_ref().unwrap().full), (sync, full));
    }
}

#[test]
fn invalid_reports_are_rejected() {
    let mut fixture = Fixture::default();
    for wrong in [
        Report { shard: u32::MAX, ..Report::default() },
        Report { id: Id { ordinal: 16, incarnation: 1 }, ..Report::default() },
        Report { address: "x".repeat(301), ..Report::default() },
    ] {
        assert!(matches!(fixture.command(Kind::Report(wrong)), Outcome::Refused(_)));
    }
    assert!(fixture.overview().shards.is_empty());
    assert!(
        Topology::default().restore(b"\x08\x63".to_vec().into()).is_err(),
        "a snapshot of a newer version"
    );
}
