//! The work queue of one kind. The number of concurrent reconciliations is limited, and each object is reconciled by
//! only one at a time.

pub(crate) mod slots;

use std::{convert::Infallible, sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use kube::{
    Api, Resource, ResourceExt,
    core::PartialObjectMeta,
    runtime::{
        WatchStreamExt,
        controller::{self, Action, ReconcileRequest},
        reflector::{self, ObjectRef, Store},
        watcher::{Event, watcher},
    },
};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;
use uuid::Uuid;

use self::slots::Slots;
use crate::{
    failure::{Class, Failure},
    kinds::Controller,
    kube::{
        Context,
        backoff::Backoff,
        cache::Coverage,
        watch::{Touched, watching},
    },
    metrics::Metrics,
    reconcile::{self, Kind},
};

/// Maximum interval between reconciliations, even without changes.
const RESYNC: Duration = Duration::from_mins(10);
/// Timeout of a reconciliation. It is cancelled and retried.
const DEADLINE: Duration = Duration::from_secs(90);
/// Changes within this time cause one reconciliation. It is short, because edits of children by others must be reverted
/// soon.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// The metrics of a deleted resource remain for at most this long.
const PRUNE_INTERVAL: Duration = Duration::from_secs(5);

type Watched<K> = PartialObjectMeta<<K as Kind>::Resource>;

/// Runs until stopped, then waits for running reconciliations.
pub async fn run<K: Kind>(with: Controller) {
    let Controller { context: ctx, scope, concurrency, touched, stop } = with;
    let api: Api<Watched<K>> = if scope.is_empty() {
        Api::all(ctx.client.clone())
    } else {
        Api::namespaced(ctx.client.clone(), &scope)
    };
    let (store, writer) = reflector::store::<Watched<K>>();
    let metrics = Arc::clone(&ctx.metrics);
    let pruning = prune_metrics::<K>(Arc::clone(&metrics), store.clone());
    let worker = Arc::new(Worker {
        ctx,
        backoff: Backoff::default(),
        slots: Slots::new(concurrency),
        stop: stop.clone(),
    });
    let (notified, known) = (Arc::clone(&worker), store.clone());
    let own = watcher(api, watching())
        .inspect(move |item| {
            notified.ctx.cache.follow(&K::Resource::plural(&()), Coverage::All, item);
            match item {
                Ok(Event::Delete(object)) => notified.slots.forget(&key(object)),
                Ok(Event::Apply(object)) => {
                    let before = known.get(&ObjectRef::from_obj(object));
                    if before.is_none_or(|it| it.metadata.generation != object.metadata.generation) {
                        notified.slots.mark_urgent(&key(object));
                    }
                }
                _ => {}
            }
        })
        .inspect_err(move |error| {
            metrics.watch_failed();
            tracing::warn!(%error, kind = K::LABEL, "watch interrupted");
        })
        .default_backoff()
        .modify(|object| (object.metadata.managed_fields, object.metadata.annotations) = (None, None))
        .reflect(writer)
        .touched_objects()
        .map_ok(|object| ReconcileRequest::from(ObjectRef::from_obj(&object)));
    // Reported by the watches of children.
    let children = stream::unfold(touched, |mut touched| async move {
        let Touched { namespace, name } = touched.recv().await?;
        Some((ObjectRef::new(&name).within(&namespace), touched))
    });
    let (slots, known) = (Arc::clone(&worker.slots), store.clone());
    let children = children.map(move |parent| {
        if let Some(object) = known.get(&parent) {
            slots.mark_urgent(&key(&*object));
        }
        Ok(ReconcileRequest::from(parent))
    });
    let requests = stream::select(own.boxed(), children.boxed()).take_until(stop.cancelled_owned()).boxed();
    let config = controller::Config::default().debounce(DEBOUNCE);
    controller::applier(
        |object: Arc<Watched<K>>, worker: Arc<Worker>| {
            async move { Ok::<_, Infallible>(Action::requeue(worker.reconcile::<K>(&object).await)) }.boxed()
        },
        |_, _, _| Action::await_change(),
        worker,
        store,
        requests,
        config,
    )
    // It never ends, and runs as long as the queue.
    .take_until(pruning)
    // These errors come from the queue (logged above) or from deleted objects.
    .for_each(|_| std::future::ready(()))
    .await;
}

/// Deleted resources are not reconciled. Their events would not be enough either: an interrupted watch misses some, and a
/// reconciliation that still runs exports the series again.
async fn prune_metrics<K: Kind>(metrics: Arc<Metrics>, store: Store<Watched<K>>) -> Infallible {
    loop {
        sleep(PRUNE_INTERVAL).await;
        metrics.retain(K::LABEL, |namespace, name| {
            let object = store.get(&ObjectRef::new(name).within(namespace));
            object.is_some_and(|object| object.metadata.deletion_timestamp.is_none())
        });
    }
}

fn key(object: &impl ResourceExt) -> String {
    format!("{}/{}", object.namespace().unwrap_or_default(), object.name_any())
}

struct Worker {
    ctx: Context,
    backoff: Backoff,
    slots: Arc<Slots>,
    stop: CancellationToken,
}

impl Worker {
    /// Reconciles once. Returns the delay until the next reconciliation.
    async fn reconcile<K: Kind>(&self, object: &Watched<K>) -> Duration {
        let (namespace, name) = (object.namespace().unwrap_or_default(), object.name_any());
        let key = key(object);
        let span = tracing::info_span!("reconcile", kind = K::LABEL, namespace, name);
        let attempt = async {
            if self.stop.is_cancelled() {
                RESYNC
            } else {
                Box::pin(self.attempt::<K>(&key, &namespace, &name)).await
            }
        };
        self.slots.run(&key, attempt).instrument(span).await
    }

    async fn attempt<K: Kind>(&self, key: &str, namespace: &str, name: &str) -> Duration {
        let start = Instant::now();
        let done = match timeout(DEADLINE, reconcile::reconcile::<K>(&self.ctx, namespace, name)).await {
            Ok(done) => done,
            Err(elapsed) => Err(Failure::caused(Class::Transient, "reconcile", elapsed)),
        };
        let (failure, recheck_after, refused) = match done {
            Ok(done) => (done.failure, done.recheck_after, done.refused),
            Err(failure) => (Some(failure), None, false),
        };
        let outcome = match (&failure, refused) {
            (Some(failure), _) => failure.class.as_str(),
            (None, true) => "Refused",
            (None, false) => "Done",
        };
        self.ctx.metrics.count_reconciliation(K::LABEL, outcome, start.elapsed());
        let Some(failure) = failure else {
            self.backoff.succeeded(key);
            return recheck_after.unwrap_or(RESYNC).min(RESYNC);
        };
        let wait = self.backoff.failed(key, failure.class, random());
        let error = failure.chain();
        match failure.class {
            Class::Conflict => tracing::debug!(error, ?wait, "conflict, retrying"),
            class => tracing::warn!(error, class = class.as_str(), ?wait, "reconciliation failed"),
        }
        recheck_after.map_or(wait, |soon| wait.min(soon))
    }
}

/// A random number between 0 and 1.
fn random() -> f64 {
    let (_, low) = Uuid::new_v4().as_u64_pair();
    // 32 bits fit into an f64 exactly. The upper bits of this half contain the UUID's variant.
    f64::from(u32::try_from(low & u64::from(u32::MAX)).unwrap_or(0)) / f64::from(u32::MAX)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::sync_cluster::SyncClusters;

    #[tokio::test(start_paused = true)]
    async fn the_series_of_deleted_resources_go() {
        let (store, mut writer) = reflector::store::<Watched<SyncClusters>>();
        for (name, deleted_at) in [("kept", None), ("terminating", Some("2026-01-01T00:00:00Z"))] {
            let object =
                json!({"metadata": {"namespace": "shop", "name": name, "deletionTimestamp": deleted_at}});
            writer.apply_watcher_event(&Event::Apply(serde_json::from_value(object).unwrap()));
        }

        let metrics = Arc::<Metrics>::default();
        let resources = [
            (SyncClusters::LABEL, "shop", "kept", true),
            (SyncClusters::LABEL, "shop", "terminating", false),
            (SyncClusters::LABEL, "shop", "deleted", false),
            (SyncClusters::LABEL, "other", "kept", false),
            ("another", "shop", "deleted", true),
        ];
        for (kind, namespace, name, _) in resources {
            metrics.set_conditions(kind, namespace, name, &json!([{"type": "Ready"}]));
            metrics.set_backed_up(kind, namespace, name, Some((false, 0)));
        }

        let pruning = prune_metrics::<SyncClusters>(Arc::clone(&metrics), store);
        timeout(Duration::from_secs(30), pruning).await.unwrap_err();

        let text = metrics.text().unwrap();
        for (kind, namespace, name, stays) in resources {
            let labels = format!(r#"kind="{kind}",resource_namespace="{namespace}",resource="{name}""#);
            assert_eq!(text.contains(&labels), stays, "{labels}: {text}");
        }
    }
}
