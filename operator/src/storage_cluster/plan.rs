//! The plan for a StorageCluster: all children, and the next step.

use std::collections::BTreeMap;

use quartet_client::{
    additions,
    storage::{
        admin::MYSQL_CA,
        s3::{HOSTS_FILE, PUBLIC_FILE},
    },
};
use quartet_crds::{conditions::Reason, storage_cluster::StorageCluster};

use super::{
    Call, Observed, Valid, growth, layout, recorded,
    refill::Refill,
    s3,
    status::counted,
    validate::{MYSQL_URL, S3_SETTINGS},
};
use crate::{
    children::{
        hash,
        pod::refresh_mounts,
        secrets::{secret, text},
    },
    names,
    plan::{Child, Deletion, Grounds, IDLE, ObjectKind, Plan, WAITING},
    raft::{self, ClusterView},
    reconcile::Inputs,
};

pub(super) fn next(obj: &StorageCluster, valid: &Valid, seen: &Observed, inputs: &Inputs) -> Plan<Call> {
    let mut spec = ClusterView::new(&valid.members, recorded(obj), &seen.cluster, inputs);
    let (_, growth) = growth::next(obj, valid.copies, &spec, seen);
    let refill = Refill::next(obj, growth, &spec, seen);
    spec.hold = refill.as_ref().and_then(Refill::hold);

    let mut desired = layout::needed(&spec);
    desired.egress.extend(valid.mysql.as_ref().map(|mysql| mysql.egress(seen)));
    let view =
        ClusterView { hold: spec.hold, ..ClusterView::new(&desired, recorded(obj), &seen.cluster, inputs) };

    let mut plan = step(valid.members.members, &view, seen);
    if let Some(refill) = refill.as_ref().filter(|refill| !refill.status.stuck) {
        plan = refill.restrict(plan, &view);
    }
    let mut plan = plan.backing_off(&view.recorded.conditions, inputs.now, IDLE);

    // Before the StatefulSet, whose pods mount one of them.
    secrets(valid, seen, &inputs.secret, &mut plan);
    raft::children(&view, &mut plan);
    if let Some(refill) = &refill {
        refill.adjust_budget(&mut plan, &view);
    }
    plan
}

/// The leader is told about the members beside any other step: that step may be waiting for copies to move.
fn step(wanted: u16, view: &ClusterView<'_>, seen: &Observed) -> Plan<Call> {
    let mut step = raft::step(view).map_calls(Call::Raft);
    let only_waits = step.reason == Reason::MembersUnready && !step.has_steps();
    if wanted < view.desired.members && (only_waits || step.reason == Reason::Settled) {
        // The record closes an earlier operation.
        step = Plan::wait(Reason::Shrinking, emptying(wanted, view)).after(WAITING).recording(step.record);
    }
    if let Some(call) = layout::arrange(view, wanted, seen) {
        step.calls.push(call);
        step.recheck_after = step.recheck_after.min(Some(WAITING));
    }
    step
}

fn emptying(wanted: u16, view: &ClusterView<'_>) -> String {
    let what = format!("Removing {}", view.names(&(wanted..view.desired.members).collect::<Vec<_>>()));
    if let Some(why) = &view.hold {
        return format!("{what}. {why}");
    }
    match layout::report(view).filter(|(_, report)| report.upgraded) {
        Some((_, report)) => {
            let copies = counted(report.holders.range(wanted..).map(|(_, copies)| copies).sum());
            format!("{what}: moving their copies to the other members. Copies to go: {copies}.")
        }
        None => format!("{what}: waiting for the leader to report their copies."),
    }
}

fn secrets(valid: &Valid, seen: &Observed, fresh: &str, plan: &mut Plan<Call>) {
    let set = &valid.members.set;
    let (settings, public, of_keys) = s3::keys(valid, seen, fresh);
    // Plain data can always be serialized.
    let settings = serde_json::to_string(&settings).unwrap_or_default();
    let hosts = serde_json::to_string(&s3::hosts(valid)).unwrap_or_default();
    let public = serde_json::to_string(&public).unwrap_or_default();
    let url = valid.mysql.as_ref().and_then(|mysql| mysql.url(seen).ok()).unwrap_or_default();
    let ca = valid.mysql.as_ref().and_then(|mysql| mysql.ca(seen));
    let additions = valid.additions.text();
    let mounted = hash([&settings, &hosts, &public, &url].into_iter().chain(&ca).chain(&additions));
    let files = [(S3_SETTINGS, &settings), (HOSTS_FILE, &hosts), (PUBLIC_FILE, &public)];
    let mut data = BTreeMap::from(files.map(|(name, content)| (name.to_owned(), text(content))));
    data.extend((!url.is_empty()).then(|| (MYSQL_URL.to_owned(), text(&url))));
    data.extend(ca.map(|ca| (MYSQL_CA.to_owned(), text(&ca))));
    data.extend(additions.map(|content| (additions::FILE.to_owned(), text(&content))));
    plan.apply.extend(of_keys.into_iter().map(Child::new));
    plan.apply.push(Child::new(secret(&set.parent, names::credentials(&set.name), data, None)));
    plan.apply.extend(refresh_mounts(set, &seen.cluster.members, &mounted));
    let delete = |metadata| Deletion::new(ObjectKind::Secret, metadata, Grounds::Obsolete);
    plan.delete.extend(s3::obsolete(valid, seen).filter_map(|secret| delete(&secret.metadata)));
}
