//! The last steps: waits until everything is ready, then closes the open operation.

use quartet_client::galera::{MemberState, SchemaFault, SchemaReport};
use quartet_crds::conditions::Reason;

use super::{ClusterView, Plan};
use crate::{
    galera_cluster::build::settings,
    members::{rollout, volumes},
    names,
    plan::{IDLE, WAITING, close},
};

pub(super) fn step(view: &ClusterView<'_>) -> Option<Plan> {
    members(view)
        .or_else(|| {
            view.status.operation.as_ref()?;
            Some(Plan::wait(Reason::Settled, "The last operation is done.").recording(Some(close())))
        })
        .or_else(|| volumes::resizing(&view.seen.members, view.valid.replicas))
        .or_else(|| proxies(view))
        .or_else(|| schema(view))
}

fn members(view: &ClusterView<'_>) -> Option<Plan> {
    let members = view.pods_wanted();
    let unsynced = view.unsynced(members);
    if unsynced.is_empty() {
        return None;
    }

    let sentence =
        |ordinal: &u16| Some(format!("{} {}.", view.name(*ordinal), part_in_join(view, *ordinal)?));
    if let Some(sentences) = unsynced.iter().map(sentence).collect::<Option<Vec<_>>>() {
        return Some(Plan::wait(Reason::Joining, sentences.join(" ")));
    }

    let message = format!("Waiting for {} to become Synced and ready.", view.names(&unsynced));
    Some(Plan::wait(Reason::MembersUnready, message).after(WAITING))
}

/// What a member that is not Synced does. None if it neither catches up nor helps another member to.
fn part_in_join(view: &ClusterView<'_>, ordinal: u16) -> Option<&'static str> {
    // Foreign data is never overwritten, so such a member does not catch up.
    let report = view.seen.report(ordinal).filter(|report| !view.is_foreign(report))?;
    let has_joiner = view.seen.reports().any(|other| other.state == MemberState::Joining);
    let accepts_queries = report.server.as_ref().is_some_and(|server| server.ready);

    match report.state {
        MemberState::Donor if has_joiner && accepts_queries => Some("is a donor"),
        MemberState::Joining => Some("is joining"),
        MemberState::Examining => Some("is checking its data"),
        MemberState::Waiting | MemberState::Empty | MemberState::Unusable => Some("is waiting to join"),
        _ => None,
    }
}

/// Outdated proxies serve clients, too, but the rollout is complete only without them.
fn proxies(view: &ClusterView<'_>) -> Option<Plan> {
    let (ready, wanted) = (view.seen.ready_proxies(), view.valid.proxies);
    let name = names::proxy(&view.valid.parent.name);
    if ready < wanted {
        let message = format!("{ready} of {wanted} proxies are ready. Check the pods {name}-….");
        return Some(Plan::wait(Reason::ProxyUnready, message).after(WAITING));
    }
    let left = rollout::remaining_rollout(view.seen.proxy.as_ref()?)?;
    let message = format!("Replacing the proxies: {left}. If this lasts, check the pods {name}-….");
    Some(Plan::wait(Reason::RollingOut, message).after(WAITING))
}

/// Reports about the databases and users of the current spec.
pub fn schema_reports<'a>(view: &'a ClusterView<'_>) -> impl Iterator<Item = &'a SchemaReport> {
    let wanted = settings::schema(view.valid);
    let reports = view.seen.reports().filter_map(|report| report.schema.as_ref());
    reports.filter(move |schema| schema.settings == wanted)
}

fn schema(view: &ClusterView<'_>) -> Option<Plan> {
    let mut reports = schema_reports(view).peekable();
    if reports.peek().is_none() {
        let message = "Databases and users have not been applied yet.";
        return Some(Plan::wait(Reason::SchemaPending, message));
    }
    let refused = reports.flat_map(|schema| &schema.faults).next();
    refused.map(|fault| Plan::wait(Reason::SchemaRefused, schema_error(fault)).after(IDLE))
}

/// There is no statement if the error occurred before MariaDB was asked.
pub fn schema_error(SchemaFault { field, statement, error }: &SchemaFault) -> String {
    if statement.is_empty() {
        return format!("{field}: {error}");
    }
    format!("{field}: MariaDB rejected \"{statement}\": {error}")
}
