//! Creates, scales, repairs and upgrades GaleraClusters.
//!
//! Only `observe` and `call` do IO; all other modules are pure. Members join and serve without the operator: their
//! logic is in `node/galera`.

pub mod build;
pub mod call;
mod config;
mod import;
pub mod observe;
pub mod plan;
pub mod status;
mod storage_users;
mod table_names;
pub mod user_secrets;
pub mod validate;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use quartet_client::galera::MemberState;
use quartet_console::fleet;
use quartet_crds::galera_cluster::{GaleraCluster, GaleraClusterStatus};

pub use call::{Call, Command};
pub use observe::LiveCluster;
pub use validate::Valid;

use crate::{
    children::Parent,
    failure::Failure,
    health::{Answer, PodHealth, Redundancy, Standing},
    kube::Context,
    members::{
        Members,
        expansion::{DataVolumes, FileSystem},
    },
    names,
    plan::{ObjectKind, Plan},
    progress::Steps,
    reconcile::{Fault, Inputs, Kind, Verdict},
    security::Secured,
};

/// Value of `app.kubernetes.io/name` on every child.
pub const LABEL: &str = "galeracluster";
/// Values of `app.kubernetes.io/component` on pods.
pub const MEMBER: &str = "member";
pub const PROXY: &str = "proxy";

/// MariaDB's protocol. On the proxies, it leads to the writer.
pub const CLIENT_PORT: u16 = 3306;
/// On the proxies: the target of the Service `NAME-writer`.
pub const WRITER_PORT: u16 = 3307;
/// On the proxies and the clients' Service: connections are balanced over all members.
pub const BALANCED_PORT: u16 = 3300;
/// The proxies' statistics page.
pub const STATS_PORT: u16 = 8404;
/// Galera's group communication.
pub const GROUP_PORT: u16 = 4567;
/// Incremental transfers (IST).
pub const INCREMENTAL_PORT: u16 = 4568;

#[derive(Clone, Copy, Debug)]
pub struct GaleraClusters;

impl Kind for GaleraClusters {
    type Resource = GaleraCluster;
    type Observed = LiveCluster;
    type Valid = Valid;
    type Call = Call;
    type Status = GaleraClusterStatus;

    const LABEL: &'static str = LABEL;
    const RESTORES_TO_TIME: bool = true;
    const COMPRESSES_BACKUPS: bool = true;

    async fn observe(ctx: &Context, obj: &GaleraCluster) -> Result<LiveCluster, Failure> {
        observe::observe(ctx, obj).await
    }

    fn validate(obj: &GaleraCluster, seen: &LiveCluster, inputs: &Inputs) -> Result<Valid, Vec<Fault>> {
        validate::validate(obj, seen, inputs)
    }

    fn restore(accepted: &GaleraCluster, inputs: &Inputs) -> Option<Valid> {
        validate::restore(accepted, inputs)
    }

    /// `spec.recovery` takes effect even if the rest of the spec is not accepted.
    fn effective_spec(present: &GaleraCluster, mut accepted: GaleraCluster) -> GaleraCluster {
        accepted.spec.recovery = present.spec.recovery.clone();
        accepted
    }

    fn field(child: ObjectKind, path: &str) -> String {
        validate::field(child, path)
    }

    fn plan(obj: &GaleraCluster, valid: &Valid, seen: &LiveCluster, inputs: &Inputs) -> Plan<Call> {
        plan::next(obj, &in_effect(obj, valid, seen), seen, inputs)
    }

    fn secured<'a>(obj: &'a GaleraCluster, seen: &'a LiveCluster) -> Option<Secured<'a>> {
        let (parent, spec) = (Parent::of(obj, LABEL), &obj.spec);
        Some(Secured {
            members: vec![&seen.members],
            tls: &spec.common.tls,
            auth: None,
            console: fleet::Kind::Galera,
            dns_names: Vec::new(),
            connection_secrets: spec.users.iter().map(|user| names::user(&parent.name, &user.name)).collect(),
            parent,
        })
    }

    fn backup_members<'a>(_: &'a GaleraCluster, seen: &'a LiveCluster) -> Option<(&'a Members, Option<u16>)> {
        Some((&seen.members, seen.member_for_backup()))
    }

    fn volumes<'a>(valid: &Valid, seen: &'a LiveCluster) -> Vec<DataVolumes<'a>> {
        vec![data_volumes(valid, seen)]
    }

    fn progress(obj: &GaleraCluster, seen: &LiveCluster, steps: &mut Steps) {
        for report in seen.reports() {
            let member = report.ordinal.to_string();
            match (report.state, report.transferred_bytes, report.position) {
                (MemberState::Joining, Some(bytes), _) => steps.add_done(format!("copy for {member}"), bytes),
                (MemberState::Joining, None, Some(at)) => {
                    steps.add_done(format!("seqno of {member}"), at.seqno);
                }
                // It may be restoring a backup.
                (MemberState::Initialising, ..) => {
                    steps.add_volume(&member, report.disk_total_bytes, report.disk_free_bytes);
                }
                _ => {}
            }
        }

        if let Some((progress, import)) = seen.import.as_ref().zip(obj.spec.import.as_ref()) {
            steps.add_import(progress, import.finish);
        }
    }

    fn health<'a>(_: &'a GaleraCluster, seen: &'a LiveCluster) -> Vec<PodHealth<'a>> {
        let has_own_rows = !seen.differing_tables.is_empty()
            || seen.reports().any(|report| !report.tables_not_replicated.is_empty());
        let redundancy = |_| Redundancy::Rows { has_own_rows };
        let mut all = PodHealth::of_members(&seen.members, "spec", redundancy, |ordinal| {
            let report = seen.report(ordinal)?;
            let standing = match report.state {
                MemberState::Synced if report.writes => Standing::Primary,
                MemberState::Synced | MemberState::Donor => Standing::Working,
                MemberState::NonPrimary if report.server.is_none() => {
                    Standing::Failing("MariaDB does not respond")
                }
                MemberState::NonPrimary => Standing::Failing("not part of a Primary component"),
                MemberState::Failed => Standing::Failing("MariaDB keeps failing"),
                _ => Standing::Waiting,
            };
            Some(Answer { standing, message: report.message.as_deref(), is_draining: report.draining })
        });
        all.extend(seen.proxy_pods.iter().map(|pod| PodHealth::of_pod(pod, "spec.proxy")));
        all
    }

    async fn call(ctx: &Context, _: &GaleraCluster, seen: &LiveCluster, call: &Call) -> Result<(), Failure> {
        call::call(ctx, seen, call).await
    }

    fn status(obj: &GaleraCluster, seen: &LiveCluster, verdict: &Verdict<'_, Self>) -> GaleraClusterStatus {
        let valid = verdict.valid.map(|valid| in_effect(obj, valid, seen));
        status::status(obj, seen, &Verdict { valid: valid.as_ref(), ..*verdict })
    }

    fn take_conditions(status: &mut GaleraClusterStatus) -> Vec<Condition> {
        std::mem::take(&mut status.conditions)
    }
}

fn data_volumes<'a>(valid: &Valid, seen: &'a LiveCluster) -> DataVolumes<'a> {
    DataVolumes::new(valid.parent.set(Some(MEMBER)), &valid.spec.storage, &seen.members, |ordinal| {
        let report = seen.report(ordinal)?;
        Some(FileSystem { total_bytes: report.disk_total_bytes, free_bytes: report.disk_free_bytes })
    })
}

fn in_effect(obj: &GaleraCluster, valid: &Valid, seen: &LiveCluster) -> Valid {
    import::restricted(obj, storage_users::added(valid, &seen.storage_databases))
}

#[cfg(test)]
pub(crate) mod fixture;
#[cfg(test)]
mod io_tests;
#[cfg(test)]
mod lifecycle;
