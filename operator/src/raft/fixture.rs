//! Simulates members of Raft groups for the tests of all kinds that use Raft. After every step it checks invariants.

mod group_state;
pub(crate) mod recovery;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::core::object::{HasSpec, HasStatus};
use quartet_client::admin::{MemberReport, Peer};
use quartet_crds::{common::CommonSpec, raft::Operation};
use serde::{Serialize, de::DeserializeOwned};
use uuid::Uuid;

use super::{Desired, Observed};
use crate::{
    fixture::{self, Model, Spec},
    reconcile::Kind,
};

pub(crate) type Cluster<K> = fixture::Cluster<Raft<K>>;

/// What the simulation needs to know about a kind.
pub(crate) trait OnRaft: Sized {
    type Spec: Clone + AsRef<CommonSpec> + AsMut<CommonSpec>;
    type Status: Clone + Debug + Default + Serialize + DeserializeOwned;
    type Kind: Kind<Resource: HasSpec<Spec = Self::Spec> + HasStatus<Status = Self::Status>, Status = Self::Status>;
    /// What the members of this kind replicate.
    type State: Default;

    const NAME: &'static str;

    /// How many of so many members vote.
    fn voters(members: u16) -> u16 {
        members
    }

    /// Whether the member is ready as a learner of a group with these voters.
    fn serves_as_learner(_ordinal: u16, _voters: &[Peer]) -> bool {
        false
    }

    fn conditions(status: &Self::Status) -> &[Condition];
    fn identity(status: &Self::Status) -> Option<&str>;
    fn operation(status: &Self::Status) -> Option<&Operation>;
    fn spec(spec: &mut Self::Spec) -> Spec<'_>;

    fn seen(cluster: &Cluster<Self>, members: Observed) -> <Self::Kind as Kind>::Observed;
    fn desired(valid: &mut <Self::Kind as Kind>::Valid) -> &mut Desired;
    fn call(cluster: &mut Cluster<Self>, call: &<Self::Kind as Kind>::Call);
    /// Advances the replicated state by one second.
    fn advance(_cluster: &mut Cluster<Self>) {}
    /// Checks the invariants of this kind.
    fn check(_cluster: &Cluster<Self>) {}
}

/// Implements a part of [`OnRaft`]. The specs and statuses of all kinds have these fields, but in different types.
macro_rules! common_fields {
    () => {
        fn conditions(status: &Self::Status) -> &[Condition] {
            &status.conditions
        }

        fn identity(status: &Self::Status) -> Option<&str> {
            status.cluster_id.as_deref()
        }

        fn operation(status: &Self::Status) -> Option<&Operation> {
            status.operation.as_ref()
        }

        fn spec(spec: &mut Self::Spec) -> crate::fixture::Spec<'_> {
            let (replicas, image, storage) = (&mut spec.replicas, &mut spec.image, &mut spec.storage);
            crate::fixture::Spec { replicas, image, storage }
        }
    };
}
pub(crate) use common_fields;

pub(crate) struct Raft<K: OnRaft> {
    /// The state of all groups, by cluster. More than one entry means that a second cluster was created.
    pub(crate) clusters: BTreeMap<Uuid, Vec<group_state::GroupState>>,
    /// Clusters that a recovery has replaced.
    former: BTreeMap<Uuid, Vec<group_state::GroupState>>,
    /// Members that ignore the command to drain.
    pub(crate) ignores_drain: BTreeSet<u16>,
    /// The number of pods that are members of the groups. None: all.
    pub(crate) voters: Option<u16>,
    /// Why members ask the operator not to stop another one.
    pub(crate) hold: Option<String>,
    /// Pods that the operator deleted although they were running, and that are not ready yet.
    restarting: BTreeSet<u16>,
    pub(crate) state: K::State,
}

impl<K: OnRaft> Default for Raft<K> {
    fn default() -> Self {
        let (clusters, former, ignores_drain, voters, hold, restarting, state) = Default::default();
        Self { clusters, former, ignores_drain, voters, hold, restarting, state }
    }
}

pub(crate) struct Volume {
    pub(crate) incarnation: Uuid,
    pub(crate) cluster: Option<Uuid>,
    pub(crate) damaged: bool,
    /// Contains everything that its groups have acknowledged.
    pub(crate) complete: bool,
    pub(crate) last_index: u64,
}

#[derive(Default)]
pub(crate) struct Process {
    drain: Option<Drain>,
}

/// Times are in seconds of the simulated clock.
#[derive(Clone, Copy)]
struct Drain {
    since: i64,
    /// Every command extends it.
    until: i64,
}

/// Changes and faults.
impl<K: OnRaft> Cluster<K> {
    pub(crate) fn scaled(self, replicas: i32) -> Self {
        self.with_spec(|spec| *K::spec(spec).replicas = replicas)
    }

    pub(crate) fn three_members(self) -> Self {
        self.scaled(3).settled()
    }

    /// Replaces the volume by an empty one.
    pub(crate) fn wiped(mut self, ordinal: u16) -> Self {
        self.wipe(ordinal);
        self
    }

    pub(crate) fn wipe(&mut self, ordinal: u16) {
        let volume = Raft::<K>::volume(self);
        self.claims.get_mut(&ordinal).unwrap().volume = volume;
    }

    pub(crate) fn damaged(mut self, ordinal: u16) -> Self {
        self.claims.get_mut(&ordinal).unwrap().volume.damaged = true;
        self
    }

    pub(crate) fn cut(mut self, ordinal: u16) -> Self {
        self.cut.insert(ordinal);
        self
    }

    /// Waits until elections and starts are complete.
    pub(crate) fn later(mut self) -> Self {
        for _ in 0..3 {
            self.tick();
        }
        self
    }
}

impl<K: OnRaft> Model for Raft<K> {
    type Spec = K::Spec;
    type Status = K::Status;
    type Kind = K::Kind;
    type Report = MemberReport;
    type Volume = Volume;
    type Process = Process;

    const NAME: &'static str = K::NAME;

    fn seen(cluster: &Cluster<K>) -> <K::Kind as Kind>::Observed {
        K::seen(cluster, Observed { members: cluster.members(), reports: cluster.reports() })
    }

    fn valid(cluster: &Cluster<K>, mut valid: <K::Kind as Kind>::Valid) -> <K::Kind as Kind>::Valid {
        let desired = K::desired(&mut valid);
        let pods = desired.members;
        desired.members = cluster.own.voters.unwrap_or(pods).min(pods);
        desired.followers = pods - desired.members;
        desired.voters = desired.voters.min(desired.members);
        valid
    }

    fn conditions(status: &K::Status) -> &[Condition] {
        K::conditions(status)
    }

    fn identity(status: &K::Status) -> Option<&str> {
        K::identity(status)
    }

    fn spec(spec: &mut K::Spec) -> Spec<'_> {
        K::spec(spec)
    }

    fn volume(cluster: &mut Cluster<K>) -> Volume {
        Volume { incarnation: cluster.fresh(), cluster: None, damaged: false, complete: false, last_index: 1 }
    }

    fn process(_: &mut Cluster<K>) -> Process {
        Process::default()
    }

    fn is_ready(cluster: &Cluster<K>, ordinal: u16) -> bool {
        cluster.is_ready(ordinal)
    }

    fn report(cluster: &Cluster<K>, ordinal: u16) -> MemberReport {
        cluster.report(ordinal)
    }

    fn call(cluster: &mut Cluster<K>, call: &<K::Kind as Kind>::Call) {
        K::call(cluster, call);
    }

    fn restart(cluster: &mut Cluster<K>, ordinal: u16) {
        let member = cluster.pods.get_mut(&ordinal).unwrap();
        if std::mem::take(&mut member.runs) {
            let restarting = &mut cluster.own.restarting;
            restarting.insert(ordinal);
            assert!(restarting.len() <= 1, "the operator stopped several members: {restarting:?}");
        }
    }

    fn discard(cluster: &Cluster<K>, ordinal: u16) {
        let incarnation = cluster.claims[&ordinal].volume.incarnation;
        assert!(
            !cluster.is_member_anywhere(incarnation),
            "the volume of member {ordinal} is deleted before the member was removed"
        );
    }

    /// They are in every group, and as many as allowed vote.
    fn has_members(cluster: &Cluster<K>, members: usize) -> bool {
        let groups = cluster.own.clusters.values().next().expect("a cluster");
        let members = cluster.own.voters.map_or(members, |voters| members.min(voters.into()));
        let voters = usize::from(K::voters(members.try_into().unwrap()));
        let mut all = groups.iter().map(|group| &group.configuration);
        all.all(|now| (now.voters.len(), now.learners.len()) == (voters, members - voters))
    }

    fn advance(cluster: &mut Cluster<K>) {
        cluster.elect();
        K::advance(cluster);
        let mut restarting = std::mem::take(&mut cluster.own.restarting);
        // A member that was removed meanwhile never becomes ready.
        let pods = cluster.set.as_ref().and_then(|set| set.spec.as_ref()?.replicas).unwrap_or(i32::MAX);
        restarting.retain(|ordinal| !cluster.is_ready(*ordinal) && i32::from(*ordinal) < pods);
        cluster.own.restarting = restarting;
    }

    fn check(cluster: &Cluster<K>) {
        cluster.check();
    }
}
