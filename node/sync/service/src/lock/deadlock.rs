//! Deadlock detection with a wait-for graph over all partitions.
//!
//! A place in a queue waits for every holder with a conflicting grant. A reader's place also waits for the writers
//! ahead of it. A holder is blocked in its own places, in any partition.
//!
//! The partitions are read one after the other, so the graph may show a state that never existed. The detector
//! therefore reads twice. Tickets and fencing tokens are never reused: a wait and a grant that appear in both graphs
//! existed all the time in between. If every edge of a cycle appears again, the whole cycle existed between the two
//! reads: see [`Cycle::is_in`].

use std::collections::{BTreeMap, BTreeSet};

use super::message::{Contended, ContendedResource, HeldBy, Mode};

/// Further cycles are left to the next read.
const CYCLES_MAX: usize = 64;

/// The wait-for graph, as read from the partitions.
#[derive(Debug, Default)]
pub struct WaitGraph {
    places: Vec<Place>,
    /// Indexes of an owner's places.
    by_owner: BTreeMap<String, Vec<usize>>,
}

#[derive(Clone, Debug)]
struct Place {
    group: u16,
    resource: String,
    owner: String,
    ticket: u64,
    requests: Vec<Vec<u8>>,
    /// Conflicting grants: owner and token.
    holders: Vec<(String, u64)>,
    /// Indexes of the writers ahead, if this is a reader.
    writers: Vec<usize>,
}

/// What a place waits for, in the same resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Blocker {
    Grant { token: u64 },
    Place { ticket: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Edge {
    group: u16,
    resource: String,
    ticket: u64,
    blocker: Blocker,
}

/// A deadlock, and the wait to cancel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cycle {
    /// Each waits for the next, the last one for the first. The wait of the first owner is to be cancelled: it is the
    /// youngest.
    pub owners: Vec<String>,
    pub group: u16,
    pub resource: String,
    /// IDs of the waits to cancel.
    pub requests: Vec<Vec<u8>>,
    edges: BTreeSet<Edge>,
}

impl Cycle {
    /// Whether every edge still exists in a later graph.
    pub fn is_in(&self, later: &WaitGraph) -> bool {
        let mut missing = self.edges.clone();
        for at in 0..later.places.len() {
            for (_, edge) in later.edges(at) {
                missing.remove(&edge);
            }
        }
        missing.is_empty()
    }
}

impl WaitGraph {
    pub fn new(partitions: impl IntoIterator<Item = (u16, Contended)>) -> Self {
        let mut graph = Self::default();
        for (group, Contended { resources }) in partitions {
            for resource in resources {
                graph.add(group, resource);
            }
        }
        graph
    }

    fn add(&mut self, group: u16, resource: ContendedResource) {
        let mut writers = Vec::new();
        for place in resource.places {
            let is_writer = place.mode == i32::from(Mode::Exclusive);
            let conflicts = is_writer || resource.mode == i32::from(Mode::Exclusive);
            let blocks = |held: &&HeldBy| conflicts && held.owner != place.owner;
            let holders = resource.holders.iter().filter(blocks);
            let holders = holders.map(|held| (held.owner.clone(), held.token)).collect();
            let at = self.places.len();
            self.by_owner.entry(place.owner.clone()).or_default().push(at);
            self.places.push(Place {
                group,
                resource: resource.name.clone(),
                owner: place.owner,
                ticket: place.ticket,
                requests: place.requests,
                holders,
                writers: if is_writer { Vec::new() } else { writers.clone() },
            });
            if is_writer {
                writers.push(at);
            }
        }
    }

    /// All cycles, as far as cancelling the waits for earlier ones does not already break them.
    pub fn cycles(&self) -> Vec<Cycle> {
        let mut ended = BTreeSet::new();
        let mut cycles = Vec::new();
        while cycles.len() < CYCLES_MAX
            && let Some(cycle) = self.cycle_without(&ended)
        {
            let Some(youngest) = (0..cycle.len()).max_by_key(|at| self.places[cycle[*at].0].requests.first())
            else {
                break;
            };
            let victim = &self.places[cycle[youngest].0];
            ended.insert(cycle[youngest].0);
            cycles.push(Cycle {
                owners: (0..cycle.len())
                    .map(|at| self.places[cycle[(youngest + at) % cycle.len()].0].owner.clone())
                    .collect(),
                group: victim.group,
                resource: victim.resource.clone(),
                requests: victim.requests.clone(),
                edges: cycle.into_iter().map(|(_, edge)| edge).collect(),
            });
        }
        cycles
    }

    /// The edges from a place: the places it waits for, and why.
    fn edges(&self, at: usize) -> impl Iterator<Item = (usize, Edge)> {
        let place = &self.places[at];
        let edge = |blocker| Edge {
            group: place.group,
            resource: place.resource.clone(),
            ticket: place.ticket,
            blocker,
        };
        let grants = place.holders.iter().flat_map(move |(owner, token)| {
            let places = self.by_owner.get(owner).into_iter().flatten();
            places.map(move |next| (*next, edge(Blocker::Grant { token: *token })))
        });
        let places = place
            .writers
            .iter()
            .map(move |next| (*next, edge(Blocker::Place { ticket: self.places[*next].ticket })));
        grants.chain(places)
    }

    /// A cycle as places, each with its edge to the next one. Ignores the places in `ended`.
    fn cycle_without(&self, ended: &BTreeSet<usize>) -> Option<Vec<(usize, Edge)>> {
        let stuck = self.stuck_without(ended);
        let next = |at| self.edges(at).find(|(to, _)| stuck.contains(to));
        // Every stuck place waits for another one, so after as many edges as there are places, `at` is part of a cycle.
        let mut at = *stuck.first()?;
        for _ in 0..stuck.len() {
            at = next(at)?.0;
        }
        let (first, mut cycle) = (at, Vec::new());
        while cycle.is_empty() || at != first {
            let (to, edge) = next(at)?;
            cycle.push((at, edge));
            at = to;
        }
        Some(cycle)
    }

    /// Places that wait, directly or indirectly, for a cycle. Removes all others, starting with those that wait for no
    /// place.
    fn stuck_without(&self, ended: &BTreeSet<usize>) -> BTreeSet<usize> {
        let mut stuck: BTreeSet<usize> = (0..self.places.len()).filter(|at| !ended.contains(at)).collect();
        let mut waits_for = vec![0_usize; self.places.len()];
        let mut waited_for_by = vec![Vec::new(); self.places.len()];
        for at in &stuck {
            for (to, _) in self.edges(*at).filter(|(to, _)| stuck.contains(to)) {
                waits_for[*at] += 1;
                waited_for_by[to].push(*at);
            }
        }
        let mut free: Vec<usize> = stuck.iter().copied().filter(|at| waits_for[*at] == 0).collect();
        while let Some(at) = free.pop() {
            stuck.remove(&at);
            for from in std::mem::take(&mut waited_for_by[at]) {
                waits_for[from] -= 1;
                if waits_for[from] == 0 {
                    free.push(from);
                }
            }
        }
        stuck
    }
}

#[cfg(test)]
mod tests;
