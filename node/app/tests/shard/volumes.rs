//! Volumes that are used again, with other settings or in another namespace.

use quartet_test_support::{until, until_true};
use serde_json::{Value, json};

use super::cluster::{Cluster, Layout, connect};

fn restart_router(cluster: &mut Cluster, shards: u16) {
    let path = cluster.folder.path().join("sharding.json");
    let mut settings: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    settings["shards"] = json!(shards);
    cluster.routers[0].process.kill();
    std::fs::write(path, settings.to_string()).unwrap();
    cluster.routers[0].process.start();
}

#[tokio::test(flavor = "multi_thread")]
async fn volumes_record_their_shards_and_a_router_with_fewer_serves_nobody() {
    let tables = serde_json::from_value(json!([{"table": "data", "column": "id", "hash": {}}])).unwrap();
    let mode = quartet_client::database::Mode::Async;
    let mut cluster = Cluster::start(Layout { shards: vec![1, 1], tables, mode, ..Layout::default() }).await;
    let (file, record) = (cluster.folder.path().join("shards.json"), json!({"serving": {"shards": 2}}));
    std::fs::write(&file, record.to_string()).unwrap();
    cluster.session().await.batch_execute("INSERT INTO data SELECT generate_series(1, 100)").await.unwrap();

    restart_router(&mut cluster, 1);
    let problem =
        until("the problem is reported", async || cluster.shards[0][0].report().await?.schema_error).await;
    assert!(problem.contains("spec.shards: 2"), "{problem}");
    assert!(connect(&cluster.ports()).await.is_none());
    restart_router(&mut cluster, 2);
    let count =
        async || connect(&cluster.ports()).await?.query_one("SELECT count(*) FROM data", &[]).await.ok();
    assert_eq!(until("the rows are counted", count).await.get::<_, i64>(0), 100);
    let is_solved = async || cluster.shards[0][0].report().await.is_some_and(|it| it.schema_error.is_none());
    until_true("the problem is gone", is_solved).await;

    let instance = &mut cluster.shards[1][0];
    assert_eq!(until("the record is saved", async || instance.contents().await?.record).await, record);
    std::fs::remove_file(file).unwrap();
    let mark = cluster.folder.path().join("passwords/quartet.namespace");
    std::fs::write(&mark, "original").unwrap();
    let variables = [("QUARTET_EXAMINE", "true"), ("QUARTET_MEMBER_NAMESPACE", "copy")];
    instance.process.command.envs(variables).env("QUARTET_MOUNTS", cluster.folder.path());
    instance.start();
    until_true("the copy waits", async || instance.process.output().contains("from another namespace")).await;
    assert_eq!(instance.contents().await, None);
    std::fs::write(&mark, "copy").unwrap();
    let found = until("the volume is examined", async || instance.contents().await).await;
    assert_eq!((found.record, found.version.is_some()), (Some(record), true));
    assert_eq!(instance.report().await, None, "no manager runs");
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_memory_is_cleared_before_each_start_of_the_server() {
    let mut cluster = Cluster::new(&Layout { shards: vec![1], ..Layout::default() });
    let memory = tempfile::tempdir().unwrap();
    let leftover = memory.path().join("PostgreSQL.1");
    std::fs::write(&leftover, "").unwrap();
    cluster.shards[0][0].process.command.env("QUARTET_SHARED_MEMORY", memory.path());
    cluster.start_all().await;
    assert!(!leftover.exists());

    std::fs::write(&leftover, "").unwrap();
    cluster.session().await.batch_execute("INSERT INTO data VALUES (1)").await.unwrap();
    assert!(leftover.exists(), "a running server needs its files");

    cluster.shards[0][0].kill_server();
    until_true("the server is back", async || cluster.shards[0][0].serves().await).await;
    assert!(!leftover.exists());
}
