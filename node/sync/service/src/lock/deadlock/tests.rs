//! Random histories of several partitions, compared with a naive graph.

use std::collections::BTreeSet;

use fastrand::Rng;
use quartet_raft::{Index, LogTime};
use quartet_replica::At;

use super::super::message::{
    Acquire, CancelWait, Command, Contention, Mode, Query, Release, ReleaseOwner, answer, command,
};
use super::super::sample;
use super::super::table::{Answers, Table};
use super::{Cycle, WaitGraph};

const PARTITIONS: usize = 3;
const RESOURCES: [&str; 2] = ["r", "s"];
const OWNERS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

#[derive(Default)]
struct World {
    tables: [Table; PARTITIONS],
    index: u64,
}

/// A wait: partition and ticket of its command.
type Wait = (usize, u64);

impl World {
    fn run(&mut self, partition: usize, kind: command::Kind) -> Vec<(u64, answer::Kind)> {
        self.index += 1;
        let at = At { index: Index(self.index), time: LogTime(0) };
        let mut answers = Answers::new();
        self.tables[partition].apply(at, Command::from(kind), &mut answers);
        answers.into_iter().map(|(ticket, answer)| (ticket.0, answer)).collect()
    }

    fn acquire(
        &mut self,
        (partition, resource): (usize, &str),
        owner: &str,
        mode: Mode,
    ) -> Option<answer::Kind> {
        // Later IDs are larger, as in the service.
        let request = (self.index + 1).to_be_bytes().to_vec();
        let (resource, owner, mode) = (resource.to_owned(), owner.to_owned(), mode.into());
        let acquire = Acquire { resource, owner, mode, ttl_ms: 1000, wait_ms: 1000, request };
        let ticket = self.index + 1;
        let answers = self.run(partition, command::Kind::Acquire(acquire));
        answers.into_iter().find(|(to, _)| *to == ticket).map(|(_, answer)| answer)
    }

    fn contention(&self, partition: usize, owners: &[String]) -> super::Contended {
        let contention = Some(Contention { owners: owners.to_vec() });
        let query = Query { contention, ..Query::default() };
        match self.tables[partition].query(LogTime(0), &query) {
            answer::Kind::Contended(contended) => contended,
            other => panic!("{other:?}"),
        }
    }

    /// Reads the partitions one after the other, and calls `between` before each.
    fn read_graph(&mut self, owners: &[String], mut between: impl FnMut(&mut Self)) -> WaitGraph {
        let each = (0..PARTITIONS).map(|partition| {
            between(self);
            (u16::try_from(partition).unwrap(), self.contention(partition, owners))
        });
        WaitGraph::new(each.collect::<Vec<_>>())
    }

    fn holders(&mut self, mut between: impl FnMut(&mut Self)) -> Vec<String> {
        let mut holders = BTreeSet::new();
        for partition in 0..PARTITIONS {
            between(self);
            for resource in self.contention(partition, &[]).resources {
                assert!(resource.places.is_empty());
                holders.extend(resource.holders.into_iter().map(|held| held.owner));
            }
        }
        holders.into_iter().collect()
    }

    fn end(&mut self, cycle: &Cycle) -> Vec<answer::Kind> {
        let mut all = Vec::new();
        for request in &cycle.requests {
            let (resource, request) = (cycle.resource.clone(), request.clone());
            let cancel = CancelWait { resource, request, cycle: cycle.owners.clone() };
            let answers = self.run(usize::from(cycle.group), command::Kind::CancelWait(cancel));
            all.extend(answers.into_iter().map(|(_, answer)| answer));
        }
        all
    }

    /// Waits that are part of a cycle. Each place waits for all conflicting holders and all conflicting places ahead.
    fn deadlocked(&self) -> BTreeSet<Wait> {
        let mut places = Vec::new();
        for (partition, table) in self.tables.iter().enumerate() {
            for resource in table.resources.values() {
                for (at, place) in resource.queue.iter().enumerate() {
                    places.push((partition, resource, at, place));
                }
            }
        }
        let waits_for = |from: usize, to: usize| {
            let ((partition, resource, at, place), (other, its, before, by)) = (places[from], places[to]);
            let conflicts = |mode| place.mode() == Mode::Exclusive || mode == Mode::Exclusive;
            let same = partition == other && resource.name == its.name;
            let holds = by.owner != place.owner
                && resource.holders.contains_key(&by.owner)
                && conflicts(resource.mode);
            holds || (same && before < at && conflicts(by.mode()))
        };
        let count = places.len();
        let mut reaches: Vec<Vec<bool>> =
            (0..count).map(|from| (0..count).map(|to| waits_for(from, to)).collect()).collect();
        for by in 0..count {
            for from in 0..count {
                for to in 0..count {
                    reaches[from][to] |= reaches[from][by] && reaches[by][to];
                }
            }
        }
        let stuck = (0..count).filter(|at| reaches[*at][*at]);
        stuck
            .flat_map(|at| places[at].3.waits.iter().map(move |wait| (at, wait)))
            .map(|(at, wait)| (places[at].0, wait.ticket.0))
            .collect()
    }

    fn ticket_of(&self, cycle: &Cycle) -> Option<Wait> {
        let partition = usize::from(cycle.group);
        let resource = self.tables[partition].resources.get(cycle.resource.as_str())?;
        let mut waits = resource.queue.iter().flat_map(|place| &place.waits);
        let wait = waits.find(|wait| Some(&wait.request) == cycle.requests.first())?;
        Some((partition, wait.ticket.0))
    }

    /// Finds and ends all deadlocks while nothing else changes.
    fn resolve(&mut self, seed: u64) -> usize {
        let mut ended = 0;
        while !self.deadlocked().is_empty() {
            let holders = self.holders(|_| {});
            let cycles = self.read_graph(&holders, |_| {}).cycles();
            assert!(!cycles.is_empty(), "seed {seed}: no cycle found for {:?}", self.deadlocked());
            for cycle in cycles {
                let victim = self.ticket_of(&cycle).unwrap();
                assert!(self.deadlocked().contains(&victim), "seed {seed}: not a deadlock: {cycle:?}");
                assert!(cycle.is_in(&self.read_graph(&cycle.owners, |_| {})), "seed {seed}: {cycle:?}");
                let answers = self.end(&cycle);
                assert!(answers.iter().any(|answer| matches!(answer, answer::Kind::Deadlock(_))));
                ended += 1;
            }
        }
        let holders = self.holders(|_| {});
        assert_eq!(self.read_graph(&holders, |_| {}).cycles(), [], "seed {seed}");
        ended
    }
}

fn random_step(random: &mut Rng, world: &mut World) {
    let partition = random.usize(..PARTITIONS);
    let resource = RESOURCES[random.usize(..RESOURCES.len())];
    let owner = OWNERS[random.usize(..OWNERS.len())];
    let mode = if random.usize(..2) == 0 { Mode::Exclusive } else { Mode::Shared };
    match random.usize(..16) {
        0..11 => drop(world.acquire((partition, resource), owner, mode)),
        11..15 => {
            let release = Release { resource: resource.into(), owner: owner.into(), token: None };
            world.run(partition, command::Kind::Release(release));
        }
        _ => {
            let release = ReleaseOwner { owner: owner.into() };
            world.run(partition, command::Kind::ReleaseOwner(release));
        }
    }
}

#[test]
fn every_deadlock_is_found_and_ended_by_cancelling_one_of_its_waits() {
    let (mut ended, seeds) = (0, sample(300));
    for seed in 1..=seeds {
        let mut random = Rng::with_seed(seed);
        let mut world = World::default();
        for _ in 0..6 {
            for _ in 0..12 {
                random_step(&mut random, &mut world);
            }
            ended += u64::try_from(world.resolve(seed)).unwrap();
        }
    }
    assert!(ended > seeds * 2 / 3, "only {ended}");
}

#[test]
fn a_cycle_that_is_read_twice_was_a_real_deadlock() {
    let (mut real, mut gone, seeds) = (0, 0, sample(1500));
    for seed in 1..=seeds {
        let mut random = Rng::with_seed(seed);
        let mut world = World::default();
        for _ in 0..15 {
            random_step(&mut random, &mut world);
        }
        let mut between = |world: &mut World| {
            for _ in 0..random.usize(..4) {
                random_step(&mut random, world);
            }
        };
        let holders = world.holders(&mut between);
        let cycles = world.read_graph(&holders, &mut between).cycles();
        let deadlocked = world.deadlocked();
        let tickets: Vec<_> = cycles.iter().map(|cycle| world.ticket_of(cycle)).collect();
        for (cycle, victim) in cycles.iter().zip(tickets) {
            let later = world.read_graph(&cycle.owners, &mut between);
            if cycle.is_in(&later) {
                assert!(deadlocked.contains(&victim.unwrap()), "seed {seed}: {cycle:?}");
                real += 1;
            } else {
                gone += 1;
            }
        }
    }
    assert!(real > seeds / 30 && gone > seeds / 30, "{real} {gone}");
}

/// Each owner holds one lock and waits for the lock of the next.
#[test]
fn the_youngest_wait_of_a_ring_is_cancelled_and_gets_the_owners_in_order() {
    for owners in 2..=5 {
        for shared in [false, true] {
            let mut world = World::default();
            let locks: Vec<_> = (0..owners).map(|at| (at % PARTITIONS, RESOURCES[at / PARTITIONS])).collect();
            let mode = if shared { Mode::Shared } else { Mode::Exclusive };
            for at in 0..owners {
                world.acquire(locks[at], OWNERS[at], mode).unwrap();
            }
            // The first owner waits last.
            for at in (0..owners).rev() {
                let holders = world.holders(|_| {});
                assert_eq!(world.read_graph(&holders, |_| {}).cycles(), []);
                assert_eq!(world.acquire(locks[(at + 1) % owners], OWNERS[at], Mode::Exclusive), None);
            }
            let holders = world.holders(|_| {});
            let cycles = world.read_graph(&holders, |_| {}).cycles();
            let [cycle] = cycles.as_slice() else { panic!("{cycles:?}") };
            assert_eq!(cycle.owners, OWNERS[..owners]);
            let answers = world.end(cycle);
            let deadlock =
                answers.iter().filter(|answer| matches!(answer, answer::Kind::Deadlock(_))).count();
            assert_eq!((deadlock, world.resolve(0)), (1, 0));
        }
    }
}

#[test]
fn upgrades_and_readers_behind_a_writer_can_be_part_of_a_cycle() {
    let mut world = World::default();
    // a and b share 0/r. b holds 1/r and waits to upgrade 0/r. a waits for 1/r.
    for owner in ["a", "b"] {
        world.acquire((0, "r"), owner, Mode::Shared).unwrap();
    }
    world.acquire((1, "r"), "b", Mode::Exclusive).unwrap();
    assert_eq!(world.acquire((0, "r"), "b", Mode::Exclusive), None);
    assert_eq!(world.acquire((1, "r"), "a", Mode::Exclusive), None);
    assert_eq!(world.resolve(0), 1);

    // a holds 0/r shared, b waits to write it, and c waits behind b to read it. c holds 1/r, which a waits for.
    let mut world = World::default();
    world.acquire((0, "r"), "a", Mode::Shared).unwrap();
    world.acquire((1, "r"), "c", Mode::Exclusive).unwrap();
    assert_eq!(world.acquire((0, "r"), "b", Mode::Exclusive), None);
    assert_eq!(world.acquire((0, "r"), "c", Mode::Shared), None);
    assert_eq!(world.acquire((1, "r"), "a", Mode::Exclusive), None);
    let holders = world.holders(|_| {});
    assert_eq!(world.read_graph(&holders, |_| {}).cycles()[0].owners, ["a", "c", "b"]);
    assert_eq!(world.resolve(0), 1);
}
