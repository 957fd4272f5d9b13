//! The URLs in a user's Secret work unchanged, with TLS offered but not required, as by default.

use std::path::PathBuf;
use std::process::Command;

use quartet_client::login::Login;
use quartet_security::Mode;
use quartet_test_support::certificates::Certificates;
use quartet_test_support::installed::{node_modules, python, run};
use quartet_test_support::sharded::Layout;
use quartet_test_support::{Place, Signal, server_folder, until_true};

use crate::database::folder;
use crate::packages::class_path;

const PASSWORD: &str = "p@ss:w/ö+r d%41&user=x?#";
const QUERY: &str = "SELECT session_user || ' in ' || current_database()";

#[tokio::test]
async fn the_urls_of_a_secret_work_unchanged() {
    let files = server_folder();
    let (mut routers, mut shards) =
        Layout { shards: vec![1], ..Layout::default() }.prepare(&Place::of_test(files.path()));
    std::fs::write(files.path().join("passwords/app"), PASSWORD).unwrap();
    let tls = Certificates::new(files.path(), Mode::Enabled);
    for process in [&mut routers[0].process, &mut shards[0][0].process] {
        process.command.env("QUARTET_TLS", &tls.folder);
        process.kill_signal = Signal::TERM;
        process.start();
    }

    let login =
        Login { user: "app", password: PASSWORD, host: "127.0.0.1", port: routers[0].port, database: "app" };
    let (uri, jdbc_uri) = (login.postgres_uri(), login.postgres_jdbc_uri());
    let psql = || {
        let mut psql = client("psql".into());
        psql.args(["-XAt", "--command", QUERY, &uri]);
        psql
    };
    until_true("the database is open", async || psql().output().unwrap().status.success()).await;

    for command in [
        &mut psql(),
        psql().env("PGSSLMODE", "verify-full").env("PGSSLROOTCERT", tls.file("ca.crt")),
        client(python(&folder("sqlalchemy"))).args(["query.py", &uri, QUERY]),
        client("node".into())
            .env("NODE_PATH", node_modules(&folder("node_postgres")))
            .args(["query.js", &uri, QUERY]),
        client("java".into()).arg("-cp").arg(class_path("jdbc")).args(["Query.java", &jdbc_uri, QUERY]),
    ] {
        assert_eq!(run(command), "app in app\n", "{command:?}");
    }
}

/// It has no variables, so all that it knows is in the URL.
fn client(program: PathBuf) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).current_dir(folder("uris"));
    command
}
