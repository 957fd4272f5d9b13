//! What the status and the events say about faults and long work.

use quartet_client::journal::{FullCopy, JournalReport, LongTask, ServerFailure, TaskProgress};

use super::*;
use crate::fixture::{condition, told::Told};

const REPLICA: &str = "store-shard-0-0";
const PRIMARY: &str = "store-shard-0-1";

pub(super) struct World {
    store: ShardedDatabase,
    seen: Observed,
    /// The journal of [`PRIMARY`]. Those of the other pods are empty.
    journal: JournalReport,
    told: Told,
    second: i64,
}

impl World {
    pub(super) fn of(store: ShardedDatabase, seen: Observed) -> Self {
        Self { store, seen, journal: JournalReport::default(), told: Told::default(), second: 3000 }
    }

    fn healthy() -> Self {
        let (store, seen) = running();
        let mut world = Self::of(store, seen);
        let container = json!({"name": "instance", "resources": {"limits": {"memory": "16Mi"}},
            "volumeMounts": [{"name": names::VOLUME, "mountPath": "/"}]});
        world.patch_primary(&json!({"spec": {"containers": [container]}}));
        world.after(0);
        world
    }

    /// Reconciles so many seconds later.
    pub(super) fn after(&mut self, seconds: i64) -> ShardedDatabaseStatus {
        self.second += seconds;
        let mut pods = ShardedDatabases::health(&self.store, &self.seen);
        pods.iter_mut().find(|pod| pod.name == PRIMARY).unwrap().journal = self.journal.clone();
        let (next, now) = (status(&self.store, &self.seen, self.second), self.now());
        let next = self.told.complete::<ShardedDatabases>(&self.store, &pods, &next, now);
        self.store.status.insert(next).clone()
    }

    fn now(&self) -> Timestamp {
        inputs(self.second).now
    }

    fn assert_ready_says(&mut self, words: &str) {
        let message = condition(&self.after(0).conditions, Type::Ready).2;
        assert_eq!(message.matches(words).count(), 1, "{message}");
    }

    fn assert_steady(&mut self) {
        let (status, events) = (self.after(0), self.told.events.len());
        assert_eq!((self.after(3600), self.told.events.len()), (status, events));
    }

    fn report(&mut self, ordinal: u16) -> &mut InstanceReport {
        self.seen.shards[0].reports.get_mut(&ordinal).unwrap()
    }

    fn patch_primary(&mut self, change: &Value) {
        patch(self.seen.shards[0].members.pods.get_mut(&1).unwrap(), change);
    }

    fn stop_primary(&mut self) {
        self.report(1).state = InstanceState::Stopped;
        self.patch_primary(&json!({"status": {
            "conditions": [{"type": "Ready", "status": "False", "lastTransitionTime": self.now()}]}}));
    }

    fn crash(&mut self, message: &str, out_of_memory: bool) {
        self.stop_primary();
        self.journal.last_failure = Some(ServerFailure {
            at: self.now(),
            message: message.to_owned(),
            out_of_memory,
            recovered: false,
        });
    }

    /// The kubelet has killed the primary's container and started it again.
    fn restart_container(&mut self) {
        let container = json!({"name": "instance", "image": "", "imageID": "", "ready": true, "restartCount": 1,
            "state": {"running": {"startedAt": self.now()}},
            "lastState": {"terminated": {"exitCode": 137, "finishedAt": self.now()}}});
        self.patch_primary(&json!({"status": {"containerStatuses": [container]}}));
    }

    fn silence_primary(&mut self) {
        self.stop_primary();
        self.seen.shards[0].reports.remove(&1);
        self.after(1);
    }

    fn assert_failover_blames(mut self, cause: &str) {
        self.report(0).state = InstanceState::Primary;
        self.after(1);
        assert!(self.told.has("Failover", cause), "{:?}", self.told.events);
    }
}

fn patch(pod: &mut Pod, change: &Value) {
    let mut value = json!(pod);
    json_patch::merge(&mut value, change);
    *pod = serde_json::from_value(value).unwrap();
}

#[test]
fn a_lost_node_is_named_with_all_its_pods() {
    let mut world = World::healthy();
    let lost = json!({"spec": {"nodeName": "worker2"}, "status": {"conditions": [
        {"type": "Ready", "status": "False"}, {"type": "ContainersReady", "status": "True"}]}});
    patch(world.seen.routers.members.pods.get_mut(&2).unwrap(), &lost);
    for shard in &mut world.seen.shards {
        patch(shard.members.pods.get_mut(&0).unwrap(), &lost);
        shard.reports.remove(&0);
    }

    world.assert_ready_says("-2, store-shard-0-0 and store-shard-1-0: node worker2 is unreachable");
    world.after(11);
    assert_eq!(world.told.reasons(), ["MemberDown"; 3]);
    world.assert_steady();
}

#[test]
fn a_server_that_keeps_failing_is_explained_once() {
    let refused = "PostgreSQL cannot start: could not access file \"pgaudit\"";
    let limit = "out of memory at the limit of 16Mi (spec.resources.limits.memory)";
    for (message, out_of_memory, words) in [(refused, false, refused), ("PostgreSQL exited", true, limit)] {
        let mut world = World::healthy();
        world.crash(message, out_of_memory);
        world.report(1).message = Some(message.to_owned());
        world.assert_ready_says(words);
        world.after(10);
        assert_eq!(world.told.reasons(), ["ServerCrashed"]);

        let down = world.after(1);
        world.crash(message, out_of_memory);
        assert_eq!(world.after(60), down);
        assert_eq!(world.told.reasons(), ["ServerCrashed", "MemberDown", "Unavailable"]);
    }
}

#[test]
fn a_primary_that_returns_is_no_failover_and_its_failure_outlives_its_pod() {
    let mut world = World::healthy();
    let healthy = world.seen.clone();
    world.crash("PostgreSQL exited", false);
    world.after(1);

    world.journal = JournalReport::default();
    world.seen.shards[0].members.pods.remove(&1);
    world.seen.shards[0].reports.remove(&1);
    world.after(1);
    world.seen = healthy;
    world.report(1).term += 1;

    let shard = world.after(1).shards.remove(0);
    assert_eq!(shard.instances[1].last_failure.as_ref().unwrap().message, "PostgreSQL exited");
    assert_eq!((shard.last_primary_change, world.told.reasons()), (None, vec!["ServerCrashed"]));
    world.assert_steady();
}

#[test]
fn a_change_of_primary_is_planned_only_if_the_former_one_was_asked_to_leave() {
    type Fault = fn(&mut World);
    let cases: [(Fault, Option<&str>); 6] = [
        (|world| world.crash("PostgreSQL exited", true), Some("out of memory")),
        (|world| drop(world.seen.shards[0].reports.remove(&1)), Some("no answer")),
        (|_| (), Some("it stopped serving")),
        (|world| world.report(1).draining = true, None),
        (|world| world.patch_primary(&json!({"metadata": {"deletionTimestamp": world.now()}})), None),
        (|world| world.patch_primary(&json!({"status": {"phase": "Pending"}})), None),
    ];
    let healthy = World::healthy();
    for ((fault, cause), sees_the_gap) in cases.into_iter().flat_map(|case| [(case, true), (case, false)]) {
        let mut world = World::of(healthy.store.clone(), healthy.seen.clone());
        world.stop_primary();
        fault(&mut world);
        if sees_the_gap {
            assert_eq!(world.after(1).shards[0].primary, None);
        }
        world.report(0).state = InstanceState::Primary;
        world.after(1);

        let change = world.after(1).shards.remove(0).last_primary_change.unwrap();
        assert_eq!(
            (change.from.as_str(), change.to.as_str(), change.planned),
            (PRIMARY, REPLICA, cause.is_none())
        );
        let (reason, words) = cause.map_or(("Switchover", REPLICA), |cause| ("Failover", cause));
        assert!(world.told.has(reason, words), "{:?}", world.told.events);
    }
}

#[test]
fn a_failover_blames_a_crash_only_if_it_has_ended_the_primary() {
    for (seconds_served, cause) in [(0, "code 137"), (3, "no answer"), (14, "no answer")] {
        let mut world = World::healthy();
        world.restart_container();
        world.after(seconds_served);
        world.silence_primary();
        world.assert_failover_blames(cause);
    }

    let mut crashed_later = World::healthy();
    crashed_later.silence_primary();
    crashed_later.after(1);
    crashed_later.restart_container();
    crashed_later.assert_failover_blames("no answer");

    let mut already_back = World::healthy();
    already_back.restart_container();
    already_back.report(1).state = InstanceState::Standby;
    already_back.assert_failover_blames("code 137");
}

#[test]
fn progress_is_written_twice_a_minute_and_only_while_it_changes() {
    let mut world = World::healthy();
    let started_at = world.now();
    world.journal.last_full_copy = Some(FullCopy { at: started_at, cause: "the WAL is gone".to_owned() });
    let mut written = Vec::new();
    for bytes in 1..=7 {
        world.journal.progress =
            vec![TaskProgress { task: LongTask::Copy, started_at, bytes: Some(bytes), total_bytes: Some(9) }];
        written.push(world.after(10).activity.progress[0].bytes.unwrap());
    }
    assert_eq!(written, [1, 1, 3, 3, 3, 6, 6]);
    assert!(world.told.events.len() == 1 && world.told.has("FullCopy", "the WAL is gone"));

    world.after(30);
    world.assert_steady();
    world.journal.progress.clear();
    assert!(world.after(1).activity.progress.is_empty());
}
