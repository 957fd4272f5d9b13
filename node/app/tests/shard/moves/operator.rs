//! The operator's part in a move: the routers' settings, and the new instances.

use std::time::Instant;

use quartet_client::moves::{Phase, shard_id};
use quartet_test_support::{WAIT_TIMEOUT, until};
use quartet_topology::moves::Moves;
use serde_json::{Value, json};

use crate::shard::cluster::Cluster;
use crate::shard::instance::Instance;

pub(crate) struct Move<'a> {
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) new: Vec<Vec<Instance>>,
    pub(crate) generation: u32,
    layout: Value,
}

impl<'a> Move<'a> {
    /// The new shards have as many instances as the old shard 0. They do not run yet.
    pub(crate) fn ask(cluster: &'a mut Cluster, generation: u32, mut layout: Value) -> Self {
        layout["generation"] = generation.into();
        let (folder, shards) =
            (cluster.folder.path(), serde_json::from_value(layout["shards"].clone()).unwrap());
        let shard = |number| {
            let id = shard_id(generation, number) as usize;
            std::fs::copy(folder.join("database-0.json"), folder.join(format!("database-{id}.json")))
                .unwrap();
            (0..cluster.shards[0].len()).map(|ordinal| Instance::new(folder, id, ordinal)).collect()
        };
        let asked = Self { new: (0..shards).map(shard).collect(), cluster, generation, layout };
        set(asked.cluster, &json!({"next": asked.layout, "canceled": false}));
        asked
    }

    pub(crate) fn create(mut self) -> Self {
        self.new.iter_mut().flatten().for_each(Instance::start);
        self
    }

    pub(crate) fn cancel(&self) {
        set(self.cluster, &json!({"canceled": true}));
    }

    /// Asks without a pause during a hold, whose steps are short.
    pub(crate) async fn until(&self, holds: impl Fn(&Moves) -> bool) -> Moves {
        let began = Instant::now();
        loop {
            let moves = Moves::parse(
                &until("the topology answers", async || self.cluster.all_shards().await).await.moves,
            )
            .unwrap();
            let is_current = moves.generation == self.generation;
            if is_current && holds(&moves) {
                return moves;
            }
            assert!(began.elapsed() < 5 * WAIT_TIMEOUT, "{moves:?}");
            if !moves.held {
                quartet_test_support::pause().await;
            }
        }
    }

    /// Returns whether the new shards serve. The others are stopped.
    pub(crate) async fn end(self, is_canceled: bool) -> bool {
        let end =
            self.until(|it| !it.is_under_way() || !is_canceled && it.progress.phase <= Phase::Blocked).await;
        assert!(!end.is_under_way(), "{end:?}");
        let (layout, is_done) = (&self.layout, end.progress.phase == Phase::Done);
        if is_done {
            set(
                self.cluster,
                &json!({
                    "generation": self.generation, "next": null,
                    "shards": layout["shards"], "tables": layout["sharding"], "referenceTables": layout["referenceTables"],
                }),
            );
            self.cluster.shards = self.new;
        } else {
            set(self.cluster, &json!({"next": null}));
        }
        self.cluster.streaming().await;
        let traces = "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical' UNION ALL SELECT pubname FROM pg_publication WHERE pubname ~ 'move' \
            UNION ALL SELECT subname FROM pg_subscription UNION ALL SELECT rolname FROM pg_roles WHERE rolname ~ 'move' \
            UNION ALL SELECT tgname FROM pg_trigger WHERE tgname ~ 'move' UNION ALL SELECT evtname FROM pg_event_trigger WHERE evtname ~ 'move_(start|drop|end)'";
        for instance in self.cluster.shards.iter().flatten() {
            until("the move has left nothing", async || {
                instance.superuser().await?.query(traces, &[]).await.ok().filter(Vec::is_empty)
            })
            .await;
        }
        is_done
    }
}

/// Until it is dropped, this session looks like a router with an open transaction. So a move stays in `Comparing`.
pub(crate) async fn hold_back(cluster: &Cluster) -> tokio_postgres::Client {
    let port = cluster.shards[0][cluster.primary(0).await].port;
    let uri = format!("postgresql://quartet:internal@127.0.0.1:{port}/postgres");
    let (client, connection) = tokio_postgres::connect(&uri, tokio_postgres::NoTls).await.unwrap();
    tokio::spawn(connection);
    client
        .batch_execute("SELECT pg_advisory_lock_shared(1903518066, generate_series(0, 100))")
        .await
        .unwrap();
    client
}

/// Changes fields of the routers' settings.
pub(crate) fn set(cluster: &Cluster, changes: &Value) {
    let file = cluster.folder.path().join("sharding.json");
    let mut settings: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    settings.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    std::fs::write(file.with_extension("new"), settings.to_string()).unwrap();
    std::fs::rename(file.with_extension("new"), file).unwrap();
}
