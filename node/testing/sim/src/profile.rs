//! Profiles: kinds of runs, with their clients and faults.

use quartet_raft::BrokenRule;
use quartet_replica::engine::BrokenRule as EngineRule;

use crate::fault::Fault;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    Registers,
    Locks,
    Queues,
    Naming,
    Topology,
}

/// Other clients of the state machine of [`Work::Queues`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Protocol {
    Sqs,
    Redis,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quality {
    Good,
    Poor,
    /// Nothing is lost, but the links and some disks are slow.
    Slow,
}

#[derive(Clone, Copy, Debug)]
pub struct Profile {
    pub name: &'static str,
    pub(crate) work: Work,
    pub(crate) protocol: Option<Protocol>,
    pub(crate) network: Quality,
    /// Relative frequency of each fault.
    pub(crate) faults: &'static [(Fault, u32)],
    /// Whether some runs have a single member.
    pub(crate) single_member: bool,
    /// Whether leaders change faster than entries commit.
    pub(crate) churn: bool,
    /// Whether members have caches, which have their own clients.
    pub(crate) caches: bool,
    /// The number of Raft groups. None: the work decides, and most kinds have 1 to 3.
    pub(crate) groups: Option<u16>,
}

impl Profile {
    pub(crate) fn is_slow(&self) -> bool {
        self.network == Quality::Slow
    }
}

const CALM: Profile = Profile {
    name: "calm",
    work: Work::Registers,
    protocol: None,
    network: Quality::Good,
    faults: &[(Fault::Handover, 1)],
    single_member: false,
    churn: false,
    caches: false,
    groups: None,
};
const LOCKS: Profile = Profile { name: "locks-calm", work: Work::Locks, ..CALM };
const QUEUES: Profile = Profile { name: "queues-calm", work: Work::Queues, ..CALM };
const SQS: Profile = Profile { protocol: Some(Protocol::Sqs), ..QUEUES };
const REDIS: Profile = Profile { protocol: Some(Protocol::Redis), ..QUEUES };
const CACHES: Profile = Profile { name: "caches-calm", caches: true, ..LOCKS };
const NAMING: Profile = Profile { name: "naming-calm", work: Work::Naming, ..CALM };
const TOPOLOGY: Profile = Profile { name: "topology-calm", work: Work::Topology, ..CALM };
const CRASHES: &[(Fault, u32)] = &[(Fault::Crash, 6), (Fault::CrashAll, 1)];
const PARTITIONS: &[(Fault, u32)] =
    &[(Fault::Cut, 5), (Fault::Heal, 2), (Fault::Pause, 1), (Fault::Handover, 1)];
const INTERRUPTIONS: &[(Fault, u32)] =
    &[(Fault::Crash, 2), (Fault::Cut, 1), (Fault::Heal, 4), (Fault::Pause, 1), (Fault::Handover, 2)];
const MEMBERSHIP: &[(Fault, u32)] = &[
    (Fault::Resize, 6),
    (Fault::Wipe, 2),
    (Fault::Handover, 2),
    (Fault::Cut, 4),
    (Fault::Heal, 2),
    (Fault::Crash, 2),
];
/// Leaders change faster than they can commit: figure 8 of the Raft paper.
const CHURN: &[(Fault, u32)] =
    &[(Fault::Crash, 2), (Fault::Cut, 6), (Fault::Heal, 4), (Fault::Pause, 2), (Fault::Handover, 2)];
const DISKS: &[(Fault, u32)] = &[
    (Fault::Crash, 2),
    (Fault::TornWrite, 4),
    (Fault::FailSync, 3),
    (Fault::HangSync, 3),
    (Fault::FillDisk, 3),
    (Fault::FlipBit, 4),
    (Fault::CutClients, 1),
];
const EVERYTHING: &[(Fault, u32)] = &[
    (Fault::Crash, 5),
    (Fault::CrashAll, 1),
    (Fault::Cut, 5),
    (Fault::Heal, 3),
    (Fault::Pause, 3),
    (Fault::Wipe, 1),
    (Fault::Resize, 2),
    (Fault::Handover, 2),
    (Fault::CutClients, 2),
    (Fault::TornWrite, 1),
    (Fault::FailSync, 1),
    (Fault::HangSync, 1),
    (Fault::FillDisk, 1),
    (Fault::FlipBit, 1),
];

pub const PROFILES: &[Profile] = &[
    CALM,
    Profile { name: "crashes", faults: CRASHES, single_member: true, ..CALM },
    Profile { name: "partitions", faults: PARTITIONS, ..CALM },
    Profile { name: "churn", churn: true, faults: CHURN, network: Quality::Poor, ..CALM },
    Profile { name: "membership", faults: MEMBERSHIP, ..CALM },
    Profile { name: "disks", faults: DISKS, ..CALM },
    Profile { name: "slow", faults: INTERRUPTIONS, network: Quality::Slow, ..CALM },
    Profile { name: "chaos", faults: EVERYTHING, network: Quality::Poor, ..CALM },
    LOCKS,
    Profile { name: "locks-crashes", faults: CRASHES, single_member: true, ..LOCKS },
    Profile { name: "locks-partitions", faults: PARTITIONS, ..LOCKS },
    Profile { name: "locks-membership", faults: MEMBERSHIP, ..LOCKS },
    Profile { name: "locks-disks", faults: DISKS, ..LOCKS },
    Profile { name: "locks-chaos", faults: EVERYTHING, network: Quality::Poor, ..LOCKS },
    QUEUES,
    Profile { name: "queues-crashes", faults: CRASHES, single_member: true, ..QUEUES },
    Profile { name: "queues-partitions", faults: PARTITIONS, ..QUEUES },
    Profile { name: "queues-membership", faults: MEMBERSHIP, ..QUEUES },
    Profile { name: "queues-disks", faults: DISKS, ..QUEUES },
    Profile { name: "queues-slow", faults: INTERRUPTIONS, network: Quality::Slow, ..QUEUES },
    Profile { name: "queues-chaos", faults: EVERYTHING, network: Quality::Poor, ..QUEUES },
    Profile { name: "queues-eight-groups", faults: INTERRUPTIONS, groups: Some(8), ..QUEUES },
    Profile { name: "sqs-crashes", faults: CRASHES, single_member: true, ..SQS },
    Profile { name: "sqs-chaos", faults: EVERYTHING, network: Quality::Poor, ..SQS },
    Profile { name: "redis-crashes", faults: CRASHES, single_member: true, ..REDIS },
    Profile { name: "redis-chaos", faults: EVERYTHING, network: Quality::Poor, ..REDIS },
    CACHES,
    Profile { name: "caches-crashes", faults: CRASHES, single_member: true, ..CACHES },
    Profile { name: "caches-partitions", faults: PARTITIONS, ..CACHES },
    Profile { name: "caches-membership", faults: MEMBERSHIP, ..CACHES },
    Profile { name: "caches-slow", faults: INTERRUPTIONS, network: Quality::Slow, ..CACHES },
    Profile { name: "caches-chaos", faults: EVERYTHING, network: Quality::Poor, ..CACHES },
    Profile { name: "caches-eight-groups", faults: INTERRUPTIONS, groups: Some(8), ..CACHES },
    NAMING,
    Profile { name: "naming-partitions", faults: PARTITIONS, ..NAMING },
    Profile { name: "naming-slow", faults: INTERRUPTIONS, network: Quality::Slow, ..NAMING },
    Profile { name: "naming-chaos", faults: EVERYTHING, network: Quality::Poor, ..NAMING },
    TOPOLOGY,
    Profile { name: "topology-partitions", faults: PARTITIONS, ..TOPOLOGY },
    Profile { name: "topology-chaos", faults: EVERYTHING, network: Quality::Poor, ..TOPOLOGY },
];

/// A rule that is disabled on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Broken {
    Raft(BrokenRule),
    Engine(EngineRule),
    /// Homes treat lines as given up although they are not.
    Cache,
}

/// Names for `--broken`.
pub const BROKEN_RULES: [(&str, Broken); 17] = [
    ("vote-for-stale-log", Broken::Raft(BrokenRule::VoteForStaleLog)),
    ("vote-twice", Broken::Raft(BrokenRule::VoteTwice)),
    ("commit-without-quorum", Broken::Raft(BrokenRule::CommitWithoutQuorum)),
    ("commit-earlier-term", Broken::Raft(BrokenRule::CommitEarlierTerm)),
    ("skip-consistency-check", Broken::Raft(BrokenRule::SkipConsistencyCheck)),
    ("cut-without-conflict", Broken::Raft(BrokenRule::CutWithoutConflict)),
    ("read-without-round", Broken::Raft(BrokenRule::ReadWithoutRound)),
    ("promise-before-sync", Broken::Raft(BrokenRule::PromiseBeforeSync)),
    ("skip-joint", Broken::Raft(BrokenRule::SkipJoint)),
    ("hurry-elections", Broken::Raft(BrokenRule::HurryElections)),
    ("leap-in-time", Broken::Engine(EngineRule::LeapInTime)),
    ("stamp-by-own-clock", Broken::Engine(EngineRule::StampByOwnClock)),
    ("apply-again", Broken::Engine(EngineRule::ApplyAgain)),
    ("engine-promise-before-sync", Broken::Engine(EngineRule::PromiseBeforeSync)),
    ("number-lives-alike", Broken::Engine(EngineRule::NumberLivesAlike)),
    ("write-beside-lines", Broken::Cache),
    ("lead-on-hung-disk", Broken::Engine(EngineRule::LeadOnHungDisk)),
];
