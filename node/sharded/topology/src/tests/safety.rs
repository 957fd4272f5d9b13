//! Instances that look like candidates, but lack writes.

use super::{Manager, pair, pass};
use crate::message::{Duty, Role};
use crate::standbys::GRACE_MS;

#[test]
fn after_a_switchover_a_standby_on_an_abandoned_timeline_does_not_take_over() {
    let (mut fixture, mut primary, mut standby) = pair(true);
    let mut diverged = Manager::standby(2, 500);
    (primary.0.timeline, standby.0.timeline, primary.0.leaving) = (2, 2, true);
    pass(&mut fixture, 100, &mut [&mut standby, &mut diverged]);
    assert_eq!(primary.duty(&mut fixture), Duty::Yield);
    (primary.0.released, primary.0.received, standby.0.received) = (true, 120, 121);
    primary.0.set_role(Role::Stopped);
    primary.send_report(&mut fixture);
    diverged.send_report(&mut fixture);
    assert_eq!(diverged.duty(&mut fixture), Duty::Wait);
    standby.send_report(&mut fixture);
    assert_eq!(standby.duty(&mut fixture), Duty::Lead);
}

#[test]
fn a_primary_that_lost_its_data_does_not_create_the_shard_again() {
    let (mut fixture, mut primary, _) = pair(true);
    primary.0.system = 0;
    primary.0.set_role(Role::Stopped);
    assert_eq!(primary.duty(&mut fixture), Duty::Yield);
}

#[test]
fn writes_stop_waiting_for_a_standby_that_is_connected_but_silent() {
    let (mut fixture, mut primary, mut standby) = pair(true);
    primary.0.silent = vec![standby.0.id];
    pass(&mut fixture, GRACE_MS, &mut [&mut primary, &mut standby]);
    assert_eq!(primary.send_report(&mut fixture).standbys.unwrap().members, [standby.0.id]);
    fixture.now += 1;
    assert_eq!(primary.send_report(&mut fixture).standbys.unwrap().members, []);
}

#[test]
fn wal_is_released_only_for_standbys_that_stream_on_the_primarys_timeline() {
    let (mut fixture, mut primary, mut standby) = pair(true);
    assert_eq!(standby.send_report(&mut fixture).positions, [(1, 100)].into());
    primary.0.timeline = 2;
    assert_eq!(primary.send_report(&mut fixture).positions, [].into());
    primary.0.timeline = 1;
    primary.0.streaming.clear();
    assert_eq!(primary.send_report(&mut fixture).positions, [].into());
}
