//! Member 0 hands its values over to member 1.

use bytes::Bytes;

use super::cluster::{Cluster, LARGE, TIMEOUT};
use super::states::{found, write};
use crate::job::{Change, Done};
use crate::message::Refusal;
use crate::{Effect, Failure, Outcome, State};

/// With their values, they need two pages.
const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];

#[derive(Clone, Copy, Debug)]
enum Fault {
    LoseMessage,
    Elect(u16),
    Suspend(u16, u64),
    Crash(u16),
    Cut(u16, u16),
}

fn value(key: &str) -> String {
    key.repeat(90_000)
}

/// False if the handover has fewer steps.
fn interrupt(steps: usize, fault: Fault, clears: bool) -> bool {
    let mut cluster = Cluster::with_home(3);
    cluster.clears = clears;
    for key in KEYS {
        write(&mut cluster, 2, key, Some(&value(key)));
    }
    cluster.elect(1);
    if !(0..steps).all(|_| cluster.next_event(false)) {
        return false;
    }
    let writes =
        [("a", Some("new")), ("e", None)].map(|(key, new)| (key, new, cluster.write(2, key, new, None)));
    match fault {
        Fault::LoseMessage => _ = cluster.next_event(true),
        Fault::Elect(member) => cluster.elect(member),
        Fault::Suspend(member, for_us) => cluster.suspend(member, for_us),
        Fault::Crash(member) => {
            cluster.restart(member);
            cluster.elect(2);
        }
        Fault::Cut(from, to) => _ = cluster.cut.insert((from, to)),
    }
    let keeps_all = matches!(fault, Fault::LoseMessage | Fault::Elect(_) | Fault::Suspend(_, ..1_000_000));
    let mut allowed = KEYS.map(|key| (key, vec![Some(value(key))]));
    for (key, new, id) in writes {
        let (_, values) = allowed.iter_mut().find(|(it, _)| *it == key).unwrap();
        match cluster.outcome(2, id) {
            Outcome::Written { .. } => *values = vec![new.map(String::from)],
            Outcome::Failed(Failure::Unknown) => values.push(new.map(String::from)),
            other => assert!(!keeps_all, "{fault:?} after {steps} steps: {other:?}"),
        }
    }
    cluster.cut.clear();
    // At once, and after the first home has led again with whatever it has kept.
    for members in [2..3, 0..3] {
        for at in members {
            for (key, values) in &allowed {
                let read = found(&mut cluster, at, key).map(|(value, ..)| value);
                let is_right = values.contains(&read) || (read.is_none() && !keeps_all);
                assert!(
                    is_right,
                    "{fault:?} after {steps} steps: {key} has {:?} bytes",
                    read.map(|it| it.len())
                );
            }
        }
        cluster.run_for(6_000_000);
        cluster.elect(0);
    }
    true
}

#[test]
fn a_fault_at_any_step_causes_no_stale_read_and_only_an_absent_member_loses_values() {
    let of_member = |at| {
        [
            Fault::Elect(at),
            Fault::Suspend(at, 400_000),
            Fault::Suspend(at, 5_000_000),
            Fault::Crash(at),
            Fault::Cut(at, 1 - at),
        ]
    };
    for fault in (0..2).flat_map(of_member).chain([Fault::LoseMessage, Fault::Elect(2)]) {
        for clears in [false, true] {
            let steps = (0..100).take_while(|steps| interrupt(*steps, fault, clears)).count();
            assert!((12..100).contains(&steps), "{steps} steps");
        }
    }
}

#[test]
fn a_structure_is_not_copied_to_readers_and_is_handed_over_whole_or_not_at_all() {
    let content = |bytes: usize| (0..=250).cycle().take(bytes).collect::<Bytes>();
    // The second one begins on the first page, and ends on the second.
    let structures = [("a", 100), ("b", 400_000), ("c", 50_000)]
        .map(|(key, bytes)| (format!("{LARGE} {key}"), content(bytes)));

    let mut partly_lost = 0;
    for (steps, crashes) in (0..24).flat_map(|steps| [(steps, false), (steps, true)]) {
        let mut cluster = Cluster::with_home(3);
        for (key, content) in &structures {
            cluster.swap_structure(2, key, content.clone());
            for _ in 0..2 {
                assert_eq!(found(&mut cluster, 2, key), Some(("head".into(), State::Shared, false)));
            }
        }

        cluster.elect(1);
        for _ in 0..steps {
            cluster.next_event(false);
        }
        if crashes {
            cluster.restart(0);
        } else {
            cluster.next_event(true);
        }
        cluster.run_for(9_000_000);

        let mut kept = 0;
        for (key, content) in &structures {
            let Outcome::Updated(before) = cluster.swap_structure(2, key, Bytes::new()) else {
                panic!("{key}")
            };
            assert!(before == content || (crashes && before.is_empty()), "{key} after {steps} steps");
            kept += usize::from(before == content);
        }
        partly_lost += usize::from(kept == 1);
    }
    assert!(partly_lost > 0);
}

#[test]
fn a_member_may_stop_when_it_has_handed_over_and_the_ttl_goes_on() {
    let mut cluster = Cluster::with_home(3);
    cluster.write(0, "k", Some("a"), Some(5000));
    cluster.run_for(1_000_000);
    cluster.elect(1);
    for is_handing_over in [false, true] {
        while cluster.nodes[0].cache.is_handing_over(cluster.clock(0)) == is_handing_over {
            assert!(cluster.next_event(false));
        }
    }
    cluster.restart(0);
    cluster.run_for(3_900_000);
    assert!(found(&mut cluster, 2, "k").is_some());
    cluster.run_for(101_000);
    assert_eq!(found(&mut cluster, 2, "k"), None);
}

#[test]
fn a_value_is_not_handed_over_if_a_late_job_may_have_replaced_it_in_the_log() {
    let done =
        |change| Ok(Done { value: None, change, existed: true, answer: "".into(), shared: Vec::new() });
    for (finished, stays) in
        [(done(Change::InMemory), true), (done(Change::Committed), false), (Err(Refusal::Unknown), false)]
    {
        let mut cluster = Cluster::with_home(3);
        write(&mut cluster, 0, "k", Some("a"));
        let now = cluster.clock(0);
        cluster.nodes[0].cache.update(now, 0, "k", "".into(), TIMEOUT);
        let Some(Effect::Run(job)) = cluster.nodes[0].cache.take_effects().pop() else { panic!("no job") };
        cluster.elect(1);
        cluster.run_for(1_000_000);
        let now = cluster.clock(0);
        cluster.nodes[0].cache.finish(now, &job, finished);
        assert_eq!(found(&mut cluster, 2, "k").is_some(), stays);
    }
}

#[test]
fn a_write_learns_its_outcome_from_an_earlier_home_whose_log_is_slow() {
    let mut cluster = Cluster::with_home(3);
    write(&mut cluster, 0, "k", Some("a"));
    let now = cluster.clock(0);
    let response = cluster.nodes[0].cache.update(now, 0, "k", "".into(), TIMEOUT);
    let Some(Effect::Run(job)) = cluster.nodes[0].cache.take_effects().pop() else { panic!("no job") };
    let id = cluster.answer_id(0, response);
    cluster.elect(1);
    cluster.run_for(2_000_000);

    let now = cluster.clock(0);
    let done = Done {
        value: None,
        change: Change::Committed,
        existed: true,
        answer: "popped".into(),
        shared: Vec::new(),
    };
    cluster.nodes[0].cache.finish(now, &job, Ok(done));
    cluster.run_effects(0);
    assert_eq!(cluster.outcome(0, id), Outcome::Updated("popped".into()));
}
