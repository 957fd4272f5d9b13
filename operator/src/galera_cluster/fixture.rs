//! Simulates one GaleraCluster for tests: its managers and Galera, on top of the fixture that all kinds share.
//!
//! It checks that there are never two Primary components, that a Primary component has all acknowledged transactions,
//! and that no member joins with data that the others lack.

mod galera;
mod history;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::{
    api::{apps::v1::Deployment, core::v1::Secret},
    apimachinery::pkg::apis::meta::v1::Condition,
};
use quartet_client::galera::{FlowControl, MemberReport};
use quartet_crds::galera_cluster::{Database, GaleraCluster, GaleraClusterSpec, GaleraClusterStatus, User};
use uuid::Uuid;

pub(crate) use history::Point;

use super::{Call, GaleraClusters, LiveCluster, Valid, validate};
use crate::{
    fixture::{self, Model, Spec},
    names,
};

pub(crate) type Cluster = fixture::Cluster<Galera>;

pub(crate) struct Galera {
    /// Secrets that the spec references.
    pub(crate) user_secrets: BTreeMap<String, Secret>,
    pub(crate) import: Option<quartet_client::import::Progress>,
    pub(crate) import_differences: Option<Vec<quartet_client::import::Difference>>,
    pub(crate) storage_databases: BTreeMap<String, String>,
    /// The last acknowledged write set. Every Primary component must have it.
    pub(crate) acknowledged: Option<Point>,
    /// The point at which each branch left its parent. None if it started without data.
    branches: Vec<Option<Point>>,
    /// All Primary components so far: the write set with which each began, and its members.
    components: Vec<(Point, BTreeSet<u16>)>,
    /// Decides how far disks lag behind what their servers received.
    pub(crate) random: fastrand::Rng,
    /// The member to which the writer Service leads.
    writer: Option<u16>,
    /// Ticks after the start of a drain until the last client disconnects.
    pub(crate) drain_ticks: u32,
    /// Ticks that the creation of the cluster takes, because it restores a backup.
    pub(crate) restore_ticks: u32,
    /// Free space of each volume of 2 GiB.
    pub(crate) free_bytes: u64,
    pub(crate) flow_control: BTreeMap<u16, FlowControl>,
    /// Tables of each member that are not replicated.
    pub(crate) local_tables: BTreeMap<u16, Vec<String>>,
    pub(crate) differing_tables: BTreeSet<String>,
    /// The writer has not applied all earlier transactions.
    pub(crate) writer_catches_up: bool,
    /// Errors of servers that run without `spec.config`.
    pub(crate) config_errors: BTreeMap<u16, String>,
    pub(crate) messages: BTreeMap<u16, String>,
    /// Number of Primary components that were formed with permission.
    pub(crate) bootstraps: u32,
}

pub(crate) struct Volume {
    pub(crate) incarnation: Uuid,
    pub(crate) data: Data,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Data {
    None,
    At(Point),
    /// There are files on the volume, but the data is gone.
    Gone,
    /// An interrupted transfer.
    Incomplete,
    /// The server was killed during a DDL statement.
    Torn(Point),
    /// Complete, but marked as inconsistent by Galera.
    Inconsistent(Point),
}

/// A manager and its server.
#[derive(Default)]
pub(crate) struct Process {
    /// Changes with every start of the manager.
    run: Uuid,
    server: Option<Server>,
    granted: Option<Uuid>,
    /// Its server is starting a new history with this data. Until then, the volume keeps the old position.
    starting: Option<Point>,
    /// Ticks until its restore is complete.
    restoring: Option<u32>,
    /// Ticks since the last drain command.
    draining: Option<u32>,
    clients: u32,
}

impl Process {
    fn is_primary(&self) -> bool {
        self.server.as_ref().is_some_and(|server| server.primary)
    }
}

/// A running server.
#[derive(Clone, Debug, PartialEq)]
struct Server {
    /// The members of the last Primary component that it was part of.
    view: BTreeSet<u16>,
    primary: bool,
    /// What it will write to its disk, unless it is killed before.
    received: Point,
}

/// A new resource that was not reconciled yet: three members, one database and its user.
pub(crate) fn cluster() -> Cluster {
    let mut spec = GaleraClusterSpec {
        databases: vec![Database { name: "beauty".to_owned(), init_sql: None }],
        users: vec![User {
            name: "app".to_owned(),
            database: Some("beauty".to_owned()),
            password_secret_ref: None,
            ..User::default()
        }],
        ..GaleraClusterSpec::default()
    };
    // The model issues no certificates, so the members would restart to turn TLS off.
    spec.common.tls.enabled = false;

    let galera = Galera {
        user_secrets: BTreeMap::new(),
        import: None,
        import_differences: None,
        storage_databases: BTreeMap::new(),
        acknowledged: None,
        branches: Vec::new(),
        components: Vec::new(),
        random: fastrand::Rng::with_seed(0),
        writer: None,
        drain_ticks: 2,
        restore_ticks: 0,
        free_bytes: 1 << 30,
        flow_control: BTreeMap::new(),
        local_tables: BTreeMap::new(),
        differing_tables: BTreeSet::new(),
        writer_catches_up: false,
        config_errors: BTreeMap::new(),
        messages: BTreeMap::new(),
        bootstraps: 0,
    };
    Cluster::new(GaleraCluster::new(Galera::NAME, spec), galera)
}

impl Cluster {
    /// Ignores the faults that depend on reports, because reports are built from this.
    fn valid_spec(&self) -> Valid {
        validate::restore(&self.resource, &self.inputs()).expect("valid spec")
    }

    /// Ready if there is a Primary component.
    fn proxy(&self) -> Option<Deployment> {
        let mut proxy = self.deployments.get(&names::proxy(Galera::NAME))?.clone();
        let ready =
            if self.primaries().is_empty() { 0 } else { proxy.spec.as_ref().unwrap().replicas.unwrap() };
        let status = proxy.status.get_or_insert_default();
        (status.ready_replicas, status.available_replicas) = (Some(ready), Some(ready));
        Some(proxy)
    }
}

impl Model for Galera {
    type Spec = GaleraClusterSpec;
    type Status = GaleraClusterStatus;
    type Kind = GaleraClusters;
    type Report = MemberReport;
    type Volume = Volume;
    type Process = Process;

    const NAME: &'static str = "shop";

    fn seen(cluster: &Cluster) -> LiveCluster {
        LiveCluster {
            differing_tables: cluster.own.differing_tables.clone(),
            members: cluster.members(),
            reports: cluster.reports(),
            proxy: cluster.proxy(),
            proxy_budget: cluster.budgets.get(&names::proxy(Self::NAME)).cloned(),
            own_secrets: cluster.secrets.clone(),
            user_secrets: cluster.own.user_secrets.clone(),
            storage_databases: cluster.own.storage_databases.clone(),
            import: cluster.own.import.clone(),
            import_differences: cluster.own.import_differences.clone(),
            ..LiveCluster::default()
        }
    }

    fn conditions(status: &GaleraClusterStatus) -> &[Condition] {
        &status.conditions
    }

    fn identity(status: &GaleraClusterStatus) -> Option<&str> {
        status.cluster.as_deref()
    }

    fn spec(spec: &mut GaleraClusterSpec) -> Spec<'_> {
        Spec { replicas: &mut spec.replicas, image: &mut spec.image, storage: &mut spec.storage }
    }

    fn volume(cluster: &mut Cluster) -> Volume {
        Volume { incarnation: cluster.fresh(), data: Data::None }
    }

    fn process(cluster: &mut Cluster) -> Process {
        Process { run: cluster.fresh(), ..Process::default() }
    }

    fn is_ready(cluster: &Cluster, ordinal: u16) -> bool {
        let member = &cluster.pods[&ordinal];
        member.runs && !member.terminating && member.process.draining.is_none() && member.process.is_primary()
    }

    fn report(cluster: &Cluster, ordinal: u16) -> MemberReport {
        cluster.report(ordinal)
    }

    fn call(cluster: &mut Cluster, call: &Call) {
        cluster.call(call);
    }

    /// A member of a Primary component is restarted only without clients, and while all others are Synced.
    fn restart(cluster: &mut Cluster, ordinal: u16) {
        let process = &cluster.pods[&ordinal].process;
        if process.is_primary() {
            assert_eq!(process.clients, 0, "member {ordinal} is restarted while clients are connected");
            let others = cluster.pods.keys().filter(|other| **other != ordinal);
            let down: Vec<_> = others.filter(|other| !Self::is_ready(cluster, **other)).collect();
            assert!(down.is_empty(), "member {ordinal} is restarted while {down:?} are not Synced");
        }
    }

    fn discard(cluster: &Cluster, ordinal: u16) {
        assert!(
            !cluster.pods.contains_key(&ordinal),
            "the volume of member {ordinal} is deleted while it runs"
        );
    }

    fn end(cluster: &mut Cluster, ordinal: u16) {
        cluster.shut_down(ordinal);
    }

    fn has_members(cluster: &Cluster, members: usize) -> bool {
        cluster.primaries().len() == members
    }

    fn has_kept_its_state(cluster: &Cluster) -> bool {
        cluster.own.bootstraps == 1
    }

    fn advance(cluster: &mut Cluster) {
        cluster.live();
    }

    fn check(cluster: &Cluster) {
        cluster.check();
    }
}
