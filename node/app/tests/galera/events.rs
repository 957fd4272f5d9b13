//! Scheduled events keep their status when other members alter them.

use futures::future::join_all;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use quartet_security::Mode;
use quartet_test_support::{random, sized, until_true};

use super::member::{Cluster, Shape, Spec};

const SPEC: Spec = Spec { init_sql: "", users: &["app"], password: "secret", revision: 1 };
const MEMBERS: usize = 3;

#[tokio::test(flavor = "multi_thread")]
async fn an_event_keeps_its_last_status_when_another_member_alters_it_at_once() {
    let (cluster, mut clients) = start().await;
    let mut random = random();

    clients[0].query_drop("CREATE EVENT changed ON SCHEDULE EVERY 1 DAY DO DO 1").await.unwrap();
    for round in 0..sized(4, 40) {
        let is_enabled = round % 2 == 1;
        let status = if is_enabled { "ENABLE" } else { "DISABLE" };
        let first = random.usize(..MEMBERS);
        let second = (first + random.usize(1..MEMBERS)) % MEMBERS;

        // The manager repairs events in the order of their names, so it has decided on `changed` when this one runs.
        let fresh = format!("fresh{round}");
        for (member, statement) in [
            (first, format!("ALTER EVENT changed {status}")),
            (second, "ALTER EVENT changed ON SCHEDULE EVERY 2 DAY".to_owned()),
            (first, format!("CREATE EVENT {fresh} ON SCHEDULE EVERY 1 DAY DO DO 1")),
            (second, format!("ALTER EVENT {fresh} ON SCHEDULE EVERY 2 DAY")),
        ] {
            clients[member].query_drop(statement).await.unwrap();
        }

        until_true("the new event runs", async || runners(&cluster, &fresh).await == 1).await;
        assert_eq!(runners(&cluster, "changed").await, usize::from(is_enabled), "round {round}");
    }
    assert_eq!(cluster.expulsions(), 0);
}

/// Each member records the changes of all events first, so these statements write the same records.
#[tokio::test(flavor = "multi_thread")]
async fn all_members_can_alter_events_at_the_same_time() {
    let (cluster, mut clients) = start().await;

    let changes = clients.iter_mut().enumerate().map(async |(member, client)| {
        client.query_drop(format!("CREATE EVENT own{member} ON SCHEDULE EVERY 1 DAY DO DO 1")).await.unwrap();
        for _ in 0..sized(10, 100) {
            for status in ["DISABLE", "ENABLE"] {
                client.query_drop(format!("ALTER EVENT own{member} {status}")).await.unwrap();
            }
        }
    });
    join_all(changes).await;

    for member in 0..MEMBERS {
        assert_eq!(runners(&cluster, &format!("own{member}")).await, 1, "event of member {member}");
    }
    assert_eq!(cluster.expulsions(), 0);
}

/// Returns the cluster, and a connection to each member.
async fn start() -> (Cluster, Vec<Conn>) {
    let mut cluster = Cluster::new(Shape { members: MEMBERS, sst: "rsync", tls: Mode::Off }, &SPEC).await;
    cluster.start_all().await;

    let mut clients = Vec::new();
    for member in 0..MEMBERS {
        cluster.takes_clients(member).await;
        clients.push(cluster.connect(member, "app", SPEC.password).await.unwrap());
    }
    (cluster, clients)
}

async fn runners(cluster: &Cluster, event: &str) -> usize {
    let query = format!("SELECT name FROM mysql.event WHERE name = '{event}' AND status = 'ENABLED'");
    let mut count = 0;
    for member in 0..MEMBERS {
        count += cluster.rows(member, &query).await.len();
    }
    count
}
