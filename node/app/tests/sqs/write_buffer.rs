//! The example `examples/write-buffer`.

use std::ops::Range;
use std::process::Command;

use quartet_test_support::installed::{python, run, tests_folder};
use quartet_test_support::{Cluster, Process, Server, until_true};

#[tokio::test]
async fn orders_are_accepted_while_the_database_is_down_and_each_is_stored_once() {
    let folder = tests_folder("../../../examples/write-buffer");
    let python = python(&folder);
    let mut database =
        Server::product(&std::fs::read_to_string(folder.join("shardeddatabase.yaml")).unwrap());
    let cluster = Cluster::start(&["sync"]).await;
    let url = format!("postgresql://app:app@127.0.0.1:{}/app", database.port);
    let orders = |action: &str| {
        let mut command = Command::new(&python);
        command.arg(folder.join("orders.py")).arg(action).env_clear().env("HOME", cluster.folder()).envs([
            ("QUEUE_ENDPOINT", cluster.url(0).as_str()),
            ("DATABASE_URL", &url),
            ("AWS_DEFAULT_REGION", "us-east-1"),
            ("AWS_ACCESS_KEY_ID", "any"),
            ("AWS_SECRET_ACCESS_KEY", "any"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ]);
        command
    };
    let accept = |ids: Range<u32>| run(orders("accept").args(ids.map(|id| format!("{id}=item {id}"))));
    let has_at_most = async |count| {
        cluster.sync(1).queue("orders").await.is_ok_and(|queue| queue.ready + queue.in_flight <= count)
    };

    accept(0..200);
    let mut worker = Process::logged(orders("store"), cluster.folder().join("worker.log"));
    worker.start();
    until_true("the worker stores orders", async || has_at_most(190).await).await;
    database.process.kill();
    // The shop repeats some.
    accept(150..400);
    assert!(!has_at_most(249).await);
    database.process.start();
    until_true("the worker goes on", async || has_at_most(200).await).await;
    worker.start();
    until_true("the queue is empty", async || has_at_most(0).await).await;

    let rows = run(Command::new("psql").args([&url, "-XAtc", "SELECT id, item FROM orders ORDER BY id"]));
    assert!(rows.lines().eq((0..400).map(|id| format!("{id}|item {id}"))), "{rows}");
}
