//! What the other members can make up for: whether writes still have enough volumes, and whether a volume may be replaced.

use quartet_client::findings::FindingKind;

use crate::health::{PodHealth, Standing};

/// How the members of a pod's StatefulSet share their data. Each kind says this about its pods.
#[derive(Clone, Copy)]
pub(crate) enum Redundancy {
    /// The pod has no data.
    None,
    /// A Raft log that clients write to.
    Log(Vote),
    /// A Raft log that clients' writes do not go through.
    Topology(Vote),
    /// A Raft log, and copies of files. `are_doubled`: each file was stored on at least two of the present volumes.
    Files { vote: Vote, copies: usize, are_doubled: bool },
    /// Each member that works has all replicated rows. `has_own_rows`: this one may have further rows.
    Rows { has_own_rows: bool },
    /// A primary and its replicas. `serves`: clients use this shard.
    Shard { serves: bool },
}

/// A pod's part in its Raft groups.
#[derive(Clone, Copy)]
pub(crate) struct Vote {
    pub(crate) is_voter: bool,
    /// 0 if there is no leader to say so.
    pub(crate) voters: usize,
    /// The voters are not being changed.
    pub(crate) is_stable: bool,
}

/// Whether a pod's volume may be replaced.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Replacement {
    /// Other members have all data.
    Safe,
    /// The pod is a primary, and this replica has all data.
    AfterPromoting(String),
    /// The copy would come from a primary that must be replaced first.
    AfterThePrimary,
    /// Nothing proves that other members have all data.
    Unsafe,
}

/// Whether the pod's volume fails, and too few of its StatefulSet remain for a write.
pub(super) fn blocks_writes(pod: &PodHealth<'_>, pods: &[PodHealth<'_>]) -> bool {
    if !pod.has(FindingKind::VolumeFailing) {
        return false;
    }

    let working: Vec<&PodHealth<'_>> =
        peers(pod, pods).filter(|peer| peer.is_working() && !peer.has(FindingKind::VolumeFailing)).collect();
    let lacks_votes = |vote: Vote| vote.is_voter && votes(&working) < majority(vote.voters);
    match pod.redundancy {
        Redundancy::None | Redundancy::Topology(_) => false,
        Redundancy::Log(vote) => lacks_votes(vote),
        Redundancy::Files { vote, copies, .. } => lacks_votes(vote) || working.len() < majority(copies),
        Redundancy::Rows { .. } => working.is_empty(),
        // A finding starts no failover, and a primary continues without its replicas.
        Redundancy::Shard { serves } => {
            serves && pod.is_primary() && !working.iter().any(|peer| peer.is_primary())
        }
    }
}

pub(super) fn replacement(pod: &PodHealth<'_>, pods: &[PodHealth<'_>]) -> Replacement {
    let (sound, doubtful): (Vec<_>, Vec<_>) = peers(pod, pods).partition(|peer| peer.is_sound());
    // Each committed entry is on at least one member of any majority.
    let have_log = |vote: Vote| vote.is_stable && votes(&sound) >= majority(vote.voters);

    let is_safe = match pod.redundancy {
        Redundancy::None => false,
        Redundancy::Log(vote) | Redundancy::Topology(vote) => have_log(vote),
        Redundancy::Files { vote, are_doubled, .. } => have_log(vote) && are_doubled && doubtful.is_empty(),
        Redundancy::Rows { has_own_rows } => !has_own_rows && !sound.is_empty(),
        Redundancy::Shard { serves } => return in_shard(pod, &sound, &doubtful, serves),
    };
    if is_safe { Replacement::Safe } else { Replacement::Unsafe }
}

/// A replica works only while it streams from the primary.
fn in_shard(
    pod: &PodHealth<'_>,
    sound: &[&PodHealth<'_>],
    doubtful: &[&PodHealth<'_>],
    serves: bool,
) -> Replacement {
    // Only the shards that serve can be switched over.
    let successor = sound.iter().find(|peer| serves && !peer.is_primary());
    if pod.is_primary() {
        return successor.map_or(Replacement::Unsafe, |peer| Replacement::AfterPromoting(peer.name.clone()));
    }

    if doubtful.iter().any(|peer| peer.is_primary()) {
        return successor.map_or(Replacement::Unsafe, |_| Replacement::AfterThePrimary);
    }
    if sound.iter().any(|peer| peer.is_primary()) { Replacement::Safe } else { Replacement::Unsafe }
}

/// The other pods of its StatefulSet.
fn peers<'a>(pod: &'a PodHealth<'a>, pods: &'a [PodHealth<'a>]) -> impl Iterator<Item = &'a PodHealth<'a>> {
    let set = pod.member.map(|(members, _)| members.set_name());
    pods.iter().filter(move |peer| {
        peer.name != pod.name && peer.member.map(|(members, _)| members.set_name()) == set
    })
}

fn votes(pods: &[&PodHealth<'_>]) -> usize {
    let is_voter = |redundancy: Redundancy| match redundancy {
        Redundancy::Log(vote) | Redundancy::Topology(vote) | Redundancy::Files { vote, .. } => vote.is_voter,
        Redundancy::None | Redundancy::Rows { .. } | Redundancy::Shard { .. } => false,
    };
    pods.iter().filter(|pod| is_voter(pod.redundancy)).count()
}

fn majority(all: usize) -> usize {
    all / 2 + 1
}

impl PodHealth<'_> {
    fn has(&self, kind: FindingKind) -> bool {
        self.findings.as_ref().is_some_and(|report| report.find(kind).is_some())
    }

    fn is_primary(&self) -> bool {
        self.standing() == Some(Standing::Primary)
    }

    /// It is healthy, and has just said that nothing is wrong with its data.
    fn is_sound(&self) -> bool {
        let faults = [FindingKind::VolumeFailing, FindingKind::DataDamaged, FindingKind::ReplicaStalled];
        let has_answered = self.findings.is_some() && !self.are_findings_remembered;
        self.is_healthy() && has_answered && !faults.into_iter().any(|kind| self.has(kind))
    }
}
