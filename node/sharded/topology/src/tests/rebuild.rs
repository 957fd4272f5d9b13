//! A topology that has lost its state, and instances that know only a part of it.

use super::{Fixture, Manager, SYSTEM, pair, pass};
use crate::LEASE_MS;
use crate::message::{AcceptLoss, Assignment, Duty, Kind, Leadership, Memory, Outcome};

/// An instance that remembers the primary `ordinal` of `term`.
fn knowing(mut manager: Manager, term: u64, ordinal: u32) -> Manager {
    let last = Some(Leadership { epoch: 0, term, id: Manager::empty(ordinal).0.id });
    manager.0.memory = Some(Memory { epoch: 0, system: SYSTEM, last, ..Memory::default() });
    manager
}

fn rebuilt(managers: &mut [Manager; 2], fixture: &mut Fixture) -> [Assignment; 2] {
    for manager in &mut *managers {
        manager.0.nonce = 7;
    }
    pass(fixture, 2 * LEASE_MS, &mut managers.each_mut());
    managers.each_mut().map(|manager| manager.send_report(fixture))
}

#[test]
fn a_replica_replaces_a_lost_primary_only_if_a_person_accepts_the_loss() {
    let (mut fixture, mut managers) =
        (Fixture::default(), [knowing(Manager::standby(0, 100), 7, 1), Manager::empty(1)]);
    let [replica, empty] = rebuilt(&mut managers, &mut fixture);
    assert_eq!((replica.duty(), empty.duty()), (Duty::Wait, Duty::Wait));
    assert!(replica.reason.ends_with("Instance 0 is the most advanced replica"), "{}", replica.reason);
    assert_eq!(fixture.command(Kind::AcceptLoss(AcceptLoss { shard: 0, ordinal: 0 })), Outcome::Done(true));
    let [replica, empty] = rebuilt(&mut managers, &mut fixture);
    assert_eq!((replica.duty(), empty.duty(), replica.term), (Duty::Lead, Duty::Follow, 8));
}

#[test]
fn a_shard_is_not_created_again_while_an_instance_remembers_its_data() {
    let mut managers = [Manager::empty(0), knowing(Manager::empty(1), 3, 0)];
    assert_eq!(rebuilt(&mut managers, &mut Fixture::default()).map(|it| it.duty()), [Duty::Wait; 2]);
}

#[test]
fn older_managers_continue_with_the_last_primary_and_never_with_an_earlier_one() {
    let mut managers = [Manager::standby(0, 500), Manager::standby(1, 100)];
    (managers[0].0.led, managers[1].0.led) = (2, 7);
    let [_, last] = rebuilt(&mut managers, &mut Fixture::default());
    assert_eq!((last.duty(), last.term), (Duty::Lead, 8));
    managers[1] = Manager::empty(1);
    assert_eq!(rebuilt(&mut managers, &mut Fixture::default()).map(|it| it.duty()), [Duty::Wait; 2]);
}

#[test]
fn a_volume_of_another_database_ends_no_lease_and_keeps_its_memory() {
    let (mut fixture, primary, mut foreign) = pair(false);
    let memory = Some(Memory { epoch: 1 << 40, system: 5, ..Memory::default() });
    (foreign.0.system, foreign.0.memory) = (5, memory);
    let mut managers = [primary, foreign];
    let [primary, foreign] = rebuilt(&mut managers, &mut fixture);
    assert_eq!((primary.duty(), primary.term, foreign.duty()), (Duty::Lead, 1, Duty::Wait));
    assert_eq!(managers[1].0.memory, memory);
}

/// Instance 1 has led under a later topology, unknown to instance 0. Then that topology and its own volume were lost.
#[test]
fn what_old_routers_tell_a_wiped_primary_does_not_let_an_earlier_primary_win() {
    let (mut old, mut earlier, _) = pair(false);
    pass(&mut old, LEASE_MS, &mut [&mut earlier]);
    let mut wiped = Manager::empty(1);
    (wiped.0.id.incarnation, wiped.0.memory) = (9, Some(Memory::default()));
    assert_eq!(wiped.duty(&mut old), Duty::Follow);
    let [earlier, wiped] = rebuilt(&mut [knowing(earlier, 1, 0), wiped], &mut Fixture::default());
    assert_eq!((earlier.duty(), wiped.duty()), (Duty::Wait, Duty::Wait));
    assert!(earlier.reason.contains("the volume of instance 1 is empty"), "{}", earlier.reason);
}

#[test]
fn a_creation_that_outlasts_its_lease_starts_no_rebuild() {
    let (mut fixture, [mut first, mut second]) = (Fixture::default(), [0, 1].map(Manager::empty));
    (first.0.memory, first.0.nonce) = (Some(Memory::default()), 7);
    pass(&mut fixture, 300, &mut [&mut first, &mut second]);
    assert_eq!(first.duty(&mut fixture), Duty::Found);
    pass(&mut fixture, 2 * LEASE_MS, &mut [&mut second]);
    first.0.system = SYSTEM;
    pass(&mut fixture, 500, &mut [&mut first, &mut second]);
    assert_eq!(first.duty(&mut fixture), Duty::Lead);
}
