//! The home keeps the values that one exact LRU list would keep, and members drop unused lines.

use std::collections::BTreeSet;
use std::time::Duration;

use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng};

use super::cluster::{Cluster, TIMEOUT, member};
use crate::{Cache, Effect, Limits, NewValue};

const PARTITIONS: u32 = 3;
/// The values that fit one home.
const CAPACITY: usize = 20;
const VALUE_BYTES: usize = 50_000;

/// Three members whose messages arrive at once.
struct Members {
    caches: Vec<Cache>,
    now: Duration,
}

impl Members {
    fn settle(&mut self) {
        for _ in 0..2 {
            self.now += Duration::from_millis(5);
            self.caches.iter_mut().for_each(|cache| cache.tick(self.now));
            while (0..3).any(|from| self.run_effects(from)) {}
        }
    }

    fn run_effects(&mut self, from: usize) -> bool {
        let (effects, own, now) = (self.caches[from].take_effects(), self.caches[from].own(), self.now);
        let has_any = !effects.is_empty();
        for effect in effects {
            match effect {
                Effect::Send { to, message } => {
                    self.caches[usize::from(to.ordinal)].receive(now, own, message.into());
                }
                Effect::Confirm { partition, term } => {
                    self.caches[from].confirmed(now, partition, term, Some(now));
                }
                Effect::Answer { .. } | Effect::Run(_) => {}
            }
        }
        has_any
    }

    fn elect(&mut self, leader: u16, term: u64) {
        for partition in 0..PARTITIONS {
            for cache in &mut self.caches {
                cache.update_leader(self.now, partition, Some((term, member(leader))));
                cache.inherit(self.now, partition, term, term - 1, (0..3).map(member).collect());
                cache.clear(self.now, partition, term, (0..3).map(member).collect());
            }
            self.settle();
        }
    }
}

#[test]
fn reads_of_copies_count_as_uses_and_a_handover_keeps_their_order() {
    let limits = Limits { bytes_max: (2 * CAPACITY + 1) * VALUE_BYTES, lease: Duration::from_secs(2) };
    let caches = (0..3).map(|at| Cache::new(member(at), limits, 1)).collect();
    let (mut members, mut rng) = (Members { caches, now: Duration::ZERO }, SplitMix64::seed_from_u64(1));
    let mut below = |end: u64| u16::try_from(rng.next_u64() % end).unwrap();
    let value = NewValue { value: Some(vec![0; VALUE_BYTES].into()), ..NewValue::default() };
    let mut newest_first = Vec::<String>::new();
    for term in 1..30 {
        let home = below(3);
        members.elect(home, term);
        for _ in 0..100 {
            let number = u32::from(below(60).min(below(60)));
            let (key, partition, now) = (format!("ä:{number}"), number % PARTITIONS, members.now);
            let cache = &mut members.caches[usize::from(below(3))];
            if !newest_first.contains(&key) {
                cache.write_around(now, partition, &key, value.clone(), TIMEOUT);
            } else if below(2) == 0 || cache.hit(now, &key).is_none() {
                cache.get(now, partition, &key, TIMEOUT);
            }
            members.settle();
            newest_first.retain(|other| *other != key);
            newest_first.insert(0, key);
            newest_first.truncate(CAPACITY);
            let stored =
                (0..PARTITIONS).flat_map(|it| members.caches[usize::from(home)].stored_keys(now, it));
            assert_eq!(stored.collect::<BTreeSet<_>>(), newest_first.iter().map(String::as_str).collect());
        }
    }
}

#[test]
fn copies_of_expired_keys_do_not_pile_up() {
    let mut cluster = Cluster::with_home(3);
    let bytes_after_each_hour = [0, 1].map(|hour| {
        for minute in 0..60 {
            let id = cluster.write(1, &format!("{hour}:{minute:02}"), Some("value"), Some(10_000));
            cluster.outcome(1, id);
            cluster.run_for(60_000_000);
        }
        cluster.nodes[1].cache.bytes()
    });

    assert!(bytes_after_each_hour[0] > 0);
    assert_eq!(bytes_after_each_hour[1], bytes_after_each_hour[0]);
}
