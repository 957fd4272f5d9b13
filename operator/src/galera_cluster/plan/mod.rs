//! Plans one reconciliation of a GaleraCluster: the next single step towards the spec.
//!
//! All children are applied in every plan. In addition, a plan takes the first step of `STEPS` that is due. Steps that
//! keep data safe come first. Members join a Primary component without the operator. They need its permission only to
//! bootstrap one.

mod drain;
pub(crate) mod recover;
mod restart;
pub(super) mod resync;
mod scale;
mod settle;
mod view;

use std::time::Duration;

use quartet_client::galera::Consistency;
use quartet_crds::{conditions::Reason, galera_cluster::GaleraCluster};

pub use settle::{schema_error, schema_reports};
pub use view::ClusterView;

use super::{Call, LiveCluster, MEMBER, build, import, validate::Valid};
use crate::{
    children::{claim, secrets::admin},
    members::{hibernate, rollout, volumes},
    plan::{self, Child, Deletion, Grounds, IDLE, ObjectKind},
    reconcile::Inputs,
};

/// If most members are not Synced, they are polled this often. Kubernetes has no events for what a member finds on its
/// volume, or for every loss of the Primary component.
const POLL_UNSYNCED: Duration = Duration::from_secs(1);

type Plan = plan::Plan<Call>;

/// The first step that is due is taken. A resync and the steps of [`settle`] come after these.
const STEPS: [fn(&ClusterView<'_>) -> Option<Plan>; 6] = [
    restart::replace_dead,
    |view| view.valid.spec.common.hibernated.then(|| hibernate::step(&view.seen.members)),
    |view| {
        let step = recover::step(view)?;
        let replacement = if step.has_steps() { None } else { restart::replace_unavailable(view) };
        replacement.or(Some(step))
    },
    scale::step,
    restart::roll,
    |view| rollout::wait_for_controller(&view.seen.members),
];

pub fn next(obj: &GaleraCluster, valid: &Valid, seen: &LiveCluster, inputs: &Inputs) -> Plan {
    let view = ClusterView::new(obj, valid, seen, inputs);
    let step = STEPS.iter().find_map(|step| step(&view)).or_else(|| resync::step(obj, &view));
    let step = step.or_else(|| settle::step(&view)).unwrap_or_else(Plan::settled);
    let members = view.pods_wanted();
    let most_serve = 2 * view.unsynced(members).len() < usize::from(members);
    let max_delay = if most_serve || valid.spec.common.hibernated { IDLE } else { POLL_UNSYNCED };
    let is_last = !step.has_steps() && matches!(step.reason, Reason::Settled | Reason::SchemaPending);
    let mut plan = match import::report(obj, seen, inputs.now).filter(|_| is_last) {
        Some((_, it)) if it.reason == Reason::ImportBlocked => {
            Plan::wait(it.reason, it.message).after(plan::WAITING)
        }
        // The source's writers may be waiting, so there is no backoff until users have their privileges.
        Some((_, it)) if import::is_unfinished(obj) => Plan::wait(Reason::Importing, it.message),
        Some(_) => step,
        None => step.backing_off(&view.status.conditions, inputs.now, max_delay),
    };
    plan.taken = volumes::taken(&valid.parent.set(Some(MEMBER)), &seen.members);
    let consistency =
        Consistency { skip_comparison: !valid.spec.compare_rows, resync: resync::order(obj, &view) };
    children(&view, &consistency, &mut plan);
    plan
}

/// Adds all children, and the deletion of those that the spec no longer asks for.
fn children(view: &ClusterView<'_>, consistency: &Consistency, plan: &mut Plan) {
    let (valid, seen, inputs) = (view.valid, view.seen, view.inputs);
    let fresh = inputs.secret.as_str();
    let members = view.pods_wanted();
    let addressed = valid.replicas.max(view.may_hold_data());
    let history = view.history_start();
    let passwords = build::secrets::passwords(valid, seen, fresh, inputs.now);
    let stats = build::secrets::stats(valid, seen, fresh);
    let mut settings = build::settings::settings(valid, addressed, &history);
    let files = settings.data.get_or_insert_default();
    files.insert(Consistency::FILE.to_owned(), serde_json::json!(consistency).to_string());
    let mounted: String = files.values().map(String::as_str).collect();
    let annotated = build::pod_annotations(valid, seen, &mounted, &passwords, &stats);
    let mut apply = vec![
        Child::new(settings),
        Child::new(passwords),
        Child::new(stats),
        Child::new(admin(&valid.parent, seen.members.secret.as_ref(), fresh)),
        Child::new(build::services::members(valid)),
        Child::new(build::services::clients(valid, &seen.proxy_pods)),
        Child::new(build::services::writer(valid)),
        Child::new(build::services::stats(valid)),
        Child::new(build::network_policy::with_source(
            build::network_policy::members(valid, &inputs.settings.namespace),
            import::request(valid, seen).map(|request| request.source.port),
        )),
        Child::new(build::network_policy::proxies(valid)),
    ];
    apply.extend(build::secrets::user_credentials(valid, seen, fresh).into_iter().map(Child::new));
    let leaving = claim::owned_by_earlier_resource(&valid.parent, &seen.members);
    if seen.members.stateful_set.is_some() || leaving.is_empty() {
        let pods = volumes::mountable(&seen.members, members);
        apply.push(Child::new(build::member::stateful_set(valid, pods, seen)));
    }
    apply.push(Child::new(build::proxy::deployment(valid)));
    let budgeted = if view.cluster.is_some() { members.max(valid.replicas) } else { 0 };
    let budget = build::disruption_budget::members(valid, budgeted, view.can_lose_one(members));
    plan.budget(budget, seen.members.disruption_budget.as_ref());
    plan.budget(build::disruption_budget::proxies(valid), seen.proxy_budget.as_ref());
    let (storage, policy) = (&valid.spec.storage, valid.spec.common.deletion_policy);
    let set = valid.parent.set(Some(MEMBER));
    let kept = volumes::retained(&seen.members, view.cluster.is_some(), view.created.as_ref());
    apply.extend(claim::claims(&set, storage, policy, &seen.members, &kept));
    for pod in annotated {
        let uid = view.uid_of_pod(pod.metadata.name.as_deref().unwrap_or_default());
        apply.extend(uid.map(|uid| Child::existing(pod, uid)));
    }
    let secrets = build::secrets::obsolete(valid, seen);
    let secrets =
        secrets.filter_map(|secret| Deletion::new(ObjectKind::Secret, &secret.metadata, Grounds::Obsolete));
    plan.delete.extend(secrets);
    plan.apply.extend(apply);
}

/// Waits until these members are Synced. `what` happens then.
fn wait_for_synced(view: &ClusterView<'_>, reason: Reason, what: &str, unsynced: &[u16]) -> Plan {
    let verb = if unsynced.len() == 1 { "is" } else { "are" };
    Plan::wait(reason, format!("{what} when {} {verb} Synced.", view.names(unsynced)))
}

/// The member of an operation.
fn subject(
    view: &ClusterView<'_>,
    ordinal: u16,
    uid: Option<String>,
) -> quartet_crds::common::OperationMember {
    quartet_crds::common::OperationMember {
        ordinal: i32::from(ordinal),
        incarnation: view.seen.report(ordinal).map(|report| report.incarnation.to_string()),
        uid,
    }
}
