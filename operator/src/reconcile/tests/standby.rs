//! A standby in the control loop: what its status says, and when its members are told to promote.

use jiff::{SignedDuration, Timestamp};
use quartet_client::{
    about::RESTORED_FILE,
    backup::{
        self, Chosen, RESTORE_FILE, Report, Restore, RestoreReport, options,
        standby::{self, Promotion, Standby},
    },
    database::{InstanceState, REACHABILITY_PATH},
};
use serde_json::{Value, json};

use super::{
    api::Fault,
    namespace::{CORE, Namespace},
    serving::{INSTANCE, MEMBER},
};
use crate::{
    fixture::{random, seeds},
    sharded_database::{ShardedDatabases, tests::instance},
    storage_cluster,
};

fn bucket() -> Value {
    json!({"bucket": "backups", "secretRef": {"name": "s3"}})
}

fn minutes_ago(minutes: i64) -> Timestamp {
    Timestamp::from_second(Timestamp::now().as_second()).unwrap() - SignedDuration::from_mins(minutes)
}

/// One router and one instance, whose answers the tests set.
struct Site(Namespace);

impl Site {
    /// The backup is chosen. The router does not report on the standby yet.
    async fn new() -> Self {
        let spec = json!({"shards": 1, "replicasPerShard": 0, "router": {"replicas": 1},
            "backup": {"s3": bucket()}, "restore": {"s3": bucket(), "follow": true}});
        let site = Self(Namespace::new::<ShardedDatabases>(spec).await);
        site.0.settle().await;
        assert_eq!(site.file(), Some(Standby::default()));

        let found = Some(Chosen { backup: "first".into(), point: None, at: Timestamp::UNIX_EPOCH });
        let restore = Some(RestoreReport { revision: site.restore_file().revision, found, error: None });
        site.answer(backup::PATH, json!(Report { restore, ..Report::default() }));
        let router = storage_cluster::tests::cluster().scaled(1).settled();
        site.answer(MEMBER, json!(router.reports()[&0]));
        site.set_state(InstanceState::Initialising);
        site.report(json!({})).await;
        site
    }

    async fn following() -> Self {
        let site = Self::new().await;
        site.report(json!({"until": minutes_ago(1)})).await;
        site.assert("Ready", "Following");
        site
    }

    fn answer(&self, path: &'static str, answer: Value) {
        self.0.answers.lock().unwrap().insert(path, answer);
    }

    fn set_state(&self, state: InstanceState) {
        self.answer(INSTANCE, json!(instance(0, state, 0)));
        self.answer(
            REACHABILITY_PATH,
            json!({"problem": (state != InstanceState::Primary).then_some("no primary")}),
        );
    }

    async fn report(&self, report: Value) {
        self.answer(standby::PATH, report);
        self.settle().await;
    }

    async fn edit(&self, spec: Value) {
        self.0.change(&json!({"spec": spec}));
        self.settle().await;
    }

    /// New pods are started, too.
    async fn settle(&self) {
        for _ in 0..30 {
            self.0.run_pods();
            if self.0.round().await {
                return;
            }
        }
        panic!("never settles: {}", self.0.condition("Ready"));
    }

    /// Only the claims stay. `is_bare`: without their annotations.
    fn recreate(&self, is_bare: bool) {
        self.0.restore(|path, object| {
            if is_bare {
                object["metadata"]["annotations"] = json!({});
            }
            path.contains("/data-")
        });
    }

    fn file(&self) -> Option<Standby> {
        Some(serde_json::from_str(&self.0.file(standby::FILE)?).unwrap())
    }

    fn promotion(&self) -> Option<Promotion> {
        Some(serde_json::from_str(&self.0.file(standby::PROMOTION_FILE)?).unwrap())
    }

    async fn annotate(&self, promote_now: &str) {
        self.0.change(&json!({"metadata": {"annotations": {"quartet.dev/promote-now": promote_now}}}));
        self.settle().await;
    }

    fn restore_file(&self) -> Restore {
        serde_json::from_str(&self.0.file(RESTORE_FILE).unwrap()).unwrap()
    }

    fn status(&self, field: &str) -> Value {
        self.0.api.get(&self.0.path).unwrap()["status"]["restore"][field].clone()
    }

    fn warnings(&self) -> Vec<Value> {
        self.0.all("/events/").into_values().filter(|event| event["type"] == "Warning").collect()
    }

    #[track_caller]
    fn assert(&self, condition: &str, start: &str) {
        let found = self.0.condition(condition);
        assert!(found.starts_with(start), "{condition} is {found}, not {start}");
    }
}

#[tokio::test]
async fn a_standby_is_quiet_and_takes_backups_only_after_its_promotion() {
    let site = Site::new().await;
    site.assert("Ready", "Restoring: Restoring first.");

    let claims = site.0.all("/data-");
    let until = minutes_ago(9);
    site.report(json!({"until": until})).await;
    for (condition, reason) in [("Ready", "Following"), ("Available", "Following"), ("Degraded", "Healthy")] {
        site.assert(condition, reason);
    }
    assert_eq!((site.status("replayedUntil"), site.status("completedAt")), (json!(until), Value::Null));
    assert!(site.0.ctx.metrics.text().unwrap().contains(&format!("}} {}", until.as_second())));
    assert_eq!((site.0.condition("BackedUp"), site.0.file(options::FILE)), (String::new(), None));
    assert_eq!(site.0.all("/data-"), claims);

    site.edit(json!({"backup": null})).await;
    assert!(json!(site.0.all("/networkpolicies/demo-topology")).to_string().contains("8199"));
    site.edit(json!({"backup": {"s3": bucket()}, "restore": {"follow": false}})).await;
    site.assert("Ready", "Restoring: Promoting the standby.");
    assert_eq!(site.restore_file().chosen, None, "an older member would restore and serve");

    site.set_state(InstanceState::Primary);
    site.settle().await;
    site.assert("Ready", "AllMembersReady");
    assert!(site.0.file(options::FILE).is_some());
    assert!(site.0.notes("Promoted")[0].contains(&format!("all writes until {until}")));
    assert_eq!(site.warnings(), Vec::<Value>::new());
}

#[tokio::test]
async fn a_standby_is_ready_only_with_a_recent_point_that_its_members_confirm() {
    let site = Site::new().await;
    let recent = minutes_ago(1);
    for (report, ready, degraded) in [
        (json!({"problem": "SlowDown; trying again"}), "Restoring", "Healthy"),
        (json!({"problem": "AccessDenied"}), "RestoreFailed", "RestoreFailed"),
        (json!({"until": recent, "problem": "a gap"}), "StandbyBehind", "StandbyBehind"),
        (json!({"until": recent, "waiting": "shard 0 is silent"}), "StartingMembers", "Healthy"),
        (json!({}), "StartingMembers", "Healthy"),
        (json!({"until": recent}), "Following", "Healthy"),
        (json!({"until": minutes_ago(11)}), "StandbyBehind", "StandbyBehind"),
        (json!({}), "StandbyBehind", "StandbyBehind"),
    ] {
        site.report(report).await;
        site.assert("Ready", ready);
        site.assert("Degraded", degraded);
        site.assert("Available", if ready.starts_with("Restor") { ready } else { "Following" });
    }
    assert!(json!(site.warnings()).to_string().contains("a gap"));

    for spec in [json!({"image": "a b"}), json!({"image": null, "paused": true})] {
        site.edit(spec).await;
        site.assert("Degraded", "StandbyBehind");
    }
    site.edit(json!({"paused": false, "hibernated": true})).await;
    site.assert("Ready", "Hibernating");
}

#[tokio::test]
async fn a_standby_takes_new_rules_without_a_move_and_a_refused_field_does_not_delay_its_promotion() {
    let site = Site::following().await;
    for (column, moves) in [("mistyped", false), ("tenant", true)] {
        let rule = json!({"table": "data", "column": column, "hash": {}});
        site.edit(json!({"sharding": [rule], "moves": {"enabled": moves}})).await;
        site.assert("Ready", "Following");
        let settings = site.0.api.get(&format!("{CORE}/configmaps/demo-settings")).unwrap();
        assert!(settings["data"]["router.json"].to_string().contains(column));
    }

    site.edit(json!({"shards": 2, "restore": {"follow": false}})).await;
    site.assert("Accepted", "SpecInvalid: spec.shards: must stay 1");
    assert!(site.file().unwrap().promote);
}

#[tokio::test]
async fn a_promotion_is_recorded_first_and_needs_no_secret_despite_crashes() {
    for seed in seeds(32) {
        let mut random = random(seed);
        let site = Site::following().await;
        site.0.api.remove(&format!("{CORE}/secrets/s3"));
        if seed % 2 == 1 {
            site.recreate(false);
        }

        let mut was_told = false;
        for round in 0..10 {
            if round == 2 {
                site.0.change(&json!({"spec": {"restore": {"follow": false}}}));
            }
            let was_recorded = site.status("promotedAt").is_string();
            let fault = if random(2) == 0 { Fault::Before } else { Fault::After };
            site.0.api.fail(usize::try_from(random(60)).unwrap(), fault);
            site.0.watches.delay(random(u64::MAX));
            site.0.round().await;

            let is_told = site.file().is_some_and(|file| file.promote);
            assert!(
                if is_told { was_recorded && round > 2 } else { !was_told },
                "seed {seed}, round {round}"
            );
            // A resource that is created again has no floor until its routers report.
            let has_floor = site.promotion().is_some_and(|file| file.floor.is_some() || seed % 2 == 1);
            assert_eq!(has_floor, is_told, "seed {seed}");
            was_told = is_told;
        }

        site.0.api.state().fault = None;
        site.0.settle().await;
        assert!(site.file().unwrap().promote && site.status("completedAt").is_null(), "seed {seed}");
        site.assert("Accepted", "SpecAccepted");
        site.set_state(InstanceState::Primary);
        site.settle().await;
        site.assert("Ready", "AllMembersReady");
    }
}

#[tokio::test]
async fn created_again_on_its_volumes_a_standby_follows_or_stays_promoted() {
    let site = Site::following().await;
    let file = site.file();
    site.0.tell_about("restored", json!(site.0.file(RESTORED_FILE)));
    for restore in [json!({"follow": null}), Value::Null] {
        site.recreate(false);
        site.edit(json!({"restore": restore})).await;
        site.assert("Ready", "SpecInvalid: spec.restore.follow");
        assert!(site.0.api.paths("/statefulsets/").is_empty());
    }

    let original = json!({"restore": {"s3": bucket(), "follow": true}});
    for is_bare in [false, true] {
        site.recreate(is_bare);
        site.0.change(&json!({"spec": original}));
        site.0.round().await;
        assert!(site.file().is_some(), "no member starts without the file");
        site.settle().await;
        site.assert("Ready", "Following");
        assert_eq!(site.file(), file);
    }

    site.edit(json!({"restore": {"follow": false}})).await;
    site.recreate(false);
    site.edit(original).await;
    assert!(site.file().unwrap().promote, "the claims record the promotion");
    site.recreate(true);
    site.report(json!({"isPromoted": true})).await;
    assert!(site.file().unwrap().promote, "the volumes record the promotion");

    site.set_state(InstanceState::Primary);
    site.settle().await;
    site.recreate(false);
    site.settle().await;
    site.assert("Ready", "AllMembersReady");
    assert_eq!(site.file(), None);
}

#[tokio::test]
async fn a_promotion_waits_for_the_highest_time_that_was_ever_reported() {
    let site = Site::new().await;
    let [early, highest] = [8, 2].map(minutes_ago);
    for report in [json!({"until": highest}), json!({}), json!({"until": early})] {
        site.report(report).await;
    }
    assert_eq!(site.status("replayedUntil"), json!(early));
    assert_eq!(site.status("highestReplayedUntil"), json!(highest));

    site.annotate("true").await;
    assert!(!site.file().unwrap().promote && site.promotion().is_none(), "the annotation starts nothing");
    site.annotate("false").await;

    site.edit(json!({"restore": {"follow": false}})).await;
    for is_created_again in [false, true] {
        if is_created_again {
            site.recreate(false);
            site.settle().await;
        }
        assert_eq!(site.promotion(), Some(Promotion { floor: Some(highest), is_immediate: false }));
        let ready = site.0.condition("Ready");
        for part in [&early.to_string(), &highest.to_string(), "quartet.dev/promote-now=true"] {
            assert!(ready.contains(part), "{ready}");
        }
    }

    // The annotation cannot help an empty volume, and would give up writes once that is filled.
    site.report(json!({})).await;
    let ready = site.0.condition("Ready");
    assert!(ready.contains("needs the bucket") && !ready.contains("promote-now"), "{ready}");
    site.report(json!({"until": early})).await;

    site.annotate("true").await;
    assert_eq!(site.promotion(), Some(Promotion { floor: Some(highest), is_immediate: true }));
    assert!(!site.0.condition("Ready").contains("promote-now"));

    site.set_state(InstanceState::Primary);
    site.report(json!({"until": early, "isPromoted": true, "leftBehind": "shard 0: AccessDenied"})).await;
    assert!(site.0.notes("Promoted")[0].contains(&format!("all writes until {early}")));
    assert!(site.0.notes("PromotedEarly")[0].contains("shard 0: AccessDenied"));
}

#[tokio::test]
async fn the_time_that_a_released_operator_has_reported_becomes_the_floor() {
    let site = Site::following().await;
    let reported = site.status("replayedUntil");
    assert!(reported.is_string(), "{reported}");
    site.0.api.edit(&site.0.path, |obj| obj["status"]["restore"]["highestReplayedUntil"] = Value::Null);

    site.report(json!({"until": minutes_ago(8)})).await;
    assert_eq!(site.status("highestReplayedUntil"), reported);
}

#[tokio::test]
async fn another_source_is_refused() {
    let site = Site::following().await;
    site.edit(json!({"restore": {"backup": "other"}})).await;
    site.assert("Accepted", "SpecInvalid");
    assert!(site.0.condition("Accepted").contains("must be first"));

    for same in ["First ", "first-20270131-030000", "latest"] {
        site.edit(json!({"restore": {"backup": same}})).await;
        site.assert("Ready", "Following");
    }
}

#[tokio::test]
async fn a_new_standby_names_the_replica_that_it_waits_for() {
    let site = Site::new().await;
    site.edit(json!({"replicasPerShard": 1})).await;
    site.0
        .api
        .edit(&format!("{CORE}/pods/demo-shard-0-1"), |pod| pod["status"] = json!({"phase": "Pending"}));
    site.0.settle().await;

    let ready = site.0.condition("Ready");
    assert!(ready.starts_with("Restoring") && ready.contains("demo-shard-0-1"), "{ready}");
}
