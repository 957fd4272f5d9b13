//! `keepChangeStreams`.

use super::*;
use crate::message::{Streams, StreamsReport};

/// The standby is awaited, but the primary has not reported that it is ahead of the consumers.
fn keeping(sync: bool) -> (Fixture, Manager, Manager) {
    let (mut fixture, mut first, mut second) = pair(sync);
    for manager in [&mut first, &mut second] {
        manager.0.streams =
            Some(StreamsReport { is_wanted: true, slots_hash: 7, ..StreamsReport::default() });
        manager.send_report(&mut fixture);
    }
    assert_eq!(streams(&fixture).awaited.members, [second.0.id]);
    (fixture, first, second)
}

fn streams(fixture: &Fixture) -> Streams {
    fixture.overview().shards[&0].streams.clone().unwrap()
}

fn cover(fixture: &mut Fixture, primary: &mut Manager) {
    primary.0.streams.as_mut().unwrap().covered = streams(fixture).awaited.revision;
    primary.0.synced = primary.send_report(fixture).standbys.unwrap().revision;
    primary.send_report(fixture);
}

fn fail_over(fixture: &mut Fixture, standby: &mut Manager) -> Streams {
    pass(fixture, LEASE_MS + 500, &mut [standby]);
    let assignment = standby.send_report(fixture);
    assert_eq!(assignment.duty(), Duty::Lead);
    assignment.streams.unwrap()
}

#[test]
fn streams_continue_on_a_standby_that_was_ahead_of_the_consumers() {
    for sync in [false, true] {
        let (mut fixture, mut first, mut second) = keeping(sync);
        assert!(!streams(&fixture).are_copied);
        cover(&mut fixture, &mut first);
        assert!(streams(&fixture).are_copied);

        let after = fail_over(&mut fixture, &mut second);
        assert_eq!((after.are_ended, after.ended_in, after.awaited.members), (false, 0, Vec::new()));
    }
}

#[test]
fn consumers_wait_for_a_missing_standby_as_long_as_it_can_be_elected() {
    let (mut fixture, mut first, second) = keeping(false);
    cover(&mut fixture, &mut first);
    first.0.streaming.clear();

    pass(&mut fixture, 60_000, &mut [&mut first]);
    assert_eq!(streams(&fixture).awaited.members, [second.0.id]);
    pass(&mut fixture, 100, &mut [&mut first]);
    assert_eq!(streams(&fixture).awaited.members, []);
}

#[test]
fn streams_end_on_a_standby_that_consumers_may_have_overtaken() {
    let (mut fixture, mut first, mut second) = keeping(false);
    cover(&mut fixture, &mut first);
    first.0.streaming.clear();
    pass(&mut fixture, 61_000, &mut [&mut first]);

    // The primary still reports the revision from before the standby's absence.
    first.serve(&mut fixture, &[&second]);
    let after = fail_over(&mut fixture, &mut second);
    assert_eq!((after.are_ended, after.ended_in), (true, 2));
}

#[test]
fn a_forced_promotion_ends_the_streams() {
    let (mut fixture, mut first, mut second) = keeping(false);
    cover(&mut fixture, &mut first);

    fixture.now += 10_000;
    assert_eq!(fixture.command(Kind::AcceptLoss(AcceptLoss { shard: 0, ordinal: 1 })), Outcome::Done(true));
    assert!(fail_over(&mut fixture, &mut second).are_ended);
}
