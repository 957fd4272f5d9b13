//! A resource, its members and its bucket, with random faults while time passes.

mod holes;
mod options;

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use quartet_client::backup::{
    self, Catalog, Checks, Chosen, Ended, RESTORE_FILE, Report, Restore, RestoreReport, Summary, Target,
};
use quartet_crds::{
    common::{BackupStatus, CommonSpec},
    conditions::Reason,
};
use serde_json::{Value, json};

use super::{Decision, Seen, View, complete, faults};
use crate::{
    children::{
        Parent,
        secrets::{admin, secret, text},
    },
    members::Members,
    plan::{Child, Plan},
    security::planned,
    status::{Conditions, stalled},
};

struct World {
    spec: CommonSpec,
    request: Option<String>,
    status: BackupStatus,
    keys: BTreeMap<&'static str, &'static str>,
    members: Members,
    has_volumes: bool,
    report: Report,
    checks: Checks,
    problem: Option<(Reason, String)>,
    now: Timestamp,
}

fn parent() -> Parent {
    let metadata = json!({"name": "demo", "namespace": "shop", "uid": "1a2b3c4d-5e6f"});
    Parent::new::<quartet_crds::sync_cluster::SyncCluster>(
        &serde_json::from_value(metadata).unwrap(),
        "synccluster",
    )
}

impl World {
    fn new(field: &str, mut fields: Value) -> Self {
        fields["s3"] = json!({"bucket": "backups", "prefix": "/prod//a/", "secretRef": {"name": "s3"}});
        Self {
            spec: serde_json::from_value(json!({field: fields})).unwrap(),
            request: None,
            status: BackupStatus::default(),
            keys: [("AWS_ACCESS_KEY_ID", "\u{feff}app\r\n"), ("AWS_SECRET_ACCESS_KEY", "secret\n")].into(),
            members: Members::default(),
            has_volumes: false,
            report: Report::default(),
            checks: Checks::default(),
            problem: None,
            now: "2026-01-01T00:00:00Z".parse().unwrap(),
        }
    }

    fn view(&self) -> View<'_> {
        View {
            parent: parent(),
            kind: "synccluster",
            restores_to_time: false,
            spec: &self.spec,
            request: self.request.as_ref(),
            promotes_now: false,
            status: self.status.clone(),
            problem: self.problem.clone(),
            members: &self.members,
            taker: Some(0),
            has_volumes: self.has_volumes,
        }
    }

    fn seen(&self) -> Seen {
        let data = self.keys.iter().map(|(key, value)| ((*key).to_owned(), text(value))).collect();
        let secrets: [(String, Secret); 1] = [("s3".into(), secret(&parent(), "s3".into(), data, None))];
        Seen {
            secrets: secrets.into(),
            reports: Some([(0, self.report.clone())].into()),
            checks: self.checks.clone(),
            standby: BTreeMap::new(),
        }
    }

    /// What the members have now.
    fn target(&self) -> Option<Target> {
        Some(self.view().last_target()?.target)
    }

    fn faults(&self) -> String {
        crate::status::describe(&faults(&self.view(), &self.seen()))
    }

    fn reconcile(&mut self, mut plan: Plan<()>) -> (Plan<()>, Decision) {
        plan.apply.push(Child::new(admin(&parent(), None, "token")));
        let decision = complete(&mut plan, &self.view(), &self.seen(), self.now);
        self.members.secret = planned(&mut plan, "demo-admin").cloned().or(self.members.secret.take());
        self.status = decision.status.clone();
        (plan, decision)
    }
}

#[test]
fn every_request_and_scheduled_time_gets_a_backup_despite_faults() {
    for seed in 0..15 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut world = World::new("backup", json!({"schedule": "*/30 * * * *"}));
        let (mut bucket, mut asked_at, mut started) = (Vec::<Summary>::new(), world.now, 0);
        for step in 0..600 {
            let has_faults = step < 200;
            world.now += SignedDuration::from_secs(random.i64(0..40));
            if has_faults && random.u8(..30) == 0 {
                (world.request, asked_at) = (Some(step.to_string()), world.now);
            }
            if let Some(name) = world.report.running.take_if(|_| random.bool()) {
                let error = (has_faults && random.bool()).then(|| "AccessDenied".to_owned());
                let started_at = backup::parse_name(&name).unwrap().1;
                let summary = Summary { name: name.clone(), started_at, completed_at: world.now, bytes: 1 };
                bucket.splice(..0, error.is_none().then_some(summary));
                // Otherwise the member was killed.
                world.report.ended = (!has_faults || random.bool()).then_some(Ended { name, error });
            }
            world.report.revision = world.target().map(|it| it.revision);
            world.report.catalog = Some(Catalog { listed_at: world.now, backups: bucket.clone() });
            let before = world.status.clone();
            let (_, decision) = world.reconcile(Plan::settled());
            if let Some((_, start)) = decision.start {
                assert!(world.report.running.replace(start.name).is_none(), "seed {seed}: two at once");
                started += usize::from(step >= 400);
            }
            if has_faults && random.u8(..10) == 0 {
                world.status = before;
            }
            let backed_up = decision.backed_up.unwrap();
            let rest = super::schedule::without_remarks(&backed_up.message);
            let running =
                world.report.running.as_ref().map(|name| format!("The backup {name} is running now. "));
            assert_eq!(backed_up.message, running.unwrap_or_default() + rest, "seed {seed}");

            let age = bucket.first().map(|it| world.now.duration_since(it.started_at).as_mins());
            let is_true = backed_up.reason == Reason::BackupCurrent;
            assert!(!is_true || age.is_some_and(|minutes| minutes < 55), "seed {seed}: {age:?}");
            assert!(is_true || step < 400, "seed {seed}: {backed_up:?}");
        }
        assert!(
            bucket[0].started_at >= asked_at && world.status.backups.len() == bucket.len(),
            "seed {seed}"
        );
        assert!((1..=4).contains(&started), "seed {seed}: {started} backups in about an hour");
    }
}

#[test]
fn a_backup_that_is_overdue_is_reported() {
    let mut world = World::new("backup", json!({}));
    world.reconcile(Plan::settled());
    let target: Target = world.target().unwrap();
    assert_eq!(format!("{:?}", target.s3), "https://s3.us-east-1.amazonaws.com/backups/prod/a");
    assert_eq!((target.s3.access_key_id.as_str(), target.cluster.as_str()), ("app", "demo-1a2b3c4d"));
    let backups =
        vec![Summary { name: "a".into(), started_at: world.now, completed_at: world.now, bytes: 1 }];
    (world.report.revision, world.spec.hibernated) = (Some(target.revision), true);
    world.report.catalog = Some(Catalog { listed_at: world.now, backups });
    for (minutes, reason) in [(185, Reason::BackupCurrent), (10, Reason::BackupTooOld)] {
        world.now += SignedDuration::from_mins(minutes);
        let (_, decision) = world.reconcile(Plan::settled());
        assert_eq!((decision.backed_up.unwrap().reason, decision.start), (reason, None));
    }
}

#[test]
fn the_status_shows_verification_damage_and_refused_deletions() {
    let mut world = World::new("backup", json!({}));
    world.reconcile(Plan::settled());
    world.report.revision = world.target().map(|it| it.revision);
    let backups =
        vec![Summary { name: "b".into(), started_at: world.now, completed_at: world.now, bytes: 1 }];
    world.report.catalog = Some(Catalog { listed_at: world.now, backups });
    let shows = |world: &mut World, reason, text: &str| {
        world.now += SignedDuration::from_mins(1);
        let (_, Decision { backed_up, start, .. }) = world.reconcile(Plan::settled());
        assert!(
            backed_up.as_ref().is_some_and(|it| it.reason == reason && it.message.contains(text)),
            "{backed_up:?}"
        );
        start.map(|(_, start)| start.name)
    };
    world.checks.verified.insert("b".into(), world.now);
    world.checks.damaged.insert("a".into(), "a piece".into());
    assert_eq!(shows(&mut world, Reason::BackupCurrent, "a is damaged: a piece"), None);
    assert_eq!(json!(world.status)["backups"][0]["verified"], "2026-01-01T00:00:00Z");
    world.checks.retention_error = Some("AccessDenied".into());
    assert_eq!(shows(&mut world, Reason::RetentionFailed, "AccessDenied"), None);
    world.checks.damaged.insert("c".into(), "a page".into());
    let name = shows(&mut world, Reason::BackupDamaged, "c is damaged: a page").unwrap();
    world.checks.damaged.insert(name.clone(), "a page".into());
    world.report.ended = Some(Ended { name, error: None });
    assert!((0..50).all(|_| shows(&mut world, Reason::BackupDamaged, "a page").is_none()));
    // The member has restarted.
    (world.report.catalog, world.checks) = (None, Checks::default());
    world.problem = Some((Reason::BackupDamaged, "as before".into()));
    shows(&mut world, Reason::BackupDamaged, "as before");
    assert!(world.status.backups[0].verified.is_some());
}

#[test]
fn wrong_settings_name_their_field() {
    for (schedule, is_valid) in [
        (" 0  3 * * mon\n", true),
        ("@daily", true),
        ("0 0 3 * * *", false),
        ("0 3 30 2 *", false),
        ("daily", false),
    ] {
        let faults = World::new("backup", json!({"schedule": schedule})).faults();
        assert_eq!(!faults.starts_with("spec.backup.schedule: "), is_valid, "{schedule}");
    }
    let mut world = World::new("backup", json!({}));
    world.reconcile(Plan::settled());
    for endpoint in ["minio:9000", "ftp://minio", "https://minio/backups", "https://a:b@minio"] {
        world.keys.insert("AWS_ENDPOINT_URL", endpoint);
        let message = world.reconcile(Plan::settled()).1.backed_up.unwrap().message;
        assert!(message.contains("secretRef: Secret \"s3\" needs an AWS_ENDPOINT_URL"), "{message}");
        assert!(world.target().is_some(), "the last valid settings stay");
    }
    world.spec.backup.as_mut().unwrap().s3.prefix = "a/../b".into();
    assert!(world.faults().starts_with("spec.backup.s3.prefix: "));
    let faults = World::new("restore", json!({"time": "2026-01-01T00:00:00Z"})).faults();
    assert!(faults.starts_with("spec.restore.time: "), "{faults}");
}

#[test]
fn a_service_account_replaces_the_keys_but_not_a_missing_secret_or_half_a_key() {
    let mut world = World::new("restore", json!({}));
    world.keys.remove("AWS_ACCESS_KEY_ID");
    world.spec.service_account_name = Some("backups".into());
    assert!(world.faults().ends_with("has no AWS_ACCESS_KEY_ID"));
    world.keys.clear();
    for (secret, is_valid) in [("s3", true), ("mistyped", false), ("", true)] {
        world.spec.restore.as_mut().unwrap().s3.secret_ref.name = secret.into();
        world.spec.service_account_name = None;
        assert!(world.faults().starts_with("spec.restore.s3.secretRef: "), "{secret}");
        world.spec.service_account_name = Some("backups".into());
        assert_eq!(world.faults().is_empty(), is_valid, "{secret}");
    }
    world.reconcile(Plan::settled());
    world.reconcile(Plan::settled());
    let s3 = world.view().live::<Restore>(RESTORE_FILE).unwrap().s3;
    assert_eq!([&s3.endpoint, &s3.region, &s3.access_key_id], ["", "", ""]);
    let env = json!([{"name": "https_proxy", "value": "proxy:3128"},
        {"name": "AWS_CONTAINER_CREDENTIALS_FULL_URI", "value": "http://169.254.0.1/v1"}]);
    let pod = json!({"spec": {"containers": [{"name": "node", "env": env}]}});
    world.members.pods.insert(0, serde_json::from_value(pod).unwrap());
    let tcp = |port: u16| json!({"port": port, "protocol": "TCP"});
    assert_eq!(
        json!(super::egress::rules(&world.view(), &[&s3])),
        json!([{"to": [{"ipBlock": {"cidr": "169.254.0.1/32"}}], "ports": [tcp(80)]},
            {"ports": [tcp(443), tcp(3128), tcp(9000)]}])
    );
}

#[test]
fn no_cluster_is_created_before_a_backup_is_chosen() {
    let mut world = World::new("restore", json!({"backup": "Latest"}));
    let founding = || Plan::wait(Reason::Founding, "").calling(vec![()]);
    world.has_volumes = true;
    assert!(world.faults().contains("volumes of an earlier resource"));
    world.has_volumes = false;
    assert!(world.reconcile(founding()).0.apply.is_empty(), "the start is recorded before volumes exist");
    world.has_volumes = true;
    assert!(world.faults().is_empty() && world.reconcile(founding()).0.calls.is_empty());
    let file: Restore = world.view().live(RESTORE_FILE).unwrap();
    assert_eq!((file.backup.as_str(), file.chosen), ("latest", None));
    let found = |name: &str| Some(Chosen { backup: name.into(), point: None, at: Timestamp::UNIX_EPOCH });
    let current = RestoreReport { revision: file.revision, ..RestoreReport::default() };
    for (report, reason) in [
        (RestoreReport { found: found("of other settings"), ..RestoreReport::default() }, Reason::Restoring),
        (RestoreReport { error: Some("AccessDenied".into()), ..current.clone() }, Reason::RestoreFailed),
        (
            RestoreReport { error: Some("SlowDown; trying again".into()), ..current.clone() },
            Reason::Restoring,
        ),
        (RestoreReport { found: found("first"), ..current.clone() }, Reason::Restoring),
    ] {
        let cause = report.error.clone().unwrap_or_default();
        world.report.restore = Some(report);
        let (plan, decision) = world.reconcile(Plan::settled().calling(vec![()]));
        let mut status = json!({});
        Conditions::edit(&json!({}), &mut status, world.now, |fields, conditions| {
            decision.report(fields, conditions);
            stalled::report(conditions);
        });
        assert!(plan.calls.is_empty() && status["conditions"][0]["reason"] == reason.as_str(), "{status}");
        assert_eq!(status.to_string().contains("Stalled"), reason == Reason::RestoreFailed, "{status}");
        assert!(status.to_string().contains(&cause), "{status}");
    }
    world.report.restore = Some(RestoreReport { found: found("second"), ..current });
    assert_eq!(world.reconcile(founding()).0.calls.len(), 1);
    assert_eq!(world.view().live::<Restore>(RESTORE_FILE).unwrap().chosen.unwrap().backup, "first");
    let spec = world.spec.restore.take();
    assert!(world.faults().contains("cannot be removed"));
    world.spec.restore = spec;
    assert!(world.reconcile(Plan::settled()).1.restoring.is_none());
    world.keys.clear();
    world.reconcile(Plan::settled());
    assert!(world.faults().is_empty() && world.view().live::<Restore>(RESTORE_FILE).is_none());
}

#[test]
fn a_restore_says_how_long_before_the_chosen_time_it_ends() {
    let time = "2027-01-31T14:05:00.25Z";
    for (point, moment) in [
        (time, time),
        (
            "2027-01-31T14:04:37.75Z",
            "2027-01-31T14:04:37.75Z, the last restore point, 22.5 s before the chosen time",
        ),
    ] {
        let mut world = World::new("restore", json!({"time": time}));
        for _ in 0..2 {
            world.reconcile(Plan::settled());
        }
        let file: Restore = world.view().live(RESTORE_FILE).unwrap();
        assert_eq!(file.time, time.parse().ok());
        let found = Some(Chosen { backup: "first".into(), point: Some(point.into()), at: world.now });
        world.report.restore = Some(RestoreReport { revision: file.revision, found, error: None });
        world.reconcile(Plan::settled());

        let (_, message) = world.reconcile(Plan::wait(Reason::Founding, "Founding.")).1.restoring.unwrap();
        assert_eq!(message, format!("Restoring first to {moment}. Founding."));
        let events = world.reconcile(Plan::settled()).1.events;
        assert_eq!(events, [(false, "Restored", format!("The backup first is restored to {moment}."))]);
    }
}
