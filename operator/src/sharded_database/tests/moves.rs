//! The operator's part in a move.

mod alerts;

use quartet_client::moves::{Phase, Progress, Report, Tables};
use quartet_client::{import, preview};
use serde_json::{Value, json};

use super::{
    Kind, Object, ObjectKind, Observed, Plan, Reason, ShardedDatabase, ShardedDatabases, children, inputs,
    planned, running, shard, status,
};
use crate::{
    children::Parent,
    sharded_database::{
        LABEL, Shard,
        moves::{layout, of_spec, recover, without_preview},
    },
};

/// A resource that serves, and whose status is kept as the control loop keeps it.
struct Store {
    obj: ShardedDatabase,
    seen: Observed,
}

fn with_claim(name: &str) -> Shard {
    let (mut shard, name) = (shard(name, ["new", "new"], true), format!("data-{name}-0"));
    let claim = json!({
        "metadata": {"name": name, "uid": name, "resourceVersion": "1"},
        "spec": {"resources": {"requests": {"storage": "2Gi"}}},
    });
    shard.members.claims.insert(0, serde_json::from_value(claim).unwrap());
    shard
}

impl Store {
    fn new() -> Self {
        let (obj, seen) = running();
        let shards = ["store-shard-0", "store-shard-1"].map(with_claim).into();
        let mut store = Self { obj, seen: Observed { shards, ..seen } };
        store.reports(0, Phase::Checking).reconcile();
        store
    }

    /// A database that moves to one shard of version 17.
    fn moving() -> Self {
        let mut store = Self::new();
        store
            .edit(&json!({"shards": 1, "version": "17", "sharding": [], "moves": {"enabled": true}}))
            .reconcile();
        store.seen.moves.next = super::nothing(1).shards;
        store
    }

    fn edit(&mut self, spec: &Value) -> &mut Self {
        self.obj.spec = super::store(spec).spec;
        self
    }

    fn reports(&mut self, generation: u32, phase: Phase) -> &mut Self {
        let tables = Some(Tables { distributed: ["data".into()].into(), unplaced: ["filled".into()].into() });
        let progress = Progress { phase, ..Progress::default() };
        let serving = if phase == Phase::Done { generation } else { 0 };
        self.seen.moves.reports = vec![Report { serving, generation, progress, tables }; 3];
        self
    }

    fn reconcile(&mut self) -> Plan {
        let plan = planned(&self.obj, &self.seen);
        if let Some(record) = &plan.record {
            self.obj.status.as_mut().unwrap().moves = serde_json::from_value(record.status.clone()).unwrap();
        }
        let status = status(&self.obj, &self.seen, 100);
        self.seen.moves.import.recorded.clone_from(&status.import);
        (self.seen.moves.record, self.obj.status) = (without_preview(status.moves.clone()), Some(status));
        plan
    }

    fn grow(&mut self, shard: usize, size: &str) {
        let claim = self.seen.shards[shard].members.claims.get_mut(&0).unwrap();
        claim.spec = serde_json::from_value(json!({"resources": {"requests": {"storage": size}}})).unwrap();
        claim.status = serde_json::from_value(json!({"capacity": {"storage": size}})).unwrap();
    }

    /// Their pods have ended.
    fn retire(&mut self, mut shards: Vec<Shard>) {
        for shard in &mut shards {
            (shard.members.stateful_set, shard.members.pods) = Default::default();
        }
        self.seen.moves.retired = vec![shards];
    }

    fn deleted_at(&self, second: i64) -> Vec<String> {
        let valid = ShardedDatabases::validate(&self.obj, &self.seen, &inputs(second)).unwrap();
        ShardedDatabases::plan(&self.obj, &valid, &self.seen, &inputs(second))
            .delete
            .into_iter()
            .map(|it| it.name)
            .collect()
    }
}

#[test]
fn a_move_changes_no_pod_that_serves_and_creates_its_own_after_the_check() {
    let sets = |plan: Plan| {
        plan.apply.into_iter().filter(|it| it.object.kind() == ObjectKind::StatefulSet).collect::<Vec<_>>()
    };
    let (before, mut store) = (sets(Store::new().reconcile()), Store::moving());
    let blocked = store.reports(1, Phase::Blocked).reconcile();
    assert_eq!((blocked.reason, &sets(blocked)), (Reason::MoveBlocked, &before));
    let during = sets(store.reports(1, Phase::Creating).reconcile());
    assert_eq!((&during[..3], during[3].name()), (&before[..], "store-g1-0"));
    assert!(during[3].object.to_value().unwrap().to_string().contains("/17/bin"));
    let status = store.obj.status.unwrap();
    assert_eq!((status.shards.len(), status.version.as_deref()), (2, Some("15")));
}

#[test]
fn new_shards_and_the_check_for_room_get_the_largest_grown_size() {
    let mut store = Store::moving();
    store.obj.spec.storage.max_size = Some(quartet_crds::quantity::Bytes::new("1Ti"));
    store.reports(1, Phase::Creating);

    for (size, bytes) in [("5Gi", 5_u64 << 30), ("6Gi", 6 << 30)] {
        store.grow(1, size);
        let valid = ShardedDatabases::validate(&store.obj, &store.seen, &inputs(100)).unwrap();
        let mut plan =
            crate::reconcile::plan::<ShardedDatabases>(&store.obj, &valid, &store.seen, &inputs(100));

        let new = json!(plan.stateful_set("store-g1-0").unwrap().spec);
        assert_eq!(new["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"], size);
        assert!(!json!(plan.stateful_set("store-shard-0").unwrap().metadata).to_string().contains(size));
        let settings = plan.apply.iter().find(|child| child.name() == "store-settings").unwrap();
        assert!(settings.object.to_value().unwrap().to_string().contains(&bytes.to_string()));
    }
}

#[test]
fn the_update_of_the_routers_waits_for_a_move_that_has_begun() {
    for (phase, restarts) in
        [(Phase::Blocked, 1), (Phase::Failed, 1), (Phase::Preparing, 0), (Phase::Copying, 0)]
    {
        let mut store = Store::moving();
        for pod in store.seen.routers.members.pods.values_mut() {
            pod.metadata.labels.get_or_insert_default().insert(crate::names::REVISION.into(), "old".into());
        }
        assert_eq!(store.reports(1, phase).deleted_at(100).len(), restarts, "{phase:?}");
    }
}

#[test]
fn only_tables_with_rows_are_moved_and_only_if_moves_are_enabled() {
    for (table, enabled, moves) in [("empty", true, false), ("filled", false, false), ("filled", true, true)]
    {
        let mut store = Store::new();
        store.edit(&json!({"referenceTables": [table], "moves": {"enabled": enabled}})).reconcile();
        let record = store.seen.moves.record;
        assert_eq!(
            (record.r#move.is_some(), record.serving.unwrap().reference_tables.is_empty()),
            (moves, moves),
            "{table}"
        );
    }
    let mut store = Store::new();
    store.edit(&json!({"shards": 3}));
    let faults = ShardedDatabases::validate(&store.obj, &store.seen, &inputs(100)).unwrap_err();
    assert!(faults[0].field == "spec.shards" && faults[0].message.contains("moves.enabled"), "{faults:?}");
}

#[test]
fn the_shards_of_a_reverted_move_stay_until_the_routers_have_canceled_it() {
    let mut store = Store::moving();
    store.seen.moves.next = vec![with_claim("store-g1-0")];
    store.reports(1, Phase::Switching).edit(&json!({})).reconcile();
    store.seen.moves.reports.clear();
    assert!(children(&store.reconcile(), ObjectKind::StatefulSet).contains(&"store-g1-0"));
    store.reports(1, Phase::Canceled).reconcile();
    let next = std::mem::take(&mut store.seen.moves.next);
    store.retire(next);
    assert_eq!(
        (store.deleted_at(100), store.reconcile().reason),
        (vec!["data-store-g1-0-0".into()], Reason::Settled)
    );
}

#[test]
fn the_old_volumes_stay_for_a_day_or_until_a_later_backup_is_verified() {
    let mut store = Store::moving();
    store.reports(1, Phase::Done).reconcile();
    let old = std::mem::replace(&mut store.seen.shards, vec![with_claim("store-g1-0")]);
    store.retire(old);
    let day = 100 + 24 * 3600;
    assert_eq!([day - 1, day].map(|second| store.deleted_at(second).len()), [0, 2]);
    store.obj.spec.common.backup =
        serde_json::from_value(json!({"s3": {"bucket": "b", "secretRef": {"name": "s3"}}})).unwrap();
    let (early, late) = ("1970-01-01T00:01:00Z", "1970-01-01T00:02:00Z");
    for (started, verified, deleted) in [(early, Some(late), 0), (late, None, 0), (late, Some(late), 2)] {
        let backup = json!([{"name": "b", "startedAt": started, "completedAt": late, "bytes": 1, "verified": verified}]);
        store.obj.status.as_mut().unwrap().backup.backups = serde_json::from_value(backup).unwrap();
        assert_eq!(store.deleted_at(day).len(), deleted);
    }
    store.seen.shards[0].reports.clear();
    assert!(store.deleted_at(day).is_empty(), "the new shards have no primary");
}

#[test]
fn a_resource_that_is_created_again_finds_its_move_on_the_claims() {
    let mut store = Store::moving();
    let claims = store.reconcile().apply.into_iter().filter_map(|child| match child.object {
        Object::PersistentVolumeClaim(claim) => Some(*claim),
        _ => None,
    });
    let again = ShardedDatabase { status: None, ..store.obj };
    assert_eq!(
        recover(&again, &Parent::of(&again, LABEL), &claims.collect::<Vec<_>>()),
        store.seen.moves.record
    );
}

#[test]
fn a_preview_adds_up_the_routers_reports_and_moves_nothing() {
    let (mut store, spec) =
        (Store::new(), |preview| json!({"shards": 3, "moves": {"enabled": true, "preview": preview}}));
    let of = layout(&of_spec(&store.edit(&spec(true)).obj.spec, 1));
    let part =
        json!({"checkedAt": "2030-01-01T00:00:00Z", "statements": [{"text": "TABLE data", "count": 2}]});
    let report = preview::Report { of, preview: serde_json::from_value(part).unwrap() };
    let outdated = preview::Report { preview: report.preview.clone(), ..preview::Report::default() };
    store.seen.moves.previews = vec![report.clone(), report, outdated];
    store.reconcile();
    assert_eq!((store.reconcile().reason, &store.seen.moves.record.r#move), (Reason::Settled, &None));
    assert_eq!(json!(store.obj.status)["move"]["preview"]["statements"][0]["count"], 4);
    assert_eq!(store.edit(&spec(false)).reconcile().reason, Reason::Moving);
}

#[test]
fn an_import_has_its_source_and_port_until_it_is_done() {
    let (obj, mut seen) = running();
    seen.shards.truncate(1);
    let mut store = Store { obj, seen };
    store.edit(&json!({"shards": 1, "sharding": [], "databases": [{"name": "app"}], "import": {"uriSecretRef": {"name": "old"}}}));
    let faults = ShardedDatabases::validate(&store.obj, &store.seen, &inputs(100)).unwrap_err();
    assert_eq!(faults[0].reason, Reason::SecretNotFound);
    let uri = crate::children::secrets::text("postgres://me:hidden@old:6543/shop\n");
    store.seen.moves.import.secret =
        serde_json::from_value(json!({"metadata": {"name": "old"}, "data": {"uri": uri}})).unwrap();
    let access = |plan: &Plan| {
        let mut policies = plan.apply.iter().filter(|it| it.object.kind() == ObjectKind::NetworkPolicy);
        let has_port = policies.any(|it| it.object.to_value().unwrap().to_string().contains("6543"));
        (
            plan.reason,
            has_port,
            super::secret(plan, "store-passwords").data.unwrap().contains_key(import::FILE),
        )
    };
    let plan = store.reconcile();
    assert_eq!(access(&plan), (Reason::Importing, true, true));

    for (size, gibibytes) in [("2Gi", 4), ("1Ti", 128)] {
        let mut large = Store { obj: store.obj.clone(), seen: store.seen.clone() };
        large.obj.spec.storage = serde_json::from_value(json!({"size": size})).unwrap();
        let file = super::text(&super::secret(&large.reconcile(), "store-passwords"), import::FILE);
        let request: import::Request = serde_json::from_str(&file).unwrap();
        assert_eq!(request.max_source_wal_bytes, gibibytes << 30);
    }

    store.seen.own_secrets.insert("store-passwords".into(), super::secret(&plan, "store-passwords"));
    let (secret, accepted) =
        (store.seen.moves.import.secret.take(), ShardedDatabases::restore(&store.obj, &inputs(100)).unwrap());
    let plan = ShardedDatabases::plan(&store.obj, &accepted, &store.seen, &inputs(100));
    assert_eq!(access(&plan), (Reason::Importing, true, true), "a deleted Secret does not cancel it");

    let done = import::Progress { phase: import::Phase::Done, ..import::Progress::default() };
    (store.seen.moves.import.secret, store.seen.moves.import.progress) = (secret, Some(done));
    store.reconcile();
    (store.seen.moves.import.secret, store.seen.moves.import.progress) = (None, None);
    assert_eq!(access(&store.reconcile()), (Reason::Settled, false, false));
}

#[test]
fn an_import_gets_the_grown_size_only_while_it_is_blocked() {
    let (obj, seen) = running();
    let mut store = Store { obj, seen: Observed { shards: vec![with_claim("store-shard-0")], ..seen } };
    store.edit(&json!({
        "shards": 1, "sharding": [], "databases": [{"name": "app"}], "import": {"uriSecretRef": {"name": "old"}},
        "storage": {"size": "2Gi", "maxSize": "1Ti"},
    }));
    let uri = crate::children::secrets::text("postgres://me:hidden@old/app");
    store.seen.moves.import.secret =
        serde_json::from_value(json!({"metadata": {"name": "old"}, "data": {"uri": uri}})).unwrap();

    for (phase, size, gibibytes) in [
        (import::Phase::Checking, "2Gi", 2),
        (import::Phase::Copying, "3Gi", 2),
        (import::Phase::Blocked, "3Gi", 3),
        (import::Phase::Copying, "4Gi", 3),
        (import::Phase::Failed, "4Gi", 3),
    ] {
        store.grow(0, size);
        store.seen.moves.import.progress = Some(import::Progress { phase, ..import::Progress::default() });
        let passwords = super::secret(&store.reconcile(), "store-passwords");

        let request: import::Request = serde_json::from_str(&super::text(&passwords, import::FILE)).unwrap();
        assert_eq!(request.volume_bytes, Some(gibibytes << 30), "{phase:?} with {size}");
        store.seen.own_secrets.insert("store-passwords".into(), passwords);
    }
}
