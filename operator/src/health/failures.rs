//! Crashes of servers and containers, full copies, and dropped databases: their events, and each member's `lastFailure`.

use jiff::Timestamp;
use k8s_openapi::{
    api::core::v1::{Container, ContainerStatus},
    apimachinery::pkg::apis::meta::v1::Time,
};
use quartet_client::journal::Recreation;
use quartet_crds::common::{LastFailure, OutageScope};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{PodHealth, Review, find, items, items_mut, whole_seconds};
use crate::{members::pods, plan::list};

/// Older entries of a journal get no event: an earlier operator has probably published one.
const NEWS_SECONDS: i64 = 300;

pub(super) struct Crash {
    pub(super) at: Timestamp,
    pub(super) message: String,
    /// What happens next, and what to do.
    pub(super) outlook: &'static str,
    /// The member has not served since.
    pub(super) lasts: bool,
}

const NEEDS_MEMORY: &str = "it is started again, and needs more memory if this repeats";

impl PodHealth<'_> {
    pub(super) fn last_crash(&self) -> Option<Crash> {
        let of_containers = self.containers().filter_map(|container| self.container_crash(container));
        of_containers.chain(self.server_crash()).max_by_key(|crash| crash.at)
    }

    fn server_crash(&self) -> Option<Crash> {
        let failure = self.journal.last_failure.as_ref()?;
        let (message, outlook) = if failure.out_of_memory {
            (format!("{}: {}", self.out_of_memory(pods::mounts_volume), failure.message), NEEDS_MEMORY)
        } else {
            (failure.message.clone(), "it is started again")
        };
        Some(Crash { at: whole_seconds(failure.at), message, outlook, lasts: !failure.recovered })
    }

    fn container_crash(&self, container: &ContainerStatus) -> Option<Crash> {
        // The containers of a deleted pod are expected to end.
        let current = container.state.as_ref().filter(|_| !self.is_deleted());
        let end =
            current.into_iter().chain(&container.last_state).find_map(|state| state.terminated.as_ref())?;
        let at = end.finished_at.as_ref()?.0;

        let (message, outlook) = if end.reason.as_deref() == Some("OOMKilled") {
            let memory = self.out_of_memory(|other| other.name == container.name);
            (format!("{memory}: the container {} was killed", container.name), NEEDS_MEMORY)
        } else if end.exit_code != 0 {
            let message = format!("the container {} exited with code {}", container.name, end.exit_code);
            (message, "it is started again, and `kubectl logs --previous` has its last output")
        } else {
            return None;
        };
        // A kubelet marks the pod as not ready before it starts the container again.
        let restarted =
            container.state.as_ref().and_then(|state| state.running.as_ref()?.started_at.as_ref());
        let lasts = self.unready_since().is_some_and(|since| restarted.is_none_or(|start| since <= start.0));
        Some(Crash { at, message, outlook, lasts })
    }

    /// The limit is that of the pod: the spec may have another one by now.
    fn out_of_memory(&self, is_killed: impl Fn(&Container) -> bool) -> String {
        let spec = self.pod.and_then(|pod| pod.spec.as_ref());
        let mut all = spec
            .into_iter()
            .flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
        let killed = all.find(|container| is_killed(container));
        match killed.and_then(|container| container.resources.as_ref()?.limits.as_ref()?.get("memory")) {
            Some(limit) => {
                format!("out of memory at the limit of {} ({}.resources.limits.memory)", limit.0, self.spec)
            }
            None => format!("out of memory on its node (see {}.resources.requests.memory)", self.spec),
        }
    }
}

impl Review<'_> {
    /// Needs the members' outages.
    pub(super) fn follow_failures(&mut self, next: &mut Value) {
        for pod in self.pods {
            if let Some(failure) = self.last_failure(pod)
                && let Some(entry) = entry_mut(next, &pod.name)
            {
                entry["lastFailure"] = json!(failure);
            }
            self.announce_copy(pod);
            self.announce_recreation(pod);
        }
    }

    pub(super) fn recorded_failure(&self, pod: &PodHealth<'_>) -> Option<LastFailure> {
        LastFailure::deserialize(entry(self.before, &pod.name)?.get("lastFailure")?).ok()
    }

    /// While a member stays down, further crashes are part of that outage. So a crash loop writes nothing.
    fn last_failure(&mut self, pod: &PodHealth<'_>) -> Option<LastFailure> {
        let known = self.recorded_failure(pod);
        let outage = find(&self.outages, OutageScope::Member, Some(&pod.name));
        if let Some((since, cause)) = outage.and_then(|outage| Some((&outage.since, outage.cause.as_ref()?)))
        {
            return Some(LastFailure { at: since.clone(), message: cause.clone() });
        }

        let is_new = |crash: &Crash| known.as_ref().is_none_or(|known| known.at.0 < crash.at);
        let Some(crash) = pod.last_crash().filter(is_new) else { return known };
        if self.seconds_since(crash.at) < NEWS_SECONDS {
            self.warn(
                "ServerCrashed",
                format!("{} failed at {}: {}; {}.", pod.name, crash.at, crash.message, crash.outlook),
            );
        }
        Some(LastFailure { at: Time(crash.at), message: crash.message })
    }

    fn announce_recreation(&mut self, pod: &PodHealth<'_>) {
        let Some(Recreation { at, databases }) = &pod.journal.last_recreation else { return };
        if self.seconds_since(*at) < NEWS_SECONDS {
            let note = format!(
                "Somebody dropped {}, which spec.databases lists. {} created it again at {}, without its data.",
                list(databases.iter().map(|name| format!("the database {name}"))),
                pod.name,
                whole_seconds(*at)
            );
            self.warn("DatabaseDropped", note);
        }
    }

    fn announce_copy(&mut self, pod: &PodHealth<'_>) {
        let reported = pod.journal.last_full_copy.as_ref().map(|copy| (copy.at, copy.cause.as_str()));
        let replaced = pod.replaced_since.map(|at| (at, "its data was lost or damaged"));
        if let Some((at, cause)) =
            replaced.or(reported).filter(|(at, _)| self.seconds_since(*at) < NEWS_SECONDS)
        {
            self.warn(
                "FullCopy",
                format!("{} began to receive a full copy at {}: {cause}.", pod.name, whole_seconds(at)),
            );
        }
    }
}

/// The member or instance in a status. Routers and proxies are not listed.
fn entry<'a>(status: &'a Value, pod: &str) -> Option<&'a Value> {
    let instances = items(status, "shards").iter().flat_map(|shard| items(shard, "instances"));
    items(status, "members").iter().chain(instances).find(|entry| entry["name"] == pod)
}

fn entry_mut<'a>(status: &'a mut Value, pod: &str) -> Option<&'a mut Value> {
    if status["members"].is_array() {
        return items_mut(status, "members").iter_mut().find(|entry| entry["name"] == pod);
    }
    let mut instances =
        items_mut(status, "shards").iter_mut().flat_map(|shard| items_mut(shard, "instances"));
    instances.find(|entry| entry["name"] == pod)
}
