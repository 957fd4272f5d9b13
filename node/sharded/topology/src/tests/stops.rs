//! `mode: async`, and instances that are stopped on purpose.

use quartet_replica::StateMachine;

use super::{Fixture, Manager, pair, pass};
use crate::level::STOPS_LEVEL;
use crate::machine::Topology;
use crate::message::{AcceptLoss, Duty, Kind, Outcome, Role};

const PROMOTE_REPLICA: Kind = Kind::AcceptLoss(AcceptLoss { shard: 0, ordinal: 1 });

impl Manager {
    /// Shuts down, and is ready for its next start.
    fn stop(&mut self, fixture: &mut Fixture) {
        fixture.now += 100;
        (self.0.leaving, self.0.stopping) = (true, true);
        self.send_report(fixture);

        if self.0.role() == Role::Primary {
            self.0.set_role(Role::Stopped);
            (self.0.released, self.0.received) = (true, self.0.received + 50);
            self.send_report(fixture);
        }
        (self.0.leaving, self.0.stopping, self.0.released) = (false, false, false);
        (self.0.boot, self.0.term) = (self.0.boot + 1, 0);
    }

    fn release(&mut self, fixture: &mut Fixture) {
        (self.0.released, self.0.received) = (true, 0);
        self.send_report(fixture);
        self.0.released = false;
    }

    fn is_promoted(&mut self, fixture: &mut Fixture) -> bool {
        pass(fixture, 30_000, &mut [self]);
        self.duty(fixture) == Duty::Lead
    }
}

fn pair_at(level: u32) -> (Fixture, Manager, Manager) {
    let (mut fixture, primary, replica) = pair(false);
    fixture.command(Kind::Level(level));
    (fixture, primary, replica)
}

fn hibernated(level: u32) -> (Fixture, Manager, Manager) {
    let (mut fixture, mut primary, mut replica) = pair_at(level);
    replica.stop(&mut fixture);
    // The primary still reports that the replica streams.
    primary.stop(&mut fixture);

    let mut topology = Topology::default();
    topology.restore(fixture.topology.snapshot()).unwrap();
    (Fixture { topology, ..fixture }, primary, replica)
}

#[test]
fn a_hibernated_shard_waits_for_its_primary_from_the_level_on() {
    let (mut fixture, _, mut replica) = hibernated(0);
    assert!(replica.is_promoted(&mut fixture), "older routers elect it");

    let (mut fixture, mut primary, mut replica) = hibernated(STOPS_LEVEL);
    assert!(!replica.is_promoted(&mut fixture));
    let reason = replica.send_report(&mut fixture).reason;
    assert!(reason.contains("instance 0") && reason.contains("--accept-loss"), "{reason}");

    pass(&mut fixture, 200, &mut [&mut primary, &mut replica]);
    primary.serve(&mut fixture, &[]);
    assert!(matches!(fixture.command(PROMOTE_REPLICA), Outcome::Refused(_)));
    assert!(replica.is_promoted(&mut fixture), "the primary has crashed after it served");
}

#[test]
fn accepting_the_loss_ends_the_wait() {
    let (mut fixture, _, mut replica) = hibernated(STOPS_LEVEL);
    assert!(!replica.is_promoted(&mut fixture));

    assert_eq!(fixture.command(PROMOTE_REPLICA), Outcome::Done(true));
    assert_eq!(replica.duty(&mut fixture), Duty::Lead);
}

#[test]
fn a_waking_primary_whose_server_does_not_start_is_replaced_only_on_request() {
    let (mut fixture, mut primary, mut replica) = hibernated(STOPS_LEVEL);
    pass(&mut fixture, 30_000, &mut [&mut primary, &mut replica]);
    assert_eq!(primary.duty(&mut fixture), Duty::Lead);

    assert_eq!(fixture.command(PROMOTE_REPLICA), Outcome::Done(true));
    assert_eq!(primary.duty(&mut fixture), Duty::Yield);
    primary.release(&mut fixture);
    pass(&mut fixture, 300, &mut [&mut primary, &mut replica]);
    assert_eq!(replica.duty(&mut fixture), Duty::Lead);
}

#[test]
fn every_other_stop_or_crash_of_a_primary_is_a_failover() {
    type History = fn(&mut Fixture, &mut Manager, &mut Manager);
    let histories: [(&str, History); 6] = [
        ("the primary crashes", |fixture, _, replica| replica.stop(fixture)),
        ("the replica has crashed, or lags", |fixture, primary, _| primary.stop(fixture)),
        ("the replica stops later", |fixture, primary, replica| {
            primary.stop(fixture);
            replica.stop(fixture);
        }),
        ("the replica has caught up", |fixture, primary, replica| {
            replica.stop(fixture);
            pass(fixture, 200, &mut [replica, primary]);
            primary.stop(fixture);
        }),
        ("the replica has all the WAL", |fixture, primary, replica| {
            replica.stop(fixture);
            primary.stop(fixture);
            replica.0.received = primary.0.received + 1;
        }),
        ("the replica was only drained", |fixture, primary, replica| {
            replica.0.leaving = true;
            replica.send_report(fixture);
            primary.stop(fixture);
        }),
    ];

    for (name, history) in histories {
        let (mut fixture, mut primary, mut replica) = pair_at(STOPS_LEVEL);
        history(&mut fixture, &mut primary, &mut replica);
        assert!(replica.is_promoted(&mut fixture), "{name}");
    }
}
