//! A migration and transactions that use the shards in another order all succeed, as on one server.

use std::cell::Cell;

use futures::future::join_all;
use quartet_test_support::{sized, until_true};

use crate::fetching::lines;
use crate::sessions::{code, run, test};

const WAITS: &str = "EXISTS (SELECT FROM pg_locks WHERE NOT granted AND relation = 'data'::regclass)";

#[test]
fn a_migration_lets_a_transaction_pass_that_has_begun_on_a_later_shard() {
    test(async |cluster| {
        let (client, migrator) = (cluster.client().await, cluster.other_client().await);
        run(&client, "INSERT INTO data VALUES (1), (9); CREATE TABLE log (n int)").await;

        // The migration's transaction is the older one, and keeps its earlier work and its settings.
        run(&migrator, "BEGIN; SET LOCAL lock_timeout = '1h'; INSERT INTO log VALUES (1)").await;
        run(&client, "BEGIN; SELECT FROM data WHERE id = 9").await;
        let read = async {
            cluster.shards[1].until(WAITS).await;
            run(&client, "SELECT FROM data WHERE id = 1; COMMIT").await;
        };
        tokio::join!(run(&migrator, "ALTER TABLE data RENAME value TO note"), read);

        assert_eq!(lines(&migrator, "SHOW lock_timeout").await, ["1h"]);
        run(&migrator, "COMMIT").await;
        assert_eq!(lines(&client, "SELECT n FROM log, data WHERE note IS NULL").await, ["1", "1"]);
    });
}

#[test]
fn a_migration_that_is_tried_again_still_ends_at_its_timeout() {
    test(async |cluster| {
        let (client, migrator) = (cluster.client().await, cluster.client().await);
        run(&migrator, "SET lock_timeout = '3s'").await;
        run(&client, "BEGIN; SELECT FROM data WHERE id = 9").await;

        let read = async {
            cluster.shards[1].until(WAITS).await;
            run(&client, "SELECT FROM data WHERE id = 1").await;
        };
        let (altered, ()) = tokio::join!(migrator.batch_execute("ALTER TABLE data ADD more int"), read);
        assert_eq!(code(&altered.unwrap_err()), "55P03");
    });
}

#[test]
fn a_deadlock_on_the_locks_of_an_earlier_statement_ends_the_younger_transaction() {
    test(async |cluster| {
        let (client, migrator) = (cluster.client().await, cluster.other_client().await);
        run(&client, "INSERT INTO data VALUES (1), (9)").await;
        run(&client, "CREATE TABLE log (n int)").await;
        run(&migrator, "BEGIN; LOCK log").await;
        run(&client, "BEGIN; SELECT FROM data WHERE id = 9").await;

        let migration = run(&migrator, "ALTER TABLE data ADD more int; COMMIT");
        let (read, ()) = tokio::join!(client.batch_execute("TABLE log"), migration);
        assert_eq!(code(&read.unwrap_err()), "40P01");
    });
}

#[test]
fn migrations_beside_busy_clients_fail_nobody() {
    const CLIENTS: usize = 10;
    const MIGRATIONS: [&str; 5] = [
        "ALTER TABLE data ADD more# int",
        "BEGIN; CREATE INDEX index# ON data (value); COMMIT",
        "DROP INDEX index#",
        "BEGIN; LOCK data; ALTER TABLE data ALTER more# SET DEFAULT 1; COMMIT",
        "ALTER TABLE data ALTER more# TYPE bigint",
    ];

    test(async |cluster| {
        let migrator = cluster.client().await;
        run(&migrator, "INSERT INTO data VALUES (1, '0'), (9, '0')").await;
        let (commits, is_done) = (Cell::new(0), Cell::new(false));

        // They begin on either shard. Writers change both rows in one order, so they do not deadlock with each other.
        let clients = (0..CLIENTS).map(async |number| {
            let client = if number % 2 == 0 { cluster.client().await } else { cluster.other_client().await };
            let steps = match number % 5 {
                0 => [9, 1].map(|id| format!("UPDATE data SET value = value::int + 1 WHERE id = {id}")),
                1 => [1, 9].map(|id| format!("SELECT value FROM data WHERE id = {id}")),
                _ => [9, 1].map(|id| format!("SELECT value FROM data WHERE id = {id}")),
            };
            while !is_done.get() {
                for sql in ["BEGIN", &steps[0], &steps[1], "COMMIT"] {
                    run(&client, sql).await;
                }
                commits.set(commits.get() + 1);
            }
        });
        let migrations = async {
            for round in 0..sized(1, 5) {
                for migration in MIGRATIONS {
                    let before = commits.get();
                    until_true("the clients are busy", async || commits.get() > before + 2 * CLIENTS).await;
                    run(&migrator, &migration.replace('#', &round.to_string())).await;
                }
            }
            is_done.set(true);
        };
        tokio::join!(join_all(clients), migrations);

        assert_eq!(lines(&migrator, "SELECT count(DISTINCT value) FROM data").await, ["1"]);
    });
}
