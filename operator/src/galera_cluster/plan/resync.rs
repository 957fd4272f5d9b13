//! A resync on request: all other members get a full copy of the member that an annotation names, one at a time.
//!
//! The operator records the incarnations to replace, and lists them in the members' settings. Each manager replaces its
//! own data. An order that is read late or twice has no effect, because the copy has a new incarnation.

use kube::ResourceExt;
use quartet_client::galera::ResyncOrder;
use quartet_crds::{
    common::OperationMember,
    conditions::Reason,
    galera_cluster::{GaleraCluster, Resync},
};
use serde_json::json;

use super::{ClusterView, Plan, subject, wait_for_synced};
use crate::{
    names,
    plan::{Record, list},
    reconcile::Fault,
    spec::faults,
};

/// Its value is `MEMBER` or `MEMBER/ANY-TEXT`. Each new value starts a resync.
pub(crate) const ANNOTATION: &str = "quartet.dev/resync-from";
const REQUEST_BYTES_MAX: usize = 200;

pub(super) fn step(obj: &GaleraCluster, view: &ClusterView<'_>) -> Option<Plan> {
    let (request, source) = request(obj).zip(source(obj, view))?;
    let (name, members) = (view.name(source), view.pods_wanted());
    if let Some(Resync { pending, .. }) = progress(obj, view) {
        let pending: Vec<u16> = pending.iter().filter_map(|member| member.ordinal.try_into().ok()).collect();
        let message = format!(
            "Copying the data of {name} to {}, one at a time. Each copy starts when all members are Synced. \
             To cancel, remove the annotation {ANNOTATION}.{}",
            list(pending.iter().map(|ordinal| view.name(*ordinal))),
            view.messages(&pending)
        );
        return (!pending.is_empty()).then(|| Plan::wait(Reason::Joining, message));
    }
    let unsynced = view.unsynced(members);
    if !unsynced.is_empty() {
        let what = format!("The resync from {name} starts");
        return Some(wait_for_synced(view, Reason::MembersUnready, &what, &unsynced));
    }
    let others = (0..members).filter(|ordinal| *ordinal != source);
    let pending = others.map(|ordinal| subject(view, ordinal, None)).collect();
    let status = json!({"resync": Resync { request: request.to_owned(), pending }});
    let plan = Plan::wait(Reason::Joining, format!("Starting the resync from {name}."));
    Some(plan.recording(Some(Record { status, operation: None })))
}

/// The recorded resync, without the members that have their copy. None if the annotation was changed or removed.
pub(crate) fn progress(obj: &GaleraCluster, view: &ClusterView<'_>) -> Option<Resync> {
    let mut resync = view.status.resync.clone().filter(|resync| request(obj) == Some(&resync.request))?;
    resync.pending.retain(|member| !is_done(view, member));
    Some(resync)
}

pub(super) fn order(obj: &GaleraCluster, view: &ClusterView<'_>) -> Option<ResyncOrder> {
    let pending = progress(obj, view)?.pending.into_iter();
    let pending: Vec<_> = pending.filter_map(|member| member.incarnation?.parse().ok()).collect();
    source(obj, view).filter(|_| !pending.is_empty()).map(|source| ResyncOrder { source, pending })
}

pub(crate) fn fault(obj: &GaleraCluster, view: &ClusterView<'_>) -> Option<Fault> {
    request(obj).filter(|_| source(obj, view).is_none() && progress(obj, view).is_none())?;
    let message = format!(
        "must be the name of a member ({}), optionally followed by / and any text, in at most {REQUEST_BYTES_MAX} bytes",
        list((0..view.recorded_members()).map(|ordinal| view.name(ordinal)))
    );
    Some(faults::fault(format!("metadata.annotations[{ANNOTATION}]"), Reason::SpecInvalid, message))
}

/// The command that starts a resync from the writer.
pub(crate) fn command(view: &ClusterView<'_>) -> String {
    let (parent, source) = (&view.valid.parent, view.name(view.writer().unwrap_or(0)));
    let again = if view.status.resync.is_some() { "/$(date +%s)" } else { "" };
    format!(
        "kubectl annotate -n {} --overwrite galeracluster/{} {ANNOTATION}={source}{again}",
        parent.namespace, parent.name
    )
}

fn request(obj: &GaleraCluster) -> Option<&str> {
    obj.annotations().get(ANNOTATION).map(|value| value.trim()).filter(|value| !value.is_empty())
}

fn source(obj: &GaleraCluster, view: &ClusterView<'_>) -> Option<u16> {
    let member = request(obj).filter(|request| request.len() <= REQUEST_BYTES_MAX)?.split('/').next()?;
    let ordinal = names::ordinal(&view.valid.parent.name, &member.trim().to_lowercase())?;
    (ordinal < view.recorded_members()).then_some(ordinal)
}

fn is_done(view: &ClusterView<'_>, member: &OperationMember) -> bool {
    let Ok(ordinal) = u16::try_from(member.ordinal) else { return true };
    let is_replaced = subject(view, ordinal, None).incarnation != member.incarnation;
    ordinal >= view.recorded_members() || (is_replaced && view.is_synced(ordinal))
}
