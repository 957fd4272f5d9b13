//! The upgrade of a member's system tables.

use std::cell::Cell;

use mysql_async::prelude::Queryable;
use quartet_client::galera::MemberState;
use quartet_security::Mode;
use quartet_test_support::pause;

use super::member::{Cluster, Shape, Spec};

const NOTE: &str = "mysql/quartet.opt";

#[tokio::test(flavor = "multi_thread")]
async fn system_tables_are_upgraded_while_accounts_change() {
    let spec = Spec { init_sql: "DO 1", users: &["app"], password: "secret", revision: 1 };
    let mut cluster = Cluster::new(Shape { members: 2, sst: "mariabackup", tls: Mode::Off }, &spec).await;
    cluster.start(0);
    cluster.grant(MemberState::Empty).await;
    cluster.reaches(0, MemberState::Synced).await;
    // The second member receives tables of an unknown version.
    std::fs::remove_file(cluster.data(0).join(NOTE)).unwrap();
    cluster.start(1);
    let mut first = cluster.connect_as_manager(0).await;
    let is_over = Cell::new(false);
    let changing = async {
        let mut users = 0..;
        while !is_over.get() && !cluster.log(1).contains("the upgrade has failed") {
            if cluster.log(1).contains("upgrading the system tables") {
                let user = users.next().unwrap();
                first.query_drop(format!("CREATE USER a{user}, b{user}")).await.unwrap();
                first.query_drop(format!("GRANT SELECT ON shop.* TO a{user}")).await.unwrap();
                first.query_drop(format!("DROP USER b{user}")).await.unwrap();
            }
            pause().await;
        }
    };
    tokio::join!(changing, async {
        cluster.reaches(1, MemberState::Synced).await;
        is_over.set(true);
    });
    assert!(cluster.data(1).join(NOTE).exists(), "the upgrade has failed");
    let mut accounts = Vec::new();
    for mut connection in [first, cluster.connect_as_manager(1).await] {
        connection.query_drop("SET SESSION wsrep_sync_wait = 15").await.unwrap();
        let query = "SELECT User, Db FROM mysql.global_priv LEFT JOIN mysql.db USING (User) ORDER BY 1, 2";
        accounts.push(connection.query::<(String, Option<String>), _>(query).await.unwrap());
    }
    assert!(accounts[0].contains(&("a0".into(), Some("shop".into()))));
    assert_eq!(accounts[0], accounts[1]);
}
