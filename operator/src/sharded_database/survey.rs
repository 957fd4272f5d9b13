//! Finds out which shards a resource without a status has. The spec decides that only if there is no data.
//!
//! The record of the shards has a copy on each claim, and on each volume. If the claims' copies are lost or do not
//! match the claims' names, pods examine the volumes. No router and no PostgreSQL is started until then.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use quartet_client::moves::Contents;
use quartet_crds::{
    conditions::Reason,
    sharded_database::{MovesStatus, ShardSet, ShardedDatabase, ShardedDatabaseSpec},
};

use super::{LABEL, Observed, Plan, Shard, Valid, instances, moves, routers, secrets, settings, shard};
use crate::{
    children::{Parent, pod::variable, secrets::admin},
    members::{hibernate, rollout, volumes::stays},
    names,
    plan::{Child, IDLE, list},
    reconcile::{Fault, Inputs},
    spec::faults::fault,
};

const EXAMINE: &str = "QUARTET_EXAMINE";

/// The generation and the number of a shard.
type Place = (u32, u16);

/// The shards that have claims, while it is not known which of them serve.
#[derive(Clone, Debug, PartialEq)]
pub struct Survey {
    pub(super) shards: BTreeMap<Place, Shard>,
    pub(super) obstacle: Obstacle,
}

/// Why it is not known which shards serve.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Obstacle {
    reason: Reason,
    message: String,
    advises_deletion: bool,
}

impl Obstacle {
    fn new(reason: Reason, message: String) -> Self {
        Self { reason, message, advises_deletion: false }
    }
}

/// Whether the status does not say which shards exist. Version 0.1 wrote only `status.shards`.
pub(super) fn is_needed(obj: &ShardedDatabase) -> bool {
    obj.status.as_ref().is_none_or(|status| status.moves.serving.is_none() && status.shards.is_empty())
}

/// The shards that these claims are named after.
pub(super) fn places(parent: &Parent, claims: &[PersistentVolumeClaim]) -> BTreeSet<Place> {
    let place = |claim: &PersistentVolumeClaim| {
        let set = names::claimant(claim.metadata.name.as_deref()?)?;
        let (generation, number) = set.strip_prefix(&parent.name)?.strip_prefix('-')?.split_once('-')?;
        let generation: u16 =
            if generation == "shard" { 0 } else { generation.strip_prefix('g')?.parse().ok()? };
        let place = (u32::from(generation), number.parse().ok()?);
        (shard(parent, place.0, place.1).name == set).then_some(place)
    };
    claims.iter().filter(|claim| stays(parent, claim)).filter_map(place).collect()
}

/// Fails unless every serving shard has a claim, and every claim is in the record.
pub(super) fn check(parent: &Parent, record: &MovesStatus, found: &BTreeSet<Place>) -> Result<(), Obstacle> {
    let serving: BTreeSet<Place> =
        record.serving.iter().flat_map(|it| all(it.generation, it.shards)).collect();
    let next = record.r#move.iter().flat_map(|it| all(it.to.generation, it.to.shards));
    let retired = record.retired.iter().flat_map(|it| all(it.generation, it.shards));
    let known: BTreeSet<Place> = serving.iter().copied().chain(next).chain(retired).collect();
    if !serving.is_subset(found) {
        let message = format!(
            "The data is on {} shards, but there is no claim of {}. Bring the claims back, with the labels {}. \
             An empty claim in their place gives up the data of that shard.",
            serving.len(),
            named(parent, serving.difference(found)),
            parent.query(None)
        );
        return Err(Obstacle::new(Reason::DataLost, message));
    }
    if !found.is_subset(&known) {
        let message = format!(
            "The claims of {} do not belong to the {} shards that serve. If they should, set spec.shards to include \
             them. Otherwise delete these claims, and then their StatefulSets.",
            named(parent, found.difference(&known)),
            serving.len()
        );
        return Err(Obstacle { reason: Reason::ForeignMember, message, advises_deletion: true });
    }
    Ok(())
}

fn all(generation: i32, shards: i32) -> impl Iterator<Item = Place> {
    (0..u16::try_from(shards).unwrap_or(0)).map(move |number| (generation.unsigned_abs(), number))
}

fn named<'a>(parent: &Parent, places: impl IntoIterator<Item = &'a Place>) -> String {
    list(places.into_iter().map(|(generation, number)| shard(parent, *generation, *number).name))
}

/// The record that the volumes show. `annotated`: that of the claims. `answers`: by ordinal.
pub(super) fn conclude(
    obj: &ShardedDatabase,
    annotated: MovesStatus,
    answers: &BTreeMap<Place, (Shard, BTreeMap<u16, Contents>)>,
) -> Result<MovesStatus, Obstacle> {
    let (parent, spec) = (&Parent::of(obj, LABEL), &obj.spec);
    let (mut records, mut versions) = (vec![annotated], BTreeMap::new());
    for (place, (shard, contents)) in answers {
        let is_any_silent = shard.members.claims.keys().any(|ordinal| !contents.contains_key(ordinal));
        if let Some(version) = contents.values().find_map(|it| it.version.as_ref()) {
            versions.insert(*place, version);
        } else if is_any_silent || contents.is_empty() {
            let set = named(parent, [place]);
            return Err(Obstacle::new(Reason::StartingMembers, format!("Examining the volumes of {set}.")));
        }
        for record in contents.values().filter_map(|it| it.record.clone()) {
            records.push(serde_json::from_value(record).map_err(|error| {
                let set = named(parent, [place]);
                Obstacle::new(
                    Reason::MemberBlocked,
                    format!("manager/shards.json on a volume of {set} is invalid: {error}"),
                )
            })?);
        }
    }
    let mut found: BTreeSet<Place> = answers.keys().copied().collect();
    let mut record = records.into_iter().max_by_key(moves::age).unwrap_or_default();
    let last = versions.last_key_value();
    match (&mut record.serving, last) {
        // An earlier resource may have been created with too few shards. The routers check the number, too.
        (Some(serving), _) => {
            let has_data = all(serving.generation, spec.shards).all(|it| versions.contains_key(&it));
            if has_data && spec.shards > serving.shards {
                *serving =
                    ShardSet { version: serving.version.clone(), ..moves::of_spec(spec, serving.generation) };
            }
        }
        (None, None) => {
            record.serving = Some(moves::of_spec(spec, 0));
            found.extend(all(0, spec.shards));
        }
        (None, Some((last, version))) if versions.keys().all(|it| it.0 == last.0) => {
            record.serving = Some(unrecorded(spec, *last, version));
        }
        (None, Some(_)) => {
            let message = format!(
                "The volumes of {} are from before and after a move, and too old to record whether it was completed. \
                 Delete the claims of the shards that did not serve last, and then their StatefulSets.",
                named(parent, versions.keys())
            );
            return Err(Obstacle { reason: Reason::ForeignMember, message, advises_deletion: true });
        }
    }
    check(parent, &record, &found).map(|()| record)
}

/// Derives the set of shards for volumes of a version that saved no record. The tables themselves have their rules.
fn unrecorded(spec: &ShardedDatabaseSpec, (generation, last): Place, version: &str) -> ShardSet {
    let (shards, version) = (i32::from(last) + 1, version.to_owned());
    let mut set = ShardSet { shards, version, ..moves::of_spec(spec, generation.cast_signed()) };
    set.sharding.retain(|_| shards == spec.shards);
    set
}

/// Without moves, a new resource need not list all distributed tables. The others keep the rules that they have.
pub(super) fn listed(mut record: MovesStatus, spec: &ShardedDatabaseSpec) -> MovesStatus {
    if let Some(serving) = record.serving.as_mut().filter(|_| !spec.moves.enabled && record.r#move.is_none())
    {
        serving.sharding.retain(|rule| spec.sharding.iter().any(|it| it.table == rule.table));
    }
    record
}

/// An instance that the spec leaves out may have been the last primary.
pub(super) fn too_few_replicas(obj: &ShardedDatabase, seen: &Observed) -> Option<Fault> {
    let (parent, claims) = (Parent::of(obj, LABEL), seen.running().flat_map(|shard| &shard.members.claims));
    let (highest, claim) =
        claims.filter(|(_, claim)| stays(&parent, claim)).max_by_key(|(ordinal, _)| **ordinal)?;
    (is_needed(obj) && i32::from(*highest) > obj.spec.replicas_per_shard).then(|| {
        let message = format!(
            "must be at least {highest}, because {} may have the newest data. Lower it when the resource is Ready",
            claim.name_any()
        );
        fault("spec.replicasPerShard", Reason::SpecInvalid, message)
    })
}

/// Starts the pods that examine the volumes. The claims are not changed, so they outlive this resource.
pub(super) fn plan(survey: &Survey, valid: &Valid, seen: &Observed, inputs: &Inputs) -> Plan {
    let Obstacle { reason, message, advises_deletion } = survey.obstacle.clone();
    let hibernated = valid.spec.common.hibernated;
    let fullest = survey.shards.values().max_by_key(|shard| shard.members.pods.len());
    let step = fullest.filter(|_| hibernated).map(|shard| hibernate::step(&shard.members));
    let mut plan = step.or_else(|| survey.shards.values().find_map(replace_examiner)).unwrap_or_else(|| {
        let waiting = Plan { advises_deletion, ..Plan::wait(reason, message) };
        if reason == Reason::StartingMembers { waiting } else { waiting.after(IDLE) }
    });
    let mut files = settings::config_map(valid, None);
    files.data.get_or_insert_default().remove(settings::ROUTERS);
    plan.apply.extend([
        Child::new(files),
        Child::new(secrets::passwords(valid, seen, &inputs.secret)),
        Child::new(admin(&valid.parent, seen.routers.members.secret.as_ref(), &inputs.secret)),
        Child::new(routers::clients_service(valid)),
    ]);
    plan.apply.extend(secrets::of_users(valid, seen, &inputs.secret).into_iter().map(Child::new));
    for (&(generation, number), Shard { members, .. }) in &survey.shards {
        let valid = &Valid { generation, ..valid.clone() };
        let set = valid.shard(number);
        let mut template = instances::template(valid, &set, number);
        for container in template.pod.spec.iter_mut().flat_map(|spec| &mut spec.containers) {
            container.env.get_or_insert_default().push(variable(EXAMINE, "true"));
        }
        let claimed = members.claims.last_key_value().map_or(0, |(ordinal, _)| ordinal + 1);
        plan.apply.push(Child::new(instances::network_policy(
            valid,
            &set,
            &inputs.settings.namespace,
            false,
        )));
        template.apply(
            &mut plan,
            members,
            if hibernated { hibernate::replicas(members) } else { claimed },
            &[],
        );
    }
    plan.apply.retain(|child| child.existing.is_none());
    plan
}

/// An outdated pod that only examines its volume serves nobody, so it is replaced at once.
pub(super) fn replace_examiner(shard: &Shard) -> Option<Plan> {
    let (_, pod) = rollout::outdated(&shard.members).into_iter().find(|(_, pod)| examines(pod))?;
    Some(
        Plan::wait(Reason::StartingMembers, format!("Starting {}.", pod.name_any()))
            .deleting(rollout::restart(pod)),
    )
}

pub(super) fn examines(pod: &Pod) -> bool {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    containers.flat_map(|container| container.env.iter().flatten()).any(|it| it.name == EXAMINE)
}
