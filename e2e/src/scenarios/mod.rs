//! The scenarios: a folder for each kind and for each topic that all kinds share, with one file for each subject.
//!
//! To add one, write a file with `pub(super) async fn run(stage: Stage) -> Result<()>`, and add an entry to the list in
//! its folder. It then takes its turn with the others.

/// Defines a list of scenarios: name, function, options, description.
macro_rules! scenarios {
    ($($(#[$only:meta])? $name:literal = $run:path $(, $how:ident $(($value:expr))?)*: $description:literal;)*) => {
        &[$($(#[$only])? Scenario {
            name: $name,
            description: $description,
            series: None,
            exclusive: false,
            on_kind: false,
            forbids_copies: false,
            has_faults: true,
            deadline: Duration::from_mins(15),
            tier: $crate::scenarios::Tier::InTurn,
            server: None,
            run: |stage| Box::pin($run(stage)),
        }$(.$how($($value)?))*),*]
    };
}

pub mod backup;
mod fault_injection;
mod galera_cluster;
mod installation;
pub(crate) mod limits;
mod managed;
mod monitoring;
mod operator;
mod remedies;
mod sharded_database;
mod storage_cluster;
mod sync_cluster;

use std::time::Duration;

use anyhow::Result;
use futures::future::LocalBoxFuture;

use crate::cluster::servers::Server;
use crate::stage::Stage;

#[derive(Clone, Copy)]
#[must_use]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct Scenario {
    pub name: &'static str,
    pub description: &'static str,
    /// The scenarios of a series follow each other in one namespace. Each applies the same resource, so only the first
    /// one waits for its creation, and each must leave it Ready. After a failure, the next one gets a new namespace.
    pub series: Option<&'static str>,
    /// Runs alone, after the others. For scenarios that break hosts or the operator, count all writes to the API
    /// server, or need every request to succeed in time, which the disk load of others can delay by seconds. All others
    /// touch only their own pods and run three at a time.
    pub exclusive: bool,
    /// Needs a kind cluster on this machine: for faults, the audit log, or locally built images.
    pub on_kind: bool,
    /// It fails if a member that had data receives a full copy.
    pub forbids_copies: bool,
    /// If false, it fails when a resource reports a finding. Load and planned operations are no faults.
    pub has_faults: bool,
    pub deadline: Duration,
    pub tier: Tier,
    /// Its image is provided, and resources of its kind that name no version get this one.
    pub server: Option<Server>,
    pub run: fn(Stage) -> LocalBoxFuture<'static, Result<()>>,
}

/// When a scenario runs, besides by name and with `--all`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tier {
    /// In `cargo e2e test`: one short scenario for each kind.
    Default,
    /// It tests kills or access, so each turn has two of these.
    Core,
    InTurn,
    /// It needs optimized images for its sizes or times, compiles other programs for minutes, or takes too long.
    NeverInTurn,
}

impl Scenario {
    const fn series(mut self, name: &'static str) -> Self {
        self.series = Some(name);
        self
    }

    const fn server(mut self, server: Server) -> Self {
        self.server = Some(server);
        self
    }

    const fn exclusive(mut self) -> Self {
        self.exclusive = true;
        self
    }

    const fn on_kind(mut self) -> Self {
        self.on_kind = true;
        self
    }

    const fn no_copies(mut self) -> Self {
        self.forbids_copies = true;
        self
    }

    const fn no_faults(mut self) -> Self {
        self.has_faults = false;
        self
    }

    const fn by_default(mut self) -> Self {
        self.tier = Tier::Default;
        self
    }

    const fn core(mut self) -> Self {
        self.tier = Tier::Core;
        self
    }

    const fn never_in_turn(mut self) -> Self {
        self.tier = Tier::NeverInTurn;
        self
    }

    const fn within_mins(mut self, minutes: u64) -> Self {
        self.deadline = Duration::from_mins(minutes);
        self
    }
}

/// All scenarios. They start in this order.
pub fn all() -> impl Iterator<Item = &'static Scenario> {
    [
        galera_cluster::SCENARIOS,
        HARNESS,
        operator::SCENARIOS,
        sync_cluster::SCENARIOS,
        storage_cluster::SCENARIOS,
        sharded_database::SCENARIOS,
        installation::SCENARIOS,
        backup::SCENARIOS,
        limits::SCENARIOS,
        managed::SCENARIOS,
        remedies::SCENARIOS,
    ]
    .into_iter()
    .flatten()
}

/// Tests of the harness itself.
const HARNESS: &[Scenario] = scenarios! {
    "faults-processes-and-volumes" = fault_injection::processes_and_volumes, on_kind:
        "kill, pause, fill and wipe affect one pod and nothing else";
    "faults-network-and-hosts" = fault_injection::network_and_hosts, on_kind, exclusive:
        "network partitions and lost hosts take effect, and end when healed";
};
