//! Builds the status of the resource from the observed state.
//!
//! Nothing in it changes while the cluster is idle. Positions and times, which change all the time on a busy cluster,
//! are written at most every ten seconds.

mod members;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quartet_client::galera::{FlowControl, MemberReport, MemberState};
use quartet_crds::{
    conditions::{self, Observation, Reason, Status, Type},
    galera_cluster::{CONDITIONS, GaleraCluster, GaleraClusterStatus},
};

use super::{
    BALANCED_PORT, GaleraClusters, LABEL, LiveCluster, MEMBER, import,
    plan::{self, ClusterView, resync, schema_reports},
    user_secrets,
};
use crate::{
    children::Parent,
    members::pods::is_ready,
    plan::list,
    reconcile::Verdict,
    spec::faults::fault,
    status::{self as common, CommonConditions, warning::with_warning},
};

/// A volume is nearly full if less than the larger of these two is free.
const LEAST_FREE_PERCENT: u64 = 5;
const LEAST_FREE_BYTES: u64 = 64 << 20;
/// Fraction of the last minute in which replication was paused. Reported from the first value on, until it falls below
/// the second.
const HELD_UP_FROM: f64 = 0.25;
const HELD_UP_UNTIL: f64 = 0.1;
/// How a member's message begins if its server cannot load `provider.c` of `quartet-galera`.
pub(super) const PLAIN_GALERA: &str = "runs plain Galera";

/// Members report this only in the text of their message.
pub(super) fn runs_plain_galera(report: &MemberReport) -> bool {
    report.message.as_ref().is_some_and(|message| message.starts_with(PLAIN_GALERA))
}

pub fn status(
    obj: &GaleraCluster,
    seen: &LiveCluster,
    verdict: &Verdict<'_, GaleraClusters>,
) -> GaleraClusterStatus {
    let inputs = verdict.inputs;
    let before = obj.status.clone().unwrap_or_default();
    let view = verdict.valid.map(|valid| ClusterView::new(obj, valid, seen, inputs));
    // Errors in referenced Secrets or the server's settings are reported, but do not block the rest of the spec.
    let mut faults = verdict.faults.to_vec();
    let refused = seen.reports().find_map(|report| report.config_refused.as_ref());
    faults.extend(refused.map(|why| {
        let message = if super::table_names::is_conflict(why) {
            why.clone()
        } else {
            format!("the server rejects these settings and runs without them: {why}")
        };
        fault("spec.config", Reason::SpecInvalid, message)
    }));
    faults.extend(verdict.valid.iter().flat_map(|valid| user_secrets::faults(&valid.spec, seen)));
    faults.extend(view.as_ref().and_then(|view| resync::fault(obj, view)));
    faults.extend(verdict.valid.and_then(|valid| import::fault_of(valid, seen)));
    let verdict = Verdict::<GaleraClusters> { faults: &faults, ..*verdict };
    let mut observed = match &view {
        Some(view) => Conditions { view, common: CommonConditions::new(&verdict) }.observations(),
        None => common::never_accepted(verdict.faults, &CONDITIONS),
    };
    let (import, importing) = import::report(obj, seen, inputs.now).unzip();
    observed.extend(importing);
    let generation = obj.metadata.generation;
    let mut after = GaleraClusterStatus {
        tls: crate::security::status(&seen.members),
        import,
        backup: before.backup.clone(),
        activity: before.activity.clone(),
        observed_generation: generation,
        conditions: conditions::update(&before.conditions, &observed, generation, &Time(inputs.now)),
        replicas: i32::try_from(seen.members.pods.len()).unwrap_or(i32::MAX),
        ready_proxies: i32::from(seen.ready_proxies()),
        selector: Some(Parent::of(obj, LABEL).query(Some(MEMBER))),
        cluster: before.cluster.clone(),
        begun_from: before.begun_from.clone(),
        stepped_over: before.stepped_over.clone(),
        operation: before.operation.clone(),
        resync: view.as_ref().map_or_else(|| before.resync.clone(), |view| resync::progress(obj, view)),
        ..GaleraClusterStatus::default()
    };
    after.conditions.retain(|it| after.import.is_some() || it.type_ != Type::Importing.as_str());
    // Remove after 0.8: only 0.7.0 sets this condition.
    after.conditions.retain(|condition| condition.type_ != "WriterRequired");
    if let Some(view) = &view {
        members::fill(&mut after, &before, view, obj.spec.replicas);
    }
    members::limit_writes(after, &before, inputs.now)
}

/// Measured against the requested size, because the volume may be a directory on a larger shared disk. False if the
/// size is unknown.
fn is_nearly_full(report: &MemberReport, requested: u64) -> bool {
    let size = report.disk_total_bytes.min(requested);
    let least = (size / 100 * LEAST_FREE_PERCENT).max(LEAST_FREE_BYTES);
    (report.disk_total_bytes > 0 && report.disk_free_bytes < least)
        || quartet_client::galera::is_volume_full(report.disk_free_bytes, report.disk_total_bytes)
}

struct Conditions<'a> {
    view: &'a ClusterView<'a>,
    common: CommonConditions<'a>,
}

impl Conditions<'_> {
    fn observations(&self) -> Vec<Observation> {
        let (accepted, degraded) = (self.common.accepted(), self.degraded());
        let (quorate, proxy) = (self.quorate(), self.proxy_available());
        let available = self.available(&quorate);
        let (recovering, schema) = (self.recovering(&quorate), self.schema_applied());
        let (members, proxies) = (self.view.valid.replicas, self.view.valid.proxies);
        let settled = format!("All {members} members are Synced, and {proxies} proxies are ready.");
        let ready = self.common.ready(&accepted, &degraded, settled);
        // Such a cluster works, so it stays Ready.
        let degraded = self.plain_galera().filter(|_| degraded.status != Status::True).unwrap_or(degraded);
        let progressing = self.common.progressing();
        vec![accepted, progressing, available, degraded, ready, quorate, proxy, recovering, schema]
    }

    fn plain_galera(&self) -> Option<Observation> {
        let plain = self.view.seen.reports().find(|report| runs_plain_galera(report))?;
        let message = format!(
            "{} {PLAIN_GALERA}; its log says why. Users can gain the privileges of other accounts through DDL, and \
             users[].replication and import do not work. Use the operator's image of MariaDB.",
            self.view.name(plain.ordinal)
        );
        Some(Observation::new(Type::Degraded, true, Reason::ImageInvalid, message))
    }

    fn absent(&self) -> Option<(Reason, &'static str)> {
        let view = self.view;
        common::not_running(view.valid.spec.common.hibernated && !view.is_quorate(), view.cluster.is_some())
    }

    fn quorate(&self) -> Observation {
        if self.view.is_quorate() {
            let message = "There is a Primary component.";
            return Observation::new(Type::Quorate, true, Reason::PrimaryComponent, message);
        }
        if let Some((reason, message)) = self.absent() {
            return Observation::new(Type::Quorate, false, reason, message);
        }
        let message = "No reachable member is part of a Primary component.";
        Observation::new(Type::Quorate, false, Reason::PrimaryMissing, message)
    }

    /// True if the cluster was created and has no Primary component.
    fn recovering(&self, quorate: &Observation) -> Observation {
        let not = |reason, message: &str| Observation::new(Type::Recovering, false, reason, message);
        if quorate.status == Status::True {
            return not(Reason::PrimaryComponent, "There is a Primary component.");
        }
        if let Some((reason, message)) = self.absent() {
            return not(reason, message);
        }
        let explains_it = matches!(
            self.common.reason,
            Reason::Recovering
                | Reason::Bootstrapping
                | Reason::WaitingForMembers
                | Reason::DataLost
                | Reason::ForeignMember
                | Reason::MemberBlocked
        );
        let reason = if explains_it { self.common.reason } else { Reason::Recovering };
        Observation::new(Type::Recovering, true, reason, self.common.message())
    }

    fn proxy_available(&self) -> Observation {
        let (ready, wanted) = (self.view.seen.ready_proxies(), self.view.valid.proxies);
        let message = format!("{ready} of {wanted} proxies are ready.");
        if ready >= wanted {
            return Observation::new(Type::ProxyAvailable, true, Reason::ProxyServing, message);
        }
        match self.absent() {
            Some((reason, message)) => Observation::new(Type::ProxyAvailable, false, reason, message),
            None => Observation::new(Type::ProxyAvailable, false, Reason::ProxyUnready, message),
        }
    }

    fn available(&self, quorate: &Observation) -> Observation {
        if quorate.status != Status::True {
            let reason = if self.is_blocked() { self.common.reason } else { quorate.reason };
            let message = if self.is_blocked() { self.common.message() } else { quorate.message.clone() };
            return Observation::new(Type::Available, false, reason, message);
        }
        // The pod of a donor is ready only while it serves clients, because no other member can.
        let serves = |report: &MemberReport| {
            report.state == MemberState::Donor && self.view.pod(report.ordinal).is_some_and(is_ready)
        };
        if self.view.writer().is_none() && !self.view.seen.reports().any(serves) {
            let message = "No member is Synced and ready. Check the events and logs of the pods.";
            return Observation::new(Type::Available, false, Reason::MembersUnready, message);
        }
        if let Some(message) = self.writer_catches_up() {
            return Observation::new(Type::Available, false, Reason::ReplicationHeldUp, message);
        }
        if self.view.seen.ready_proxies() == 0 {
            let message = "No proxy is ready. Check the events and logs of the pods.";
            return Observation::new(Type::Available, false, Reason::ProxyUnready, message);
        }
        Observation::new(Type::Available, true, Reason::Serving, "Clients can connect.")
    }

    fn writer_catches_up(&self) -> Option<String> {
        let next = self.view.seen.reports().find(|report| report.catches_up)?;
        Some(format!(
            "{} becomes the writer when it has applied all earlier transactions, such as a running ALTER TABLE. Until \
             then, clients can connect only to port {BALANCED_PORT}.",
            self.view.name(next.ordinal)
        ))
    }

    /// The cluster does not recover without manual action.
    fn is_blocked(&self) -> bool {
        matches!(
            self.common.reason,
            Reason::DataLost | Reason::ForeignMember | Reason::MemberBlocked | Reason::WaitingForMembers
        )
    }

    fn schema_applied(&self) -> Observation {
        let is = |status: bool, reason, message: String| {
            Observation::new(Type::SchemaApplied, status, reason, message)
        };
        let mut reports = schema_reports(self.view).peekable();
        if reports.peek().is_none() {
            // Without a Primary component, no member can check the schema. It does not change either.
            let before = conditions::find(&self.view.status.conditions, Type::SchemaApplied);
            if before.is_some_and(|before| before.status == "True") && !self.view.is_quorate() {
                return is(true, Reason::SchemaInForce, "Databases and users match the spec.".to_owned());
            }
            let message = "Databases and users have not been applied yet.";
            return is(false, Reason::SchemaPending, message.to_owned());
        }
        let faults: Vec<String> = reports.flat_map(|schema| &schema.faults).map(plan::schema_error).collect();
        if faults.is_empty() {
            return is(true, Reason::SchemaInForce, "Databases and users match the spec.".to_owned());
        }
        is(false, Reason::SchemaRefused, faults.join("; "))
    }

    fn degraded(&self) -> Observation {
        self.common.degraded(self.is_blocked(), || self.members_degraded())
    }

    fn members_degraded(&self) -> Option<Observation> {
        let view = self.view;
        if self.absent().is_some() || view.valid.spec.common.hibernated {
            return None;
        }
        let is = |reason, message| Some(Observation::new(Type::Degraded, true, reason, message));
        let members = view.pods_wanted();
        let matching = |is: &dyn Fn(&MemberReport) -> bool| {
            (0..members).filter(|ordinal| view.seen.report(*ordinal).is_some_and(is)).collect::<Vec<u16>>()
        };
        // First, because a full volume may cause all other problems.
        let requested = super::data_volumes(view.valid, view.seen).grown_bytes;
        let full = matching(&|report| is_nearly_full(report, requested));
        if !full.is_empty() {
            let message = format!(
                "The volumes of {} are nearly full. All members become read-only before one is full. \
                 Increase spec.storage.size if the StorageClass allows it, or drop or truncate tables as an \
                 administrator.",
                view.names(&full)
            );
            return is(Reason::VolumeNearlyFull, message);
        }
        let failed = matching(&|report| report.state == MemberState::Failed);
        if !failed.is_empty() {
            let message = format!(
                "The servers of {} keep failing. Check their logs.{}",
                view.names(&failed),
                view.messages(&failed)
            );
            return is(Reason::MemberBlocked, message);
        }
        let foreign = matching(&|report| view.is_foreign(report));
        if !foreign.is_empty() {
            let message = format!(
                "The volumes of {} have data that does not belong to this cluster. Restore the right volumes. \
                 If the data is not needed, delete the claims and pods: the members then receive a copy.",
                view.names(&foreign)
            );
            return is(Reason::ForeignMember, with_warning(&message, true));
        }
        if let Some(message) = self.writer_catches_up().or_else(|| self.held_up()) {
            return is(Reason::ReplicationHeldUp, message);
        }
        let unsynced = view.unsynced(members);
        if !unsynced.is_empty() {
            let message = format!("Not Synced, or not ready: {}.", view.names(&unsynced));
            return is(Reason::MembersUnready, message);
        }
        if self.common.reason == Reason::SchemaRefused {
            return is(Reason::SchemaRefused, self.common.message());
        }
        self.table_problem().and_then(|(reason, message)| is(reason, message))
    }

    fn table_problem(&self) -> Option<(Reason, String)> {
        let view = self.view;
        if view.valid.spec.compare_rows && !view.seen.differing_tables.is_empty() {
            let message = format!(
                "The members have different rows in these tables: {}. Clients get different results, depending on \
                 their member. See \"Members with different rows\" in docs/galera-cluster/operations.md. This command keeps the \
                 rows of the member that it names, and overwrites those of the others: {}",
                list(&view.seen.differing_tables),
                resync::command(view)
            );
            return Some((Reason::RowsDiffer, message));
        }
        let tables: BTreeSet<&str> = view
            .seen
            .reports()
            .flat_map(|report| report.tables_not_replicated.iter().map(String::as_str))
            .collect();
        if !tables.is_empty() {
            let message = format!(
                "Only InnoDB tables are replicated. The rows of these tables exist only on the member that wrote \
                 them: {}. Copy them into InnoDB tables, but not with ALTER TABLE: see \"Tables that are not \
                 replicated\" in docs/galera-cluster/operations.md.",
                list(tables)
            );
            return Some((Reason::TablesNotReplicated, message));
        }
        None
    }

    /// The message contains no numbers: otherwise the status would change all the time.
    fn held_up(&self) -> Option<String> {
        let view = self.view;
        let reports: Vec<(u16, FlowControl)> = view
            .seen
            .reports()
            .filter_map(|report| Some((report.ordinal, report.server.as_ref()?.flow_control)))
            .collect();
        let paused = reports.iter().map(|(_, flow_control)| flow_control.paused).fold(0.0, f64::max);
        let before = conditions::find(&view.status.conditions, Type::Degraded);
        let is_known = before.is_some_and(|before| before.reason == Reason::ReplicationHeldUp.as_str());
        let least = if is_known { HELD_UP_UNTIL } else { HELD_UP_FROM };
        if paused < least {
            return None;
        }
        // A cluster has at most seven members, so at least one of them requested a seventh of the pauses.
        let slow = reports.iter().filter(|(_, flow_control)| flow_control.requested >= paused / 10.0);
        let slow: Vec<String> = slow.map(|(ordinal, _)| view.name(*ordinal)).collect();
        let slow =
            if slow.is_empty() { "a member that does not respond".to_owned() } else { slow.join(", ") };
        Some(format!(
            "Writes are blocked because a member cannot keep up: {slow}. Check it for sessions that lock tables \
             (FLUSH TABLES … WITH READ LOCK), a slow disk, and too little CPU. Deleting its pod ends such sessions."
        ))
    }
}
