//! A ShardedDatabase with three routers, and two shards with a replica each. Its client commits on both shards.

use std::net::SocketAddr;

use anyhow::Result;
use quartet_test_support::sharded::{Layout, Manager, PASSWORD, Router};
use quartet_test_support::{MEMBERS, Place, loopback};
use serde_json::json;
use tokio_postgres::NoTls;

use super::load::{Client, Load};
use super::member::Member;
use super::{Cluster, LIVE};

pub(super) fn start(place: &Place) -> Result<Cluster> {
    let layout = Layout {
        routers: MEMBERS,
        shards: vec![2, 2],
        init_sql: "CREATE TABLE items (id bigint PRIMARY KEY, value text)",
        tables: serde_json::from_value(json!([{"table": "items", "column": "id", "hash": {}}]))?,
        parameters: [].into(),
        ..Layout::default()
    };
    let (routers, shards) = layout.prepare(place);

    let sql: Vec<_> = routers.iter().map(|router| loopback(router.port)).collect();
    let start_router = |(id, router): (usize, Router)| {
        Ok(Member::start(format!("router-{id}"), router.process, place, router.data, router.http.parse()?))
    };
    let routers = routers.into_iter().enumerate().map(start_router).collect::<Result<_>>()?;
    let mut cluster = Cluster::new(routers, vec![Load::new::<tokio_postgres::Client>("postgresql", &sql)]);

    for (shard, managers) in shards.into_iter().enumerate() {
        for (id, Manager { process, data, http, .. }) in managers.into_iter().enumerate() {
            let members = if (shard, id) == (0, 0) { &mut cluster.kept } else { &mut cluster.killed };
            members.push(Member::start(format!("shard-{shard}-{id}"), process, place, data, loopback(http)));
        }
    }
    Ok(cluster)
}

impl Client for tokio_postgres::Client {
    async fn connect(address: SocketAddr) -> Result<Self> {
        let (client, connection) =
            tokio_postgres::connect(&format!("postgres://app:{PASSWORD}@{address}/app"), NoTls).await?;
        // It ends when the client is dropped.
        tokio::spawn(connection);
        Ok(client)
    }

    /// Each statement has a new text, also the prepared one.
    async fn churn(&mut self, number: u64) -> Result<()> {
        let old = number - LIVE;
        let changes = format!(
            "BEGIN; INSERT INTO items VALUES ({number}, repeat('x', 1000)) ON CONFLICT DO NOTHING;
             DELETE FROM items WHERE id <= {old}; COMMIT"
        );
        self.batch_execute(&changes).await?;
        self.query(&format!("SELECT count(*) FROM items WHERE id > {old}"), &[]).await?;
        Ok(())
    }
}
