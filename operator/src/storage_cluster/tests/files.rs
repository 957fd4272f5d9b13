//! Simulates which volumes have the copies of some files, and how a replaced volume fetches them again.

use std::collections::{BTreeMap, BTreeSet};

use quartet_client::{
    admin::MemberReport,
    storage::admin::{Refill, StorageReport},
};
use uuid::Uuid;

use super::Cluster;

#[derive(Default)]
pub(super) struct Files {
    /// For each file, the members that should have it, with the volume that it was last written to.
    copies: Vec<BTreeMap<u16, Uuid>>,
    /// The volumes that the naming service knows.
    registered: BTreeMap<u16, Uuid>,
    /// A member fetches one copy in so many seconds. None: it fetches nothing.
    pub(super) pace: Option<i64>,
    /// The number of copies after [`Self::grow`], otherwise 0.
    wanted: usize,
    /// UIDs of the pods that started with a lower number.
    outdated: BTreeSet<String>,
}

impl Files {
    /// Stores a file on each run of `copies` neighbors.
    pub(super) fn store(cluster: &mut Cluster, files: usize, copies: usize) {
        let volumes: Vec<_> =
            cluster.claims.iter().map(|(at, claim)| (*at, claim.volume.incarnation)).collect();
        let holders = |file| volumes.iter().copied().cycle().skip(file).take(copies).collect();

        cluster.own.state.files.copies = (0..files).map(holders).collect();
        cluster.own.state.files.pace = Some(1);
    }

    /// Changes the spec. The copies are queued when a pod with the new number has joined.
    pub(super) fn grow(cluster: &mut Cluster, members: i32, copies: u16) {
        cluster.change(|spec| (spec.replicas, spec.copies) = (members, Some(copies.into())));
        cluster.own.state.files.wanted = copies.into();
        cluster.own.state.files.outdated = cluster.pods.values().map(|pod| pod.uid.clone()).collect();
    }

    /// The report with the numbers of these files, once they grow.
    pub(super) fn counted(&self, mut report: StorageReport) -> StorageReport {
        if self.wanted > 0 {
            report.files = self.copies.len() as u64;
            for (ordinal, held) in &mut report.holders {
                let written = self.copies.iter().filter_map(|copies| copies.get(ordinal));
                *held = written.filter(|volume| Some(*volume) == self.registered.get(ordinal)).count() as u64;
            }
        }
        report
    }

    pub(super) fn reached_copies(&self) -> Option<u64> {
        self.copies.iter().map(|copies| copies.len() as u64).min().filter(|_| self.queued() == 0)
    }

    /// The copies that the naming service knows to be missing.
    pub(super) fn queued(&self) -> u64 {
        self.registered.iter().map(|(ordinal, volume)| self.missing(*ordinal, *volume)).sum()
    }

    pub(super) fn refill(&self, member: &MemberReport) -> Refill {
        let (ordinal, incarnation) = (member.ordinal, member.incarnation);
        let is_registered = self.registered.get(&ordinal) == Some(&incarnation);
        Refill { incarnation, missing: is_registered.then(|| self.missing(ordinal, incarnation)) }
    }

    /// Whether all copies are on the current volumes.
    pub(super) fn are_complete(cluster: &Cluster) -> bool {
        let files = &cluster.own.state.files;
        files.copies.iter().all(|copies| copies.len() >= files.wanted)
            && cluster
                .claims
                .iter()
                .all(|(ordinal, claim)| files.missing(*ordinal, claim.volume.incarnation) == 0)
    }

    /// Members that have joined register their volumes, and fetch copies from each other.
    pub(super) fn advance(cluster: &mut Cluster) {
        let runs = |ordinal: &u16| {
            cluster.pods.get(ordinal).is_some_and(|pod| pod.runs) && !cluster.cut.contains(ordinal)
        };
        let joined = cluster.claims.iter().filter(|(at, claim)| runs(at) && claim.volume.cluster.is_some());
        let up: BTreeSet<(u16, Uuid)> = joined.map(|(at, claim)| (*at, claim.volume.incarnation)).collect();

        let files = &mut cluster.own.state.files;
        files.registered.extend(up.iter().copied());
        if up.iter().any(|(ordinal, _)| !files.outdated.contains(&cluster.pods[ordinal].uid)) {
            files.queue_wanted_copies();
        }
        if files.pace.is_none_or(|pace| cluster.second % pace != 0) {
            return;
        }

        for (ordinal, volume) in &up {
            let next = files.copies.iter_mut().find(|copies| {
                copies.get(ordinal).is_some_and(|written| written != volume)
                    && copies.iter().any(|(source, written)| up.contains(&(*source, *written)))
            });
            if let Some(copies) = next {
                copies.insert(*ordinal, *volume);
            }
        }
    }

    pub(super) fn check(cluster: &Cluster) {
        let exists = |(ordinal, volume): (&u16, &Uuid)| {
            cluster.claims.get(ordinal).is_some_and(|claim| claim.volume.incarnation == *volume)
        };
        for (file, copies) in cluster.own.state.files.copies.iter().enumerate() {
            assert!(copies.iter().any(exists), "file {file} has lost its last copy");
        }
    }

    fn queue_wanted_copies(&mut self) {
        for copies in &mut self.copies {
            for ordinal in self.registered.keys() {
                if copies.len() < self.wanted {
                    copies.entry(*ordinal).or_insert(Uuid::max());
                }
            }
        }
    }

    fn missing(&self, ordinal: u16, volume: Uuid) -> u64 {
        let written = self.copies.iter().filter_map(|copies| copies.get(&ordinal));
        written.filter(|written| **written != volume).count() as u64
    }
}
