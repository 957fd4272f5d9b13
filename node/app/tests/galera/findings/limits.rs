//! Limits that one client uses up for all, and settings that refuse all writes.

use std::fs;
use std::path::Path;
use std::process::Command;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};
use quartet_client::findings::FindingKind::{ConnectionsExhausted, ReplicationHeldUp};
use quartet_client::galera::{CHECK_PORT, MemberState};
use quartet_test_support::{Process, Signal, node, signal, until, until_true};

use super::{Cluster, SPEC, all_clear, assert_unchanged_state, connect, reported, run, start, stop};

const TOO_MANY_CONNECTIONS: u16 = 1040;
const OF_MANAGER: &str = "SELECT ID FROM information_schema.PROCESSLIST \
    WHERE (USER = 'mysql' OR USER LIKE 'quartet %') AND ID <> CONNECTION_ID()";

#[tokio::test(flavor = "multi_thread")]
async fn leaked_connections_and_statements_are_reported_and_do_not_lock_out_the_manager() {
    let mut cluster = start(1, "max_connections = 30\nmax_prepared_stmt_count = 50").await;
    let mut administrator = cluster.connect_as_manager(0).await;

    let mut leaked = Vec::new();
    leak_until_reported(&cluster, &mut leaked, 30).await;

    // The application takes the places of the manager's three connections, and the server admits only one more.
    let manager = cluster.manager(0).unwrap();
    signal(manager, Signal::STOP);
    while let Some(session) = administrator.query_first::<u64, _>(OF_MANAGER).await.unwrap() {
        // It may have ended by itself.
        let _ = administrator.query_drop(format!("KILL {session}")).await;
    }
    leak(&cluster, &mut leaked).await;
    signal(manager, Signal::CONT);
    leak_until_reported(&cluster, &mut leaked, 33).await;
    assert_unchanged_state(&cluster, 0).await;

    leaked.truncate(1);
    until_true("only the statements are used up", async || {
        prepare(&mut leaked[0], 51).await.unwrap_err();
        let findings = cluster.findings(0).await;
        findings.len() == 1
            && findings[0].cause.contains("all 50 prepared statements of max_prepared_stmt_count")
    })
    .await;
    leaked.clear();
    all_clear(&cluster, 0).await;

    // The other remedy.
    stop(&cluster, 0).await;
    cluster.config = "max_connections = 60\nmax_prepared_stmt_count = 100";
    cluster.start(0);
    cluster.grant(MemberState::Waiting).await;
    cluster.settle().await;
    for _ in 0..40 {
        let mut connection = connect(&cluster, 0).await;
        prepare(&mut connection, 2).await.unwrap();
        leaked.push(connection);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_proxy_and_settings_that_refuse_writes_are_reported_but_not_the_limit_of_a_user() {
    let cluster = start(1, "").await;
    let mut administrator = cluster.connect_as_manager(0).await;
    administrator.query_drop("ALTER USER former WITH MAX_USER_CONNECTIONS 1").await.unwrap();
    let _only = cluster.connect(0, "former", SPEC.password).await.unwrap();
    cluster.connect(0, "former", SPEC.password).await.unwrap_err();

    let folder = tempfile::tempdir().unwrap();
    let _processes = start_small_proxy(&cluster, folder.path());
    let options = OptsBuilder::default()
        .socket(folder.path().join("clients").to_str())
        .user(Some("app"))
        .pass(Some(SPEC.password));
    let mut clients = Vec::new();
    for _ in 0..30 {
        clients.push(until("the proxy serves", async || Conn::new(options.clone()).await.ok()).await);
    }
    let waiting = tokio::spawn(Conn::new(options));
    reported(&cluster, 0, ConnectionsExhausted, "a proxy has reached its limit of 30 connections").await;
    assert!(!waiting.is_finished());
    assert_eq!(cluster.findings(0).await.len(), 1);
    clients.clear();
    waiting.await.unwrap().unwrap();

    let settings = "SET GLOBAL wsrep_reject_queries = ALL, GLOBAL read_only = ON, GLOBAL tx_read_only = ON";
    administrator.query_drop(settings).await.unwrap();
    for setting in ["wsrep_reject_queries", "read_only", "tx_read_only"] {
        let finding = reported(&cluster, 0, ReplicationHeldUp, &format!("because {setting} is set")).await;
        assert_unchanged_state(&cluster, 0).await;
        let write = async {
            cluster.connect(0, "app", SPEC.password).await?.query_drop("INSERT INTO t VALUES ()").await
        };
        write.await.unwrap_err();

        let remedy = finding.remedy.unwrap();
        let statement = remedy.strip_prefix("Run ").unwrap().strip_suffix(" on this member.").unwrap();
        administrator.query_drop(statement).await.unwrap();
    }
    run(&cluster, 0, "INSERT INTO t VALUES ()").await;
    all_clear(&cluster, 0).await;
}

/// Connects until the server refuses.
async fn leak(cluster: &Cluster, leaked: &mut Vec<Conn>) {
    loop {
        match cluster.connect(0, "app", SPEC.password).await {
            Ok(connection) => leaked.push(connection),
            Err(mysql_async::Error::Server(error)) => return assert_eq!(error.code, TOO_MANY_CONNECTIONS),
            // The driver does not understand a refusal that comes instead of the greeting.
            Err(_) => return,
        }
    }
}

/// The manager's short connections free a place now and then.
async fn leak_until_reported(cluster: &Cluster, leaked: &mut Vec<Conn>, limit: u32) {
    let cause =
        format!("all {limit} connections of max_connections are in use, most of them by the user app");
    until_true(&cause, async || {
        leak(cluster, leaked).await;
        cluster.findings(0).await.iter().any(|finding| finding.cause == cause)
    })
    .await;

    let remedy = reported(cluster, 0, ConnectionsExhausted, &cause).await.remedy.unwrap();
    assert!(remedy.contains("max_connections in spec.config"), "{remedy}");
}

async fn prepare(connection: &mut Conn, statements: u32) -> mysql_async::Result<()> {
    for number in 0..statements {
        connection.query_drop(format!("PREPARE leaked{number} FROM 'SELECT 1'")).await?;
    }
    Ok(())
}

/// Starts a proxy whose limit of open files allows 30 connections. It listens on all addresses, so it has a network of its
/// own. Two plain HAProxies connect that network to the member, and to the socket `clients` in the folder.
fn start_small_proxy(cluster: &Cluster, folder: &Path) -> [Process; 3] {
    let script = r#"ulimit -n 260 && ip link set lo up && exec "$0" galera-proxy --http=127.0.0.1:1024"#;
    let mut command = Command::new("unshare");
    command
        .args(["--user", "--map-root-user", "--net", "--pid", "--kill-child", "sh", "-c", script])
        .arg(node().get_program())
        .env("QUARTET_SETTINGS", cluster.folder().join("settings.json"))
        .env("QUARTET_STATS_CREDENTIALS", folder)
        .env("QUARTET_RUN_DIR", folder);
    let mut proxy = Process::logged(command, folder.join("log"));
    assert!(proxy.start_until("accepting clients"));

    let socket = |name: &str| format!("unix@{}", folder.join(name).display());
    let checks = format!("{}:{CHECK_PORT}", cluster.addresses[0]);
    let sql = format!("{}:3306", cluster.addresses[0]);
    let relay = |mut command: Command, name: &str, routes: &[(&str, &str)]| {
        let route = |(number, (from, to)): (usize, &(&str, &str))| {
            format!("listen l{number}\n bind {from}\n server s {to}\n")
        };
        let routes: Vec<String> = routes.iter().enumerate().map(route).collect();
        fs::write(folder.join(name), routes.concat()).unwrap();
        command.args(["-q", "-n", "200", "-f"]).arg(folder.join(name));
        Process::spawn(command)
    };

    let outside = relay(
        Command::new("haproxy"),
        "outside.cfg",
        &[(&socket("checks"), &checks), (&socket("sql"), &sql)],
    );
    let mut command = Command::new("nsenter");
    command.arg(format!("--target={}", proxy.id().unwrap()));
    command.args(["--user", "--preserve-credentials", "--net", "haproxy"]);
    let inside = relay(
        command,
        "inside.cfg",
        &[(&checks, &socket("checks")), (&sql, &socket("sql")), (&socket("clients"), "127.0.0.1:3306")],
    );
    [proxy, outside, inside]
}
