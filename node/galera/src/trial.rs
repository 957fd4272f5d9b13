//! Tests `provider.c` with a version of MariaDB that we have not tested, before it gets any data.
//!
//! The library's symbols can exist and still mean something else. So two empty servers form a cluster of their own on
//! the loopback address. One runs statements that depend on each correction, and the other must show the right result.

use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};
use tokio::net::{UnixListener, UnixStream};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::error::chain;
use crate::peers::requests::Failure;
use crate::server::config::SOCKET;
use crate::server::install::end_of;
use crate::server::provider::{link_plugins, plugin_arguments};
use crate::server::{Children, PROGRAM, id, installed};
use crate::unreplicated::ddl::settings::Sessions;
use crate::unreplicated::ddl::{self, Answer, Question};
use crate::unreplicated::majority::UNCONFIRMED;

/// The trial must end before the startup probe of a member's pod fails.
const TIMEOUT: Duration = Duration::from_mins(4);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const SMALL: &str = "--innodb-buffer-pool-size=16M --innodb-log-file-size=8M --innodb-log-buffer-size=2M \
    --aria-pagecache-buffer-size=1M --key-buffer-size=64K --innodb-flush-log-at-trx-commit=0";
/// `--user` matters only to root.
const MEMBER: &str = "--user=root --skip-networking --default-time-zone=+00:00 --binlog-format=ROW --log-bin=log \
    --log-slave-updates --wsrep-on=ON --wsrep-gtid-mode=ON --wsrep-ignore-apply-errors=0 --wsrep-sst-method=skip \
    --wsrep-cluster-name=trial --wsrep-node-address=127.0.0.1 --loose-plugin-wsrep-provider=OFF";
const HISTORY: Uuid = Uuid::from_bytes([0x11; 16]);
const NODES: [Uuid; 2] = [Uuid::from_bytes([0x22; 16]), Uuid::from_bytes([0x33; 16])];

const SETUP: &str = "CREATE DATABASE trial; CREATE USER limited@localhost; GRANT ALL ON trial.* TO limited@localhost; \
    CREATE TABLE trial.t (id INT PRIMARY KEY); INSERT INTO trial.t VALUES (1)";
const VIEWS: &str =
    "SELECT GROUP_CONCAT(TABLE_NAME, DEFINER) FROM information_schema.VIEWS WHERE TABLE_SCHEMA = 'trial'";
const TABLES: &str =
    "SELECT GROUP_CONCAT(TABLE_NAME ORDER BY 1) FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'trial'";

/// A user without global privileges runs the statements. Then the query must have this result on both servers.
struct Check {
    subject: &'static str,
    statements: &'static str,
    query: &'static str,
    result: &'static str,
}

const CHECKS: [Check; 9] = [
    Check {
        subject: "DDL with the privileges of its session",
        statements: "CREATE VIEW v AS SELECT 1; CREATE DEFINER = root@localhost VIEW forged AS SELECT 1",
        query: VIEWS,
        result: "vlimited@localhost",
    },
    Check {
        subject: "views that exist already",
        statements: "ALTER VIEW v AS SELECT 2; CREATE VIEW IF NOT EXISTS v AS SELECT 3",
        query: "SELECT CONCAT(`2`) FROM trial.v",
        result: "2",
    },
    Check {
        subject: "temporary tables",
        statements: "CREATE TEMPORARY TABLE t (id INT KEY); CREATE TABLE u LIKE t; RENAME TABLE t TO renamed",
        query: TABLES,
        result: "t,u,v",
    },
    Check {
        subject: "the time of a statement",
        statements: "SET time_zone = '+05:30', timestamp = 86400.25; ALTER TABLE t ADD at DATETIME(2) DEFAULT NOW(2)",
        query: "SELECT CONCAT(at) FROM trial.t",
        result: "1970-01-02 05:30:00.25",
    },
    Check {
        subject: "GTIDs",
        statements: "INSERT INTO u VALUES (1)",
        query: "SELECT IF(@@gtid_binlog_pos LIKE CONCAT('%-', VARIABLE_VALUE), 'the position', @@gtid_binlog_pos) \
            FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME = 'wsrep_last_committed'",
        result: "the position",
    },
    Check {
        subject: "the settings of a session",
        statements: "SET div_precision_increment = 1; ALTER TABLE t ADD half CHAR(9) DEFAULT (CONCAT(id / 2))",
        query: "SELECT half FROM trial.t",
        result: "0.5",
    },
    Check {
        subject: "a statement that is not replicated",
        statements: "CREATE PROCEDURE p() COMMENT 'old' DO 1; ALTER PROCEDURE p COMMENT 'new'",
        query: "SELECT comment FROM mysql.proc WHERE db = 'trial'",
        result: "old",
    },
    Check {
        subject: "a replacement that fails",
        statements: "CREATE TABLE w (id INT KEY); CREATE OR REPLACE TABLE w (KEY (missing)) SELECT 1",
        query: TABLES,
        result: "t,u,v",
    },
    Check {
        subject: "a statement that fails",
        statements: "CREATE TABLE t (id INT)",
        query: TABLES,
        result: "t,u,v",
    },
];

/// Tests the installed server with this `wsrep_provider`. `folder` is created and removed.
pub async fn run(children: &Children, folder: &Path, provider: &Path) -> Result<(), String> {
    let mut servers = Vec::new();
    let tested = timeout(TIMEOUT, test(children, folder, provider, &mut servers)).await;
    let result =
        tested.unwrap_or_else(|_| Err("the test has timed out".into())).map_err(|error| chain(&*error));

    let mut errors = String::new();
    for Server { mut child, folder } in servers {
        // It may have ended already.
        let _ = child.start_kill();
        let _ = children.wait(&mut child).await;
        let log = fs::read_to_string(folder.join("output")).unwrap_or_default();
        errors.extend(log.lines().find(|line| line.contains("[ERROR]")).map(|line| format!("; {line}")));
    }
    // What remains is removed before the next test.
    let _ = fs::remove_dir_all(folder);
    result.map_err(|why| why + &errors)
}

async fn test(
    children: &Children,
    folder: &Path,
    provider: &Path,
    servers: &mut Vec<Server>,
) -> Result<(), Failure> {
    if folder.try_exists()? {
        fs::remove_dir_all(folder)?;
    }
    // Here `root` needs no password.
    fs::DirBuilder::new().mode(0o700).create(folder)?;
    let (origin, other) = (folder.join("0"), folder.join("1"));
    let (origin_listener, other_listener) = (ddl::listen(&origin)?, ddl::listen(&other)?);
    install(children, &origin, &other).await?;

    let testing = async {
        let ports = [free_port()?, free_port()?];
        for (index, folder) in [&origin, &other].into_iter().enumerate() {
            write_saved_group(folder, NODES[index])?;
            servers.push(Server::start(children, folder, provider, ports[index], ports[1 - index])?);
        }
        for server in servers.iter_mut() {
            server.wait_until_synced().await?;
        }

        connect(&origin, "root").await?.query_drop(SETUP).await?;
        for check in &CHECKS {
            check
                .run(&origin, &other)
                .await
                .map_err(|error| format!("{}: {}", check.subject, chain(&*error)))?;
        }
        servers[1].check_stop(&origin).await
    };
    tokio::select! {
        result = testing => result,
        result = answer_library(origin_listener, &origin) => result,
        result = answer_library(other_listener, &other) => result,
    }
}

async fn install(children: &Children, first: &Path, second: &Path) -> Result<(), Failure> {
    let mut install = Command::new("mariadb-install-db");
    install
        .args(["--no-defaults", "--skip-test-db", "--auth-root-authentication-method=normal"])
        .args([format!("--datadir={}/data", first.display()), format!("--tmpdir={}", first.display())])
        .args(SMALL.split_whitespace());
    let mut copy = Command::new("cp");
    copy.arg("-R").arg(first.join("data")).arg(second);

    for command in [&mut install, &mut copy] {
        let (status, output) = installed::run(children, command).await?;
        if !status.success() {
            return Err(format!("cannot create the data ({status}): {}", end_of(&output)).into());
        }
    }
    Ok(())
}

/// The servers seem to have stopped together at the same position. So they form their group without a transfer.
fn write_saved_group(folder: &Path, node: Uuid) -> std::io::Result<()> {
    let [first, second] = NODES;
    let position = format!("version: 2.1\nuuid: {HISTORY}\nseqno: 1\nsafe_to_bootstrap: 0\n");
    let view = format!("view_id: 3 {first} 2\nbootstrap: 0\nmember: {first} 0\nmember: {second} 0");

    fs::write(folder.join("data/grastate.dat"), position)?;
    fs::write(folder.join("data/gvwstate.dat"), format!("my_uuid: {node}\n#vwbeg\n{view}\n#vwend\n"))
}

/// An answer can need SQL, about which the library asks in turn.
async fn answer_library(listener: UnixListener, folder: &Path) -> Result<(), Failure> {
    let sessions = Sessions::default();
    let mut answers = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => answers.push(answer(accepted?.0, &sessions, folder)),
            Some(answered) = answers.next() => answered?,
        }
    }
}

/// Acts as a manager does, but without its checks.
async fn answer(mut stream: UnixStream, sessions: &Sessions, folder: &Path) -> Result<(), Failure> {
    let mut answer = Answer::Proceed;
    match Question::read(&mut stream).await? {
        Question::Propose(proposal) => {
            answer = proposal
                .unchecked(&sessions.settings(proposal.client))
                .map_or_else(Answer::Refuse, Answer::Send);
        }
        Question::Set { client, text } => _ = sessions.note_set(client, &text),
        Question::Local { client, .. } => {
            connect(folder, "root").await?.query_drop(format!("KILL QUERY {}", client.id)).await?;
        }
        Question::Dropped(table) => {
            connect(folder, "root")
                .await?
                .query_drop(format!("DROP TABLE IF EXISTS {}", table.quoted()))
                .await?;
        }
        _ => {}
    }
    Ok(answer.write(stream).await?)
}

impl Check {
    async fn run(&self, origin: &Path, other: &Path) -> Result<(), Failure> {
        // Some statements must fail. The query shows whether the right ones did.
        let answer =
            connect(origin, "limited").await?.query_drop(format!("USE trial; {}", self.statements)).await;

        for server in [origin, other] {
            let mut connection = connect(server, "root").await?;
            connection.query_drop("SET wsrep_sync_wait = 15; SELECT * FROM trial.t").await?;
            let found = connection.query_first::<Option<String>, _>(self.query).await?.flatten();
            if found.as_deref() != Some(self.result) {
                return Err(format!("expected {:?}, found {found:?} after {answer:?}", self.result).into());
            }
        }
        Ok(())
    }
}

struct Server {
    child: Child,
    folder: PathBuf,
}

impl Server {
    fn start(
        children: &Children,
        folder: &Path,
        provider: &Path,
        port: u16,
        other_port: u16,
    ) -> Result<Self, Failure> {
        let options = format!(
            "gcache.size=1M;gcache.page_size=1M;gmcast.listen_addr=tcp://127.0.0.1:{port};ist.recv_addr=127.0.0.1:{};\
             evs.suspect_timeout=PT1M;evs.inactive_timeout=PT2M;pc.wait_prim_timeout=PT2M;repl.causal_read_timeout=PT2M",
            free_port()?
        );
        link_plugins(folder, provider, "")?;
        let output = File::create(folder.join("output"))?;
        let mut command = Command::new(PROGRAM);
        command
            .arg("--no-defaults")
            .args(SMALL.split_whitespace().chain(MEMBER.split_whitespace()))
            .args([format!("--datadir={}/data", folder.display()), format!("--tmpdir={}", folder.display())])
            .arg(format!("--socket={}", folder.join(SOCKET).display()))
            .args(plugin_arguments(folder))
            .arg(id::argument(HISTORY))
            .arg(format!("--wsrep-start-position={HISTORY}:1"))
            .arg(format!("--wsrep-provider={}", provider.display()))
            .args([
                format!("--wsrep-provider-options={options}"),
                format!("--wsrep-cluster-address=gcomm://127.0.0.1:{other_port}"),
            ])
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output);
        Ok(Self { child: children.spawn(&mut command)?, folder: folder.to_owned() })
    }

    async fn wait_until_synced(&mut self) -> Result<(), Failure> {
        loop {
            if let Some(status) = self.child.try_wait()? {
                return Err(format!("the server has ended ({status})").into());
            }
            if let Ok(mut connection) = connect(&self.folder, "root").await
                && let Ok(state) =
                    connection.query_first("SHOW STATUS LIKE 'wsrep_local_state_comment'").await
                && state.is_some_and(|(_, state): (String, String)| state == "Synced")
            {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// A server that cannot apply a transaction must stop, and ask for a full copy.
    async fn check_stop(&mut self, origin: &Path) -> Result<(), Failure> {
        connect(&self.folder, "root").await?.query_drop("SET wsrep_on = OFF; DELETE FROM trial.u").await?;
        connect(origin, "root").await?.query_drop("UPDATE trial.u SET id = 2").await?;

        let marker = self.folder.join("data").join(UNCONFIRMED);
        while !marker.try_exists()? {
            if fs::read_to_string(self.folder.join("output"))?.contains("Inconsistency detected") {
                return Err("a server has voted against a confirmed transaction".into());
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

async fn connect(folder: &Path, user: &str) -> mysql_async::Result<Conn> {
    let socket = folder.join(SOCKET).to_string_lossy().into_owned();
    Conn::new(OptsBuilder::default().socket(Some(socket)).user(Some(user))).await
}

fn free_port() -> std::io::Result<u16> {
    Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port())
}
