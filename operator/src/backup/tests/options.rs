//! `keepFor`, `fullEvery`, `compression` and the style of requests.

use jiff::SignedDuration;
use quartet_client::additions;
use quartet_client::backup::{
    BACKUP_FILE, Catalog, RESTORE_FILE, Restore, Summary,
    options::{FILE, OptionsFile},
};
use quartet_crds::conditions::Reason;
use serde_json::{Value, json};

use super::World;
use crate::{children::secrets::text, plan::Plan};

fn set(world: &mut World, field: &str, patch: &Value) {
    let mut spec = json!(world.spec);
    json_patch::merge(&mut spec[field], patch);
    world.spec = serde_json::from_value(spec).unwrap();
}

#[test]
fn the_members_get_all_options() {
    let fields = json!({"keep": 3, "keepFor": "1d 12h", "compression": "ZSTD", "fullEvery": "7d"});
    let mut world = World::new("backup", fields);
    let s3 = json!({"addressing": "VirtualHost", "serverSideEncryption": "AWS:KMS", "kmsKeyId": " key\n"});
    set(&mut world, "backup", &json!({"s3": s3}));
    assert_eq!(world.faults(), "");
    world.reconcile(Plan::settled());

    let extended = world.view().live::<OptionsFile>(FILE).unwrap().backup.unwrap();
    let expected = json!({"keepForSeconds": 129_600, "zstd": true,
        "requests": {"virtualHost": true, "encryption": "aws:kms", "kmsKeyId": "key"}});
    assert_eq!((json!(extended.options), extended.target.keep), (expected, 3));
    assert_eq!(world.view().live::<Value>(additions::FILE).unwrap()["fullEverySeconds"], 604_800);
}

#[test]
fn the_last_valid_settings_are_also_found_in_the_file_of_earlier_releases() {
    let mut world = World::new("backup", json!({}));
    world.reconcile(Plan::settled());
    let target = world.target().unwrap();
    let files = world.members.secret.as_mut().unwrap().data.as_mut().unwrap();
    files.remove(FILE);
    let before = files.insert(BACKUP_FILE.to_owned(), text(&json!(target).to_string()));
    assert!(before.is_some(), "members of 0.7.0 must not miss this file");

    world.keys.clear();
    world.reconcile(Plan::settled());
    assert_eq!(world.view().live::<OptionsFile>(FILE).unwrap().backup, Some(target.into()));
}

#[test]
fn members_keep_the_history_of_the_schedule_but_of_no_rarer_one_than_monthly() {
    for (schedule, kept) in
        [("0 3,4 * * *", "0 3,4 * * *"), ("0 3 5 * *", "0 3 5 * *"), ("0 0 1 1 *", "@monthly")]
    {
        let mut world = World::new("backup", json!({"schedule": schedule}));
        world.reconcile(Plan::settled());
        assert_eq!(world.view().live::<Value>(additions::FILE).unwrap(), json!({"historySchedule": kept}));
    }
}

#[test]
fn the_last_valid_settings_keep_their_options() {
    let mut world = World::new("backup", json!({"keepFor": "720h"}));
    set(
        &mut world,
        "backup",
        &json!({"s3": {"addressing": "virtualHost", "serverSideEncryption": "AES256"}}),
    );
    world.reconcile(Plan::settled());
    let before = world.members.secret.clone();

    world.keys.insert("AWS_ENDPOINT_URL", "http://127.0.0.1:9000");
    let message = world.reconcile(Plan::settled()).1.backed_up.unwrap().message;
    assert!(message.contains("virtualHost needs a host name"), "{message}");
    assert_eq!(world.members.secret, before);
}

#[test]
fn a_restore_with_a_virtual_host_is_known_to_all_members() {
    let mut world = World::new("restore", json!({}));
    set(&mut world, "restore", &json!({"s3": {"addressing": "virtualHost"}}));
    world.reconcile(Plan::settled());
    world.reconcile(Plan::settled());

    assert!(world.view().live::<Restore>(RESTORE_FILE).is_some());
    assert!(world.view().live::<OptionsFile>(FILE).unwrap().restore.virtual_host);
}

#[test]
fn wrong_options_name_their_field() {
    for (patch, start) in [
        (json!({"keepFor": "a month"}), "spec.backup.keepFor: "),
        (json!({"fullEvery": "weekly"}), "spec.backup.fullEvery: "),
        (json!({"fullEvery": "0s"}), "spec.backup.fullEvery: "),
        (json!({"s3": {"kmsKeyId": "key"}}), "spec.backup.s3.kmsKeyId: needs"),
        (
            json!({"s3": {"serverSideEncryption": "AES256", "kmsKeyId": "key"}}),
            "spec.backup.s3.kmsKeyId: needs",
        ),
        (
            json!({"s3": {"serverSideEncryption": "aws:kms", "kmsKeyId": "a\r\nb: c"}}),
            "spec.backup.s3.kmsKeyId: must",
        ),
        (json!({"s3": {"addressing": "virtualHost", "bucket": "Backups"}}), "spec.backup.s3.bucket: "),
    ] {
        let mut world = World::new("backup", json!({}));
        set(&mut world, "backup", &patch);
        assert!(world.faults().starts_with(start), "{patch}: {}", world.faults());
    }
}

#[test]
fn a_retention_that_is_shorter_than_the_interval_is_valid_with_a_warning() {
    for (schedule, period, warns) in [
        ("0 3 * * *", "6m", true),
        ("0 3 * * *", "24h", false),
        ("0 3 * * 1-5", "1d", false),
        ("@weekly", "6 d", true),
        ("@monthly", "30d", false),
        ("*/5 * * * *", "6m", false),
    ] {
        let mut world = World::new("backup", json!({"schedule": schedule, "keepFor": period}));
        assert_eq!(world.faults(), "");
        let message = world.reconcile(Plan::settled()).1.backed_up.unwrap().message;
        assert_eq!(message.contains("keepFor is shorter"), warns, "{schedule}: {message}");
    }
}

#[test]
fn a_base_is_named_and_its_damage_soon_starts_a_backup() {
    let mut world = World::new("backup", json!({"fullEvery": "7d"}));
    world.reconcile(Plan::settled());
    world.report.revision = Some(world.view().last_target().unwrap().target.revision);
    world.report.catalog = Some(Catalog { listed_at: world.now, backups: Vec::new() });
    let name = world.reconcile(Plan::settled()).1.start.unwrap().1.name;

    let base = "demo-1a2b3c4d-20251231-030000";
    let summary =
        |name: &str| Summary { name: name.into(), started_at: world.now, completed_at: world.now, bytes: 1 };
    world.report.catalog.as_mut().unwrap().backups = vec![summary(&name), summary(base)];
    world.checks.bases = [(name.clone(), base.to_owned())].into();
    let events = world.reconcile(Plan::settled()).1.events;
    assert_eq!(events[0].2, format!("The backup {name} is complete. It is differential, and needs {base}."));
    assert!(world.status.backups.iter().map(|backup| backup.base.as_deref()).eq([Some(base), None]));

    world.report.catalog.as_mut().unwrap().backups.clear();
    world.checks.damaged =
        [name, base.to_owned()].map(|name| (name, "an object is missing".to_owned())).into();
    world.now += SignedDuration::from_mins(1);
    let (_, decision) = world.reconcile(Plan::settled());
    assert!(decision.start.is_some());
    assert_eq!(decision.backed_up.unwrap().reason, Reason::BackupDamaged);
}
