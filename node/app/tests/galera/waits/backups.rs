//! A backup pauses a member while its sessions hold locks.

use std::process::Stdio;

use mysql_async::prelude::Queryable;
use quartet_galera::server::config::SOCKET;
use quartet_test_support::{sized, until_true};
use tokio::io::{AsyncReadExt, copy, sink};
use tokio::process::Command;

use super::{ORIGIN, Sent, assert_everywhere, run, sessions, start};

/// `#` is a random time. Some take their locks before they replicate, and others afterwards.
const STATEMENTS: [&str; 7] = [
    "CREATE OR REPLACE VIEW shown AS SELECT id FROM other",
    "CREATE OR REPLACE TRIGGER marked BEFORE INSERT ON held FOR EACH ROW SET @mark = 1",
    "CREATE OR REPLACE TABLE copied (PRIMARY KEY (id)) SELECT 1 + SLEEP(#) AS id",
    "CREATE OR REPLACE TABLE alike LIKE other",
    "ALTER TABLE altered FORCE",
    "LOCK TABLES held WRITE; DO SLEEP(#); INSERT INTO held () VALUES (); UNLOCK TABLES",
    "BEGIN; INSERT INTO held () VALUES (); DO SLEEP(#); COMMIT",
];
const BACKUP: &str =
    "BACKUP STAGE START; DO SLEEP(#); BACKUP STAGE BLOCK_DDL; BACKUP STAGE BLOCK_COMMIT; BACKUP STAGE END";

#[tokio::test(flavor = "multi_thread")]
async fn no_statement_beside_a_backup_stops_the_writes_of_its_member() {
    let cluster = start(2).await;
    let timed = |text: &str| text.replace('#', &(fastrand::f32() / 10.0).to_string());
    let rounds = sized(8, 60);

    for _ in 0..rounds {
        let statement = timed(&format!("DO SLEEP(#); {}", fastrand::choice(STATEMENTS).unwrap()));
        let sent = [Sent::new(&cluster, &timed(BACKUP)).await, Sent::new(&cluster, &statement).await];
        // Each may fail, but neither may hang.
        until_true(&statement, async || sent.iter().all(|request| request.task.is_finished())).await;

        run(&cluster, ORIGIN, "INSERT INTO other () VALUES ()").await.disconnect().await.unwrap();
    }
    assert_everywhere(&cluster, "SELECT COUNT(*) FROM shop.other", &[&rounds.to_string()]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_deadlocks_with_the_import_of_a_dump_fails_and_the_import_continues() {
    const BACKUP_WAITS: &str = "INFO = 'BACKUP STAGE BLOCK_DDL' AND STATE = 'Waiting for backup lock'";
    let cluster = start(2).await;
    let mut backup = Command::new("mariadb-backup")
        .args(["--no-defaults", "--backup", "--stream=mbstream", "--user=mysql"])
        .arg(format!("--socket={}/{ORIGIN}.run/{SOCKET}", cluster.folder().display()))
        .current_dir(cluster.folder())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();

    // It has begun to copy the tables, and waits for the reader of its stream.
    let mut stream = backup.stdout.take().unwrap();
    stream.read_exact(&mut vec![0; 1 << 20]).await.unwrap();
    let mut client = run(&cluster, ORIGIN, "LOCK TABLES held WRITE").await;
    tokio::spawn(async move { copy(&mut stream, &mut sink()).await });
    until_true("the backup waits", async || !sessions(&cluster, ORIGIN, BACKUP_WAITS).await.is_empty()).await;

    let insert = "INSERT INTO held () VALUES (); UNLOCK TABLES";
    let import = tokio::spawn(async move { client.query_drop(insert).await });
    until_true("the import ends", async || import.is_finished()).await;
    import.await.unwrap().unwrap();
    assert!(!backup.wait().await.unwrap().success());
    assert_everywhere(&cluster, "SELECT COUNT(*) FROM shop.held", &["1"]).await;
}
