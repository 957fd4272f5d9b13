//! Limits that are meant for applications. `QUARTET_POSTGRES_BIN` chooses another version of PostgreSQL.

use quartet_test_support::until;

use super::KIND;
use crate::bucket::{Server, back_up, set_target};
use crate::shard::cluster::{Cluster, Layout};

/// For all sessions of the superuser, as far as this version has them.
const LIMITS: &str = "DO $$ DECLARE it text; BEGIN
    FOR it IN SELECT name FROM pg_settings WHERE name ~ '^(statement|lock|transaction|idle.*session)_timeout$' LOOP
        EXECUTE format('ALTER ROLE quartet SET %I = 100', it);
    END LOOP;
    ALTER ROLE quartet SET default_transaction_read_only = on;
    ALTER DATABASE postgres SET role = app;
END $$";

#[tokio::test(flavor = "multi_thread")]
async fn settings_of_roles_and_databases_end_no_session_of_quartet() {
    let (server, mut cluster) = tokio::join!(Server::start(), Cluster::start(Layout::default()));
    let old = cluster.primary(0).await;
    cluster.shards[0][old].superuser().await.unwrap().batch_execute(LIMITS).await.unwrap();
    cluster.shards[0][old].kill();
    cluster.successor(0, old).await;
    cluster.shards[0][old].start();
    cluster.streaming().await;
    let create = "CREATE TABLE IF NOT EXISTS more (id int)";
    until(create, async || cluster.session().await.batch_execute(create).await.ok()).await;
    let target = server.target(KIND, "old");
    set_target(cluster.folder.path(), &target);
    back_up(&cluster.routers[0].admin(), &target).await.unwrap();
    let logs: String = cluster.shards[0].iter().map(|it| it.process.output()).collect();
    assert!(logs.contains("rewound to the primary"), "{logs}");
    for error in ["statement timeout", "session timeout", "transaction timeout", "read-only transaction"] {
        assert_eq!(logs.lines().find(|line| line.contains(error)), None);
    }
}
