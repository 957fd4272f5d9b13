//! The example for users' own SQL metrics, with the real postgres_exporter.

use std::process::Command;

use quartet_test_support::{Process, Server, free_port, loopback};
use serde::Deserialize;
use serde_json::Value;

use super::{sum, values};

const EXAMPLE: &str = include_str!("../../../../../examples/monitoring/sql-metrics.yaml");
const DATABASE: &str = r#"
kind: ShardedDatabase
metadata: {name: store}
spec:
  shards: 2
  replicasPerShard: 0
  databases: [{name: app, initSql: "CREATE TABLE data (id bigint PRIMARY KEY, value text)"}]
  sharding: [{table: data, column: id, range: [{shard: 0, from: 1, to: 6}, {shard: 1, from: 6}]}]
  users: [{name: app, database: app}, {name: metrics, database: app, access: readOnly, monitor: true}]
"#;

/// Runs the example's first container. Returns it with its address.
fn start_exporter(database: &Server) -> (Process, String) {
    let documents = serde_norway::Deserializer::from_str(EXAMPLE);
    let objects: Vec<_> = documents.map(|document| Value::deserialize(document).unwrap()).collect();
    let folder = database.folder.path();
    std::fs::write(folder.join("queries.yaml"), objects[0]["data"]["queries.yaml"].as_str().unwrap())
        .unwrap();

    let address = loopback(free_port()).to_string();
    let mut command = Command::new("prometheus-postgres-exporter");
    command.current_dir(folder).arg(format!("--web.listen-address={address}"));

    let container = &objects[1]["spec"]["template"]["spec"]["containers"][0];
    for argument in container["args"].as_array().unwrap() {
        command.arg(argument.as_str().unwrap().replace("/etc/exporter/", ""));
    }
    for variable in container["env"].as_array().unwrap() {
        // In `dev`, a user's password is its name.
        let value = variable["value"].as_str().unwrap_or("metrics");
        let value = value.replace("store:5432", &loopback(database.port).to_string());
        command.env(variable["name"].as_str().unwrap(), value);
    }

    let mut exporter = Process::logged(command, folder.join("exporter.log"));
    assert!(exporter.start_until("Listening on"));
    (exporter, address)
}

#[tokio::test]
async fn the_example_exports_queries_over_all_shards_and_nothing_of_only_one() {
    let database = Server::product(DATABASE);
    let uri = format!("postgresql://app:app@{}/app", loopback(database.port));
    let (client, connection) = tokio_postgres::connect(&uri, tokio_postgres::NoTls).await.unwrap();
    tokio::spawn(connection);
    client.batch_execute("INSERT INTO data VALUES (1, 'a'), (7, NULL), (8, 'c')").await.unwrap();

    let (_exporter, address) = start_exporter(&database);
    let answer =
        quartet_client::http().build().unwrap().get(format!("http://{address}/metrics")).send().await;
    let metrics = answer.unwrap().text().await.unwrap();

    let counts = ["app_data_rows", "app_data_rows_without_value", "pg_exporter_last_scrape_error"];
    assert_eq!(counts.map(|name| sum(&metrics, name)), [3, 1, 0]);
    assert_eq!(values(&metrics, "app_table_size_bytes").count(), 2);

    let mut built_in = metrics.lines().filter(|line| line.starts_with("pg_"));
    assert!(built_in.all(|line| line.starts_with("pg_exporter_") || line == "pg_up 1"), "{metrics}");
}
