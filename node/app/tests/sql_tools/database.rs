//! The databases that tools connect to. Tests that run at the same time share the servers.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex, Weak};

use quartet_test_support::installed::{run, tests_folder};
use quartet_test_support::{Server, shared};
use serde_json::{Value, json};

/// Its owner and the owner's password have the name of the database.
pub(crate) struct Database {
    name: String,
    server: Arc<Server>,
}

impl Database {
    /// A database of some `spec.yaml`, through the router. Only one test may use it.
    pub(crate) fn sharded(name: &str) -> Self {
        static PRODUCT: Mutex<Weak<Server>> = Mutex::new(Weak::new());
        Self { name: name.into(), server: shared(&PRODUCT, || Server::product(&manifest(2, &specs()))) }
    }

    /// A database of the tool, on servers of its own.
    pub(crate) fn with_shards(tool: &str, name: &str, shards: usize) -> Self {
        let server = Server::product(&manifest(shards, &[folder(tool).join("spec.yaml")]));
        Self { name: name.into(), server: Arc::new(server) }
    }

    /// A new database in one plain PostgreSQL.
    pub(crate) fn plain(name: &str) -> Self {
        static POSTGRES: Mutex<Weak<Server>> = Mutex::new(Weak::new());
        let server = shared(&POSTGRES, Server::postgres);
        let superuser = Self { name: "postgres".into(), server: server.clone() };
        superuser.sql(&format!("CREATE ROLE {name} LOGIN"));
        superuser.sql(&format!("CREATE DATABASE {name} OWNER {name}"));
        Self { name: name.into(), server }
    }

    /// A program that finds the database in `PGHOST`, `PGPORT`, `PGUSER`, `PGPASSWORD` and `PGDATABASE`.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("timeout");
        command.args(["--verbose", "300"]).arg(program).current_dir(folder(""));
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"PG")) {
            command.env_remove(name);
        }
        command.env("PGHOST", "127.0.0.1").env("PGPORT", self.server.port.to_string());
        command.envs(["PGUSER", "PGPASSWORD", "PGDATABASE"].map(|variable| (variable, &self.name)));
        command
    }

    /// Ends at the first error, and prints rows without headers.
    pub(crate) fn psql(&self) -> Command {
        let mut psql = self.command("psql");
        psql.args(["--no-psqlrc", "--no-align", "--tuples-only", "--set", "ON_ERROR_STOP=1"]);
        psql
    }

    pub(crate) fn sql(&self, sql: &str) -> String {
        run(self.psql().args(["--command", sql])).trim_end().to_owned()
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        if std::thread::panicking() && Arc::strong_count(&self.server) > 1 {
            self.server.process.print_end_of_log();
        }
    }
}

/// The folder of a tool.
pub(crate) fn folder(tool: &str) -> PathBuf {
    tests_folder("sql_tools").join(tool)
}

/// Each database takes time to create, so a run for one tool gets only its own.
fn specs() -> Vec<PathBuf> {
    let filters: Vec<String> = std::env::args().skip(1).filter(|it| !it.starts_with('-')).collect();
    let spec = |filter: &String| folder(filter.split(':').next().unwrap()).join("spec.yaml");
    if !filters.is_empty() && filters.iter().all(|filter| spec(filter).is_file()) {
        return filters.iter().map(spec).collect::<BTreeSet<_>>().into_iter().collect();
    }
    let tools = std::fs::read_dir(folder("")).unwrap();
    tools.map(|tool| tool.unwrap().path().join("spec.yaml")).filter(|file| file.is_file()).collect()
}

fn manifest(shards: usize, specs: &[PathBuf]) -> String {
    let read = |file| serde_norway::from_str(&std::fs::read_to_string(file).unwrap()).unwrap();
    let specs: Vec<Value> = specs.iter().map(read).collect();
    let all =
        |field: &str| specs.iter().filter_map(|spec| spec[field].as_array()).flatten().collect::<Vec<_>>();
    let owner = |database: &Value| json!({"name": database["name"], "database": database["name"]});
    let spec = json!({
        "shards": shards,
        "replicasPerShard": 0,
        "databases": all("databases"),
        "users": all("databases").into_iter().map(owner).collect::<Vec<_>>(),
        "sharding": all("sharding"),
        "referenceTables": all("referenceTables"),
    });
    json!({"kind": "ShardedDatabase", "metadata": {"name": "store"}, "spec": spec}).to_string()
}
