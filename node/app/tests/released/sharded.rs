//! ShardedDatabase: the shards with their schema `quartet`, and the topology.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;

use quartet_client::sharding::Settings;
use quartet_test_support::sharded::{Layout, PASSWORD, TOKEN};
use quartet_test_support::{Place, Process, Signal, loopback, node, server_folder, until, until_true};
use quartet_topology::client::{Access, TopologyClient};
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use super::archive::{Archive, CLIENT_PORT, HTTP_PORT, ITEMS, Unpacked};
use crate::bucket::{Server, choose, set_restore};

pub(super) const PROGRAMS: &str = "/usr/lib/postgresql/15/bin";
/// The ports of the first instance in `write`: for PostgreSQL, probes and the operator.
const INSTANCE_PORTS: [u16; 3] = [31050, 31060, 31070];
const TABLES: usize = 7;
/// Every accepted member of the topology supports this level, so a leader need not wait for the others.
const LEVEL_WITH_A_MEMBER_DOWN: u32 = 1;
const LEVEL: u32 = 2;
/// Routers upgrade the schema `quartet` at least to this version.
const SCHEMA_VERSION: u32 = 10;

#[tokio::test(flavor = "multi_thread")]
async fn volumes_have_all_rows_and_the_topology_gets_todays_level() {
    for archive in Archive::find("sharded", &["663fc257"]) {
        let volumes = archive.volumes().await;
        fs::write(volumes.path("token"), TOKEN).unwrap();
        let mut routers = [0, 1, 2].map(|ordinal| router(&volumes, ordinal));
        // Dropped first, because a primary needs its lease to shut down cleanly.
        let mut instances = instances(&volumes);

        routers[0].start();
        routers[1].start();
        instances.iter_mut().for_each(start_manager);
        await_level(&volumes, LEVEL_WITH_A_MEMBER_DOWN).await;
        let session = connect(volumes.port(CLIENT_PORT), "app").await;
        check_rows(&volumes, &session).await;

        routers[2].start();
        await_level(&volumes, LEVEL).await;
        let session = connect(volumes.port(CLIENT_PORT + 2), "app").await;
        await_schema_upgrade(&session).await;
        session.batch_execute("ALTER TABLE by_number ADD note text").await.unwrap();
        check_rows(&volumes, &session).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_and_archived_wal_have_all_rows() {
    let server = Server::start().await;
    for backups in Archive::find("sharded", &["10a591e6"]).iter().filter_map(Archive::backups) {
        let restore = backups.upload(&server, "shardeddatabase").await;
        let Settings { shards, tables, .. } = sharding(&backups);
        let shards = vec![1; shards.into()];
        let layout = Layout { shards, tables, reference_tables: vec!["copied"], ..Layout::default() };
        let folder = server_folder();
        let (mut routers, mut shards) = layout.prepare(&Place::of_test(folder.path()));
        set_restore(folder.path(), &restore);

        let router = &mut routers[0];
        router.process.command.env("QUARTET_POSTGRES_VERSION", "15");
        router.process.start();
        let chosen = choose(&router.admin(), folder.path(), &restore).await.unwrap();
        assert_eq!(chosen.backup, backups.last_backup());
        for manager in shards.iter_mut().flatten() {
            start_manager(&mut manager.process);
        }

        check_rows(&backups, &connect(loopback(router.port), PASSWORD).await).await;
    }
}

fn start_manager(manager: &mut Process) {
    manager.command.env("QUARTET_POSTGRES_BIN", PROGRAMS).env("QUARTET_DRAIN_TIMEOUT", "1s");
    // With this signal, the manager stops its server.
    manager.kill_signal = Signal::TERM;
    manager.start();
}

fn sharding(written: &Unpacked) -> Settings {
    serde_json::from_slice(&fs::read(written.path("sharding.json")).unwrap()).unwrap()
}

fn router(volumes: &Unpacked, ordinal: u16) -> Process {
    let postgres = format!("--postgres={}", volumes.port(CLIENT_PORT + ordinal));
    let files = ["--settings=sharding.json", "--passwords=passwords", "--topology-token-file=token"];
    volumes.member(&[&["router", &postgres][..], &files].concat(), ordinal)
}

/// One for each folder `shard-ID`. They do not run yet.
fn instances(volumes: &Unpacked) -> Vec<Process> {
    let mut instances = Vec::new();
    for entry in fs::read_dir(volumes.folder()).unwrap().collect::<Vec<_>>() {
        let data = entry.unwrap().path();
        let name = data.file_name().unwrap().to_str().unwrap();
        let Some(id) = name.strip_prefix("shard-") else { continue };
        let number = id.parse::<u16>().unwrap() % 10;
        let [listen, http, admin] = INSTANCE_PORTS.map(|first| volumes.port(first + number));

        let mut command = node();
        command.current_dir(volumes.folder());
        command.args(["postgres", "--id=0", "--shard", id, "--data"]).arg(&data);
        command.arg("--run-dir").arg(volumes.path(&format!("run-{id}")));
        command.args(["--settings=database.json", "--passwords=passwords", "--admin-token-file=token"]);
        for (flag, address) in [("address", listen), ("listen", listen), ("http", http), ("admin", admin)] {
            command.arg(format!("--{flag}={address}"));
        }

        instances.push(Process::logged(command, data.with_extension("log")));
    }
    instances
}

async fn await_level(volumes: &Unpacked, level: u32) {
    let members = [0, 1].map(|ordinal| volumes.port(HTTP_PORT + ordinal).to_string()).into();
    let access = Access { members, token: TOKEN.into() };
    let client = TopologyClient::new().unwrap();
    let reached = async || client.overview(&access).await.ok().filter(|overview| overview.level >= level);
    until(&format!("the topology has level {level}"), reached).await;
}

async fn await_schema_upgrade(client: &Client) {
    until_true("the schema is upgraded", async || {
        let comment = values(client, "SELECT obj_description('quartet'::regnamespace, 'pg_namespace')").await;
        comment.first().is_some_and(|version| version.parse::<u32>().unwrap() >= SCHEMA_VERSION)
    })
    .await;
}

/// Waits until all shards serve.
pub(super) async fn connect(router: SocketAddr, password: &str) -> Client {
    let url = format!("postgresql://app:{password}@{router}/app");
    until("the shards serve", async || {
        let (client, connection) = tokio_postgres::connect(&url, NoTls).await.ok()?;
        tokio::spawn(connection);
        client.simple_query("SELECT FROM by_number").await.ok()?;
        Some(client)
    })
    .await
}

/// A statement with a key goes to one shard, so it finds the row only where the released router has put it.
pub(super) async fn check_rows(written: &Unpacked, client: &Client) {
    let rows = written.acknowledged("rows").unwrap();
    assert_eq!(rows.lines().count(), TABLES * ITEMS);

    let mut tables = BTreeSet::new();
    for row in rows.lines() {
        let [table, key, number] = row.split('|').collect::<Vec<_>>()[..] else { panic!("{row}") };
        tables.insert(table);
        let insert = format!(
            "INSERT INTO {table} (key, number) VALUES ('{key}', {number}), ('{key}', -{number}) \
             ON CONFLICT DO NOTHING"
        );
        let select =
            format!("SELECT number FROM {table} WHERE key = '{key}' AND abs(number) = {number} ORDER BY 1");

        assert_eq!(values(client, &select).await, [number], "{select}");
        client.simple_query(&insert).await.unwrap();
        assert_eq!(values(client, &select).await, [&format!("-{number}"), number], "{select}");
    }

    // All shards have each row of the reference table.
    let joined = "SELECT count(*) FROM by_uuid JOIN copied USING (number)";
    assert_eq!(values(client, joined).await, [(2 * ITEMS).to_string()]);

    for table in tables {
        client.simple_query(&format!("DELETE FROM {table} WHERE number < 0")).await.unwrap();
        let count = format!("SELECT count(*) FROM {table}");
        assert_eq!(values(client, &count).await, [ITEMS.to_string()], "{table}");
    }
}

async fn values(client: &Client, query: &str) -> Vec<String> {
    let first = |message| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    };
    client.simple_query(query).await.unwrap().into_iter().filter_map(first).collect()
}
