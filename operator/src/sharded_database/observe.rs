//! Reads the children of a ShardedDatabase, and queries every router and instance.

use std::collections::{BTreeMap, BTreeSet};

use futures::future;
use k8s_openapi::api::core::v1::Secret;
use quartet_client::{
    admin::MemberClient,
    database::{InstanceClient, InstanceReport, InstanceState},
};
use quartet_crds::{
    conditions::{self, Type},
    sharded_database::{ShardedDatabase, ShardedDatabaseSpec},
};

use super::{
    LABEL, ROUTER,
    moves::{self, Moves},
    shard,
    streams::{self, Streams},
    survey::{self, Survey},
};
use crate::{
    children::{Parent, Set},
    failure::Failure,
    kube::{Context, store},
    members::{observe, pods::is_ready},
    names, raft,
};

#[derive(Clone, Debug, PartialEq)]
pub struct Observed {
    pub routers: raft::Observed,
    /// Those that serve, by their numbers.
    pub shards: Vec<Shard>,
    pub moves: Moves,
    /// Secrets that the operator has created.
    pub own_secrets: BTreeMap<String, Secret>,
    /// Secrets that the spec refers to, and those that have the name of such a user's connection Secret.
    pub user_secrets: BTreeMap<String, Secret>,
    /// Why routers cannot serve clients, by their ordinals.
    pub router_problems: BTreeMap<u16, String>,
    pub streams: Streams,
}

impl Observed {
    /// The shards that serve, and those of a move or a survey.
    pub fn running(&self) -> impl Iterator<Item = &Shard> {
        self.shards
            .iter()
            .chain(&self.moves.next)
            .chain(self.moves.survey.iter().flat_map(|it| it.shards.values()))
    }
}

/// The instances of one shard.
pub type Shard = crate::members::Observed<InstanceReport>;

impl Shard {
    /// The instance that reports to be the primary. If there are two, the one with the higher term.
    pub fn primary(&self) -> Option<&InstanceReport> {
        let primaries = self.reports.values().filter(|report| report.state == InstanceState::Primary);
        primaries.max_by_key(|report| report.term)
    }

    /// Whether the instance serves, as the primary or as a replica that follows it.
    pub fn is_ready(&self, ordinal: u16) -> bool {
        self.members.pods.get(&ordinal).is_some_and(is_ready)
    }
}

pub async fn observe(ctx: &Context, obj: &ShardedDatabase) -> Result<Observed, Failure> {
    let (parent, spec) = (Parent::of(obj, LABEL), &obj.spec);
    let recorded = obj.status.as_ref().map_or(0, |status| status.topology_members);
    let set = parent.part(ROUTER);
    let routers = raft::observe(ctx, &set, spec.router.replicas, usize::try_from(recorded).unwrap_or(0));
    let mut moves = Box::pin(record(ctx, obj, &parent)).await?;
    super::standby::adopt_rules(obj, &mut moves.record);
    let shards_of =
        |generation, count| Box::pin(shards(ctx, &parent, generation, count, spec.replicas_per_shard + 1));
    let serving = moves.serving(spec);
    let count = if moves.survey.is_some() { 0 } else { serving.shards };
    let secrets = future::try_join(
        observe::secrets(ctx, &parent.namespace, own_secrets(spec, &parent.name), Some(&parent)),
        observe::secrets(ctx, &parent.namespace, user_secrets(spec, &parent.name), None),
    );
    // Boxed, because several concurrent requests are a large future.
    let all = Box::pin(future::try_join3(routers, shards_of(serving.generation, count), secrets));
    let (routers, shards, (own_secrets, user_secrets)) = all.await?;
    if let Some(next) = &moves.record.r#move {
        moves.next = shards_of(next.to.generation, next.to.shards).await?;
    }
    for retired in &moves.record.retired {
        moves.retired.push(shards_of(retired.generation, retired.shards).await?);
    }
    moves.import = Box::pin(super::import::observe(ctx, obj, &routers.members)).await?;
    if moves.previewed(spec).is_some() {
        let previews =
            observe::ask_all(ctx, &routers.members, |router| async move { router.preview().await });
        moves.previews = Box::pin(previews).await.into_values().flatten().collect();
    }
    let ready = obj.status.as_ref().and_then(|status| conditions::find(&status.conditions, Type::Ready));
    let may_become_ready = !ready.is_some_and(conditions::holds_apart_from_findings)
        && shards.iter().all(|shard| shard.primary().is_some());
    if spec.moves.enabled
        || may_become_ready
        || moves.record.r#move.is_some()
        || serving != moves::of_spec(spec, serving.generation)
    {
        let reports = observe::ask_all(ctx, &routers.members, |router| async move { router.moves().await });
        moves.reports = Box::pin(reports).await.into_values().collect();
    }
    let router_problems = Box::pin(router_problems(ctx, &routers)).await;
    let streams = Streams::default();
    let mut seen = Observed { routers, shards, moves, own_secrets, user_secrets, router_problems, streams };
    seen.streams = Box::pin(streams::observe(ctx, spec, &seen)).await;
    Ok(seen)
}

/// Other conditions report the routers that do not answer.
async fn router_problems(ctx: &Context, routers: &raft::Observed) -> BTreeMap<u16, String> {
    let answers =
        observe::ask_all(ctx, &routers.members, |router| async move { router.reachability().await }).await;
    answers.into_iter().filter_map(|(ordinal, answer)| Some((ordinal, answer.problem?))).collect()
}

/// Reads the record of the shards from the status, or else from the claims, or else from the volumes.
async fn record(ctx: &Context, obj: &ShardedDatabase, parent: &Parent) -> Result<Moves, Failure> {
    let known = |record| Moves { record, ..Moves::default() };
    if let Some(status) = obj.status.as_ref().filter(|status| status.moves.serving.is_some()) {
        return Ok(known(moves::without_preview(status.moves.clone())));
    }
    let claims = store::list(ctx, &parent.namespace, &parent.query(None)).await?;
    let (annotated, found) = (moves::recover(obj, parent, &claims), survey::places(parent, &claims));
    if !survey::is_needed(obj) || survey::check(parent, &annotated, &found).is_ok() {
        return Ok(known(survey::listed(annotated, &obj.spec)));
    }
    let contents = |member: MemberClient| async move { member.contents().await };
    let examine = |place: (u32, u16)| async move {
        let seen = one_shard(ctx, &shard(parent, place.0, place.1), obj.spec.replicas_per_shard + 1).await?;
        let answers = observe::ask_all(ctx, &seen.members, contents).await;
        Ok::<_, Failure>((place, (seen, answers)))
    };
    let answers: BTreeMap<_, _> =
        future::try_join_all(found.into_iter().map(examine)).await?.into_iter().collect();
    Ok(match survey::conclude(obj, annotated, &answers) {
        Ok(record) => known(survey::listed(record, &obj.spec)),
        Err(obstacle) => {
            let shards = answers.into_iter().map(|(place, (seen, _))| (place, seen)).collect();
            Moves { survey: Some(Survey { shards, obstacle }), ..Moves::default() }
        }
    })
}

async fn one_shard(ctx: &Context, set: &Set, instances: i32) -> Result<Shard, Failure> {
    let report = |member| async move { InstanceClient::new(member).report().await };
    let ordinal = |report: &InstanceReport| u16::try_from(report.ordinal).unwrap_or(u16::MAX);
    let mut shard: Shard = observe::observe(ctx, set, instances, 0, report, ordinal).await?;

    for message in shard.reports.values_mut().filter_map(|report| report.message.as_mut()) {
        *message = names::in_place_of_ordinals(&set.name, message);
    }
    Ok(shard)
}

async fn shards(
    ctx: &Context,
    parent: &Parent,
    generation: i32,
    count: i32,
    instances: i32,
) -> Result<Vec<Shard>, Failure> {
    let shards = (0..u16::try_from(count).unwrap_or(0)).map(async |number| {
        one_shard(ctx, &shard(parent, generation.unsigned_abs(), number), instances).await
    });
    future::try_join_all(shards).await
}

/// The names of the Secrets that the operator creates for this spec.
fn own_secrets(spec: &ShardedDatabaseSpec, name: &str) -> BTreeSet<String> {
    let users = spec.users.iter().map(|user| names::database_user(name, &user.name));
    users.chain([names::passwords(name)]).collect()
}

fn user_secrets(spec: &ShardedDatabaseSpec, name: &str) -> BTreeSet<String> {
    spec.users
        .iter()
        .filter_map(|user| {
            Some([user.password_secret_ref.as_ref()?.name.clone(), names::database_user(name, &user.name)])
        })
        .flatten()
        .collect()
}
