//! The condition `QuorumAtRisk`: so many members share a host or a zone that the others could not continue without it.

use std::collections::BTreeMap;

use kube::ResourceExt;
use quartet_crds::conditions::{Observation, Reason, Type};

use crate::{
    failure::{Class, Failure},
    kube::{Context, platform},
    members::Members,
    plan::list,
    status::Conditions,
};

/// The members of one StatefulSet that serve only while enough of them run.
pub struct Quorum<'a> {
    members: &'a Members,
    /// Those with the lowest ordinals count.
    voters: u16,
    needed: u16,
}

impl<'a> Quorum<'a> {
    /// A majority of the first `voters_max` members.
    pub(crate) fn majority(members: &'a Members, voters_max: u16) -> Self {
        let voters = members.live_replicas().unwrap_or(0).min(voters_max);
        Self { members, voters, needed: voters / 2 + 1 }
    }

    /// Any one member.
    pub(crate) fn one(members: &'a Members) -> Self {
        Self { members, voters: members.live_replicas().unwrap_or(0), needed: 1 }
    }

    /// The names of the voters that are scheduled, with their hosts.
    fn placed(&self) -> impl Iterator<Item = (String, &'a str)> {
        let pods = self.members.pods.range(..self.voters).map(|(_, pod)| pod);
        pods.filter_map(|pod| Some((pod.name_any(), pod.spec.as_ref()?.node_name.as_deref()?)))
    }

    /// Names the voters that share a place which the others cannot do without. `place_of`: that of a host.
    fn risk(&self, word: &str, place_of: impl Fn(&'a str) -> Option<String>) -> Option<String> {
        let mut places = BTreeMap::<String, Vec<String>>::new();
        for (pod, host) in self.placed() {
            if let Some(place) = place_of(host) {
                places.entry(place).or_default().push(pod);
            }
        }

        let spare = usize::from(self.voters.saturating_sub(self.needed));
        let (place, pods) = places.into_iter().find(|(_, pods)| pods.len() > spare.max(1))?;
        let lost = if self.needed == 1 { "all instances of their shard" } else { "the quorum" };
        Some(format!("{} share the {word} {place}. Its loss would cost {lost}.", list(&pods)))
    }
}

/// Adds the condition, or removes it. While places are unknown, it stays as it is.
pub(super) async fn report(ctx: &Context, quorums: &[Quorum<'_>], conditions: &mut Conditions) {
    let is_placed = |quorum: &Quorum<'_>| quorum.placed().count() == usize::from(quorum.voters);

    match observe(ctx, quorums).await {
        Ok(Some(risk)) => conditions.set(&risk),
        Ok(None) if quorums.iter().all(is_placed) => conditions.remove(Type::QuorumAtRisk),
        Ok(None) => {}
        Err(failure) => tracing::debug!(error = failure.chain(), "the zones are unknown"),
    }
}

async fn observe(ctx: &Context, quorums: &[Quorum<'_>]) -> Result<Option<Observation>, Failure> {
    let at_risk = |reason, message| Observation::new(Type::QuorumAtRisk, true, reason, message);
    if let Some(message) = quorums.iter().find_map(|it| it.risk("node", |host| Some(host.to_owned()))) {
        return Ok(Some(at_risk(Reason::NodeShared, message)));
    }

    let zones = zones(ctx, quorums).await?;
    let message = quorums.iter().find_map(|it| it.risk("zone", |host| zones.get(host)?.clone()));
    Ok(message.map(|message| at_risk(Reason::ZoneShared, message)))
}

/// The zone of each host. Empty if the operator's role does not allow it to read them.
async fn zones(ctx: &Context, quorums: &[Quorum<'_>]) -> Result<BTreeMap<String, Option<String>>, Failure> {
    let mut zones = BTreeMap::new();
    for quorum in quorums {
        zones.extend(quorum.placed().map(|(_, host)| (host.to_owned(), None)));
    }

    // Only the status depends on them.
    let cached = ctx.cached();
    for (host, zone) in &mut zones {
        match platform::cached_zone(cached.as_ref().unwrap_or(ctx), host).await {
            Ok(found) => *zone = found,
            Err(failure) if failure.class == Class::Blocked => return Ok(BTreeMap::new()),
            Err(failure) => return Err(failure),
        }
    }
    Ok(zones)
}
