//! The example and the statements of `docs/sharded-database/extensions.md`. Needs Debian's `postgresql-15-postgis-3`.

use quartet_test_support::until;
use serde_json::{Value, json};

use super::backups::{KIND, begin, next_point, version, waiting};
use super::cluster::{Cluster, Layout, connect_as};
use super::users::edit;
use crate::bucket::{Server, back_up, set_target};

const EXAMPLE: &str = include_str!("../../../../examples/postgis/shardeddatabase.yaml");
const MANUAL: &str = include_str!("../../../../docs/sharded-database/extensions.md");

fn example(field: &str) -> Value {
    serde_norway::from_str::<Value>(EXAMPLE).unwrap()["spec"][field].take()
}

fn statement(verb: &str) -> &'static str {
    MANUAL.lines().find(|line| line.starts_with(verb)).unwrap()
}

fn layout(shards: [usize; 2]) -> Layout {
    Layout {
        shards: shards.into(),
        tables: serde_json::from_value(example("sharding")).unwrap(),
        ..Layout::default()
    }
}

fn set_databases(cluster: &Cluster) {
    for file in ["database-0.json", "database-1.json"] {
        edit(cluster, file, |settings| settings["databases"] = example("databases"));
    }
}

async fn nearest(cluster: &Cluster, password: &str) -> Vec<i64> {
    let session =
        until("the user logs in", async || connect_as("app", password, &cluster.ports()).await).await;
    session.query(statement("SELECT"), &[]).await.unwrap().iter().map(|row| row.get(0)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn places_on_two_shards_are_found_after_a_failover_and_a_restore() {
    let mut old = Cluster::new(&layout([1, 2]));
    set_databases(&old);
    let (server, ()) = tokio::join!(Server::start(), old.start_all());
    old.session().await.batch_execute(statement("INSERT")).await.unwrap();
    assert_eq!(nearest(&old, "secret").await, [10, 11, 9]);

    let target = server.target(KIND, "old");
    set_target(old.folder.path(), &target);
    back_up(&old.routers[0].admin(), &target).await.unwrap();

    let lost = old.primary(1).await;
    old.shards[1][lost].kill();
    old.successor(1, lost).await;
    assert_eq!(nearest(&old, "secret").await, [10, 11, 9]);
    let shift = "UPDATE places SET location = ST_Translate(location::geometry, 5, 0)";
    assert_eq!(old.session().await.execute(shift, &[]).await.unwrap(), 20);
    next_point(&old).await;

    let restore = server.restore(KIND, "latest");
    let mut new = waiting(&layout([1, 1]), &restore, &version(&old).await);
    drop(old);
    set_databases(&new);
    begin(&mut new, &restore).await.unwrap();
    assert_eq!(nearest(&new, "new").await, [5, 6, 4]);
    for shard in &new.shards {
        let primary = shard[0].superuser().await.unwrap();
        primary.query_one("SELECT FROM public.places HAVING count(*) BETWEEN 1 AND 19", &[]).await.unwrap();
    }

    an_extension_without_its_files_is_named(&new).await;
}

/// As after a restore with the standard image.
async fn an_extension_without_its_files_is_named(cluster: &Cluster) {
    let primary = &cluster.shards[0][0];
    let rename = "UPDATE pg_extension SET extname = 'absent' WHERE extname = 'postgis'";
    assert_eq!(primary.superuser().await.unwrap().execute(rename, &[]).await.unwrap(), 1);
    edit(cluster, "database-0.json", |settings| settings["databases"][0]["extensions"] = json!(["absent"]));

    let is_named = |error: &String| error.starts_with("extension absent of database app: this PostgreSQL");
    until("it is named", async || primary.report().await?.schema_error.filter(is_named)).await;
}
