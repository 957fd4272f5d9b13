//! The operator with a cache whose watches are late. The oracle is an operator that reads everything live.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::{
    api::DynamicObject,
    runtime::watcher::{self, Event},
};
use serde_json::{Value, json};

use super::{
    api::Api,
    namespace::{CORE, Namespace},
};
use crate::{
    fixture::{self, random, seeds},
    kube::{
        Context,
        cache::{Cache, Coverage},
        store,
        watch::coverage,
    },
    names,
    plan::ObjectKind,
    sync_cluster::SyncClusters,
};

#[derive(Default)]
pub(super) struct Watches {
    /// The metadata that the cache has been told of, by type and path.
    reported: RefCell<BTreeMap<&'static str, BTreeMap<String, Value>>>,
    /// One bit for each type whose events are held back.
    delayed: Cell<u64>,
}

fn types() -> impl Iterator<Item = (&'static str, Coverage)> {
    let own = ["syncclusters", "storageclusters", "galeraclusters", "shardeddatabases"];
    let children = ObjectKind::ALL.iter().map(|kind| (kind.resource().1, coverage(*kind)));
    children.chain(own.map(|plural| (plural, Coverage::All)))
}

impl Watches {
    pub(super) fn start(cache: &Cache) -> Self {
        for (plural, coverage) in types() {
            cache.follow::<DynamicObject>(plural, coverage, &Ok(Event::InitDone));
        }
        Self::default()
    }

    pub(super) fn delay(&self, types: u64) {
        self.delayed.set(types);
    }

    pub(super) fn deliver(&self, namespace: &Namespace) {
        for (bit, (plural, coverage)) in types().enumerate() {
            let mut reported = self.reported.borrow_mut();
            let (before, mut now) =
                (reported.entry(plural).or_default(), namespace.all(&format!("/{plural}/")));
            now.retain(|_, object| {
                *object = json!({"metadata": object["metadata"].take()});
                coverage == Coverage::All || object["metadata"]["labels"][names::MANAGED_BY] == names::QUARTET
            });
            if self.delayed.get() >> bit & 1 == 1 {
                // An object that is gone again before the next delivery still has its events.
                for (path, mut object) in now {
                    object["unreported"] = json!(true);
                    before.entry(path).or_insert(object);
                }
                continue;
            }
            for (path, object) in now.iter().chain(&*before) {
                if before.get(path) != now.get(path) {
                    let object: DynamicObject = serde_json::from_value(object.clone()).unwrap();
                    namespace.ctx.cache.follow(plural, coverage, &Ok(Event::Apply(object)));
                }
            }
            *before = now;
        }
    }
}

fn changes(api: &Api) -> Vec<String> {
    let mut writes = api.take_writes();
    writes.retain(|write| !write.contains("/events") && !write.ends_with("/status"));
    writes
}

fn disturb(namespace: &Namespace, random: &mut impl FnMut(u64) -> u64) {
    let mut paths = namespace.api.paths("/namespaces/");
    paths.retain(|path| *path != namespace.path && !path.contains("/events/"));
    let path = &paths[usize::try_from(random(paths.len() as u64)).unwrap()];
    match random(7) {
        0 | 1 => namespace.api.remove(path),
        2 => namespace.api.edit(path, |object| object["metadata"]["labels"] = json!({})),
        3 => namespace.change(&json!({"spec": {"storage": {"size": format!("{}Gi", 5 + random(3))}}})),
        4 => namespace.change(&json!({"spec": {"networkPolicy": {"enabled": random(2) == 0}}})),
        5 => namespace
            .change(&json!({"spec": {"deletionPolicy": if random(2) == 0 { "Delete" } else { "Retain" }}})),
        _ => namespace.restore(|path, _| path.contains("/data-") || random(4) > 0),
    }
}

#[tokio::test]
async fn a_stale_cache_delays_changes_and_never_causes_others() {
    let backup = json!({"backup": {"s3": {"bucket": "backups", "secretRef": {"name": "s3"}}}});
    let (mut delayed, mut made) = (0, 0);
    for seed in seeds(8) {
        let mut random = random(seed);
        for namespace in Namespace::of_each_kind(&backup).await {
            namespace.settle().await;
            for step in 0..10 {
                disturb(&namespace, &mut random);
                let late = if random(4) == 0 { 0 } else { random(u64::MAX) };
                namespace.watches.delay(late);
                namespace.watches.deliver(&namespace);

                // The same time for both, because the passwords of a GaleraCluster take their revision from it.
                let fixed_time = Some(Timestamp::now());
                let fork = namespace.api.fork();
                let oracle = Context {
                    members: namespace.ctx.members.clone(),
                    fixed_time,
                    ..fixture::context(fork.client())
                };
                (namespace.reconcile)(&oracle).await.ok();
                (namespace.reconcile)(&Context { fixed_time, ..namespace.ctx.clone() }).await.ok();

                let (expected, actual) = (changes(&fork), changes(&namespace.api));
                if late != 0 && actual.is_empty() {
                    delayed += expected.len();
                } else {
                    assert_eq!(actual, expected, "seed {seed}, step {step}, {}", namespace.path);
                    made += actual.len();
                }
                namespace.round().await;
            }
        }
    }
    assert!(delayed > 0 && made > 0);
}

#[tokio::test]
async fn an_unchanged_resource_causes_no_requests_and_a_changed_secret_is_noticed() {
    let backup = json!({"s3": {"bucket": "backups", "secretRef": {"name": "s3"}}});
    for namespace in Namespace::of_each_kind(&json!({"tls": {"enabled": true}, "backup": backup})).await {
        namespace.settle().await;
        namespace.operate().await;
        let (settings, requests) = (namespace.file("backup-options.json"), namespace.api.state().requests);
        namespace.operate().await;
        assert_eq!(namespace.api.state().requests, requests, "{}", namespace.path);
        namespace
            .api
            .edit(&format!("{CORE}/secrets/s3"), |it| it["data"]["AWS_ACCESS_KEY_ID"] = json!("Yg=="));
        namespace.operate().await;
        assert_ne!(namespace.file("backup-options.json"), settings);
    }
}

#[tokio::test]
async fn no_answer_is_kept_that_a_watch_may_have_outdated() {
    let Namespace { api, ctx, .. } = Namespace::new::<SyncClusters>(json!({})).await;
    let secret: Secret = serde_json::from_value(api.get(&format!("{CORE}/secrets/s3")).unwrap()).unwrap();
    let report = |item| ctx.cache.follow::<Secret>("secrets", Coverage::All, &item);
    let is_live = async || {
        let before = api.state().requests;
        store::get::<Secret>(&ctx.cached().unwrap(), "default", "s3").await.unwrap();
        api.state().requests > before
    };
    // The change is reported while the request is under way.
    futures::future::join(is_live(), async { report(Ok(Event::Apply(secret))) }).await;
    assert_eq!([is_live().await, is_live().await], [true, false]);
    report(Err(watcher::Error::NoResourceVersion));
    assert_eq!([is_live().await, is_live().await], [true, false]);
    report(Ok(Event::Init));
    assert_eq!([is_live().await, is_live().await], [true, true]);
}
