//! The programs that run on both databases. Each has a folder, and prints one line with its result.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use quartet_test_support::installed::{java_arguments, node_modules, python, run, tests_folder};

/// An empty database. Its owner has the same name.
pub(super) struct Database {
    pub(super) dialect: Dialect,
    pub(super) address: SocketAddr,
    pub(super) name: &'static str,
    pub(super) password: &'static str,
}

#[derive(Clone, Copy)]
pub(super) enum Dialect {
    MariaDb,
    Postgres,
}

impl Database {
    pub(super) fn url(&self) -> String {
        let Self { address, name, password, .. } = self;
        let scheme = match self.dialect {
            Dialect::MariaDb => "mysql",
            Dialect::Postgres => "postgres",
        };
        format!("{scheme}://{name}:{password}@{address}/{name}")
    }

    /// A program with a deadline. It finds the database in `DATABASE_URL`.
    pub(super) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("timeout");
        command.args(["--verbose", "300"]).arg(program).env("DATABASE_URL", self.url());
        command
    }

    /// A source file of the program. It finds the database in `JDBC_URL`.
    fn java(&self, program: &str, source: &str) -> Command {
        let Self { address, name, password, .. } = self;
        let driver = match self.dialect {
            Dialect::MariaDb => "mariadb",
            Dialect::Postgres => "postgresql",
        };

        let mut java = self.command("java");
        java.args(java_arguments(&folder(program))).arg(source).current_dir(folder(program));
        java.env("JDBC_URL", format!("jdbc:{driver}://{address}/{name}?user={name}&password={password}"));
        java
    }

    fn node(&self, program: &str, script: &str) -> Command {
        let mut node = self.command("node");
        node.arg(script).current_dir(folder(program)).env("NODE_PATH", node_modules(&folder(program)));
        node
    }
}

pub(super) fn folder(name: &str) -> PathBuf {
    tests_folder("applications").join(name)
}

pub(super) fn hibernate(database: &Database) {
    assert_result(database.java("hibernate", "Shop.java"), "[169, 120, 17140]");
}

pub(super) fn spring_batch(database: &Database) {
    let expected = "FAILED COMPLETED [create, load, price, price] 2550";
    assert_result(database.java("spring_batch", "Payments.java"), expected);
}

pub(super) fn flyway(database: &Database) {
    // On Galera, Flyway locks rows instead of a name, and its first DDL releases them.
    let instances = match database.dialect {
        Dialect::MariaDb => "one-at-a-time",
        Dialect::Postgres => "at-once",
    };

    let mut java = database.java("flyway", "Migrate.java");
    java.arg(instances);
    assert_result(java, "1 3 3 235");
}

/// For PostgreSQL, with the extensions `earthdistance` and `citext`.
pub(super) fn flyway_clean(database: &Database) {
    assert_result(database.java("flyway", "Clean.java"), "3 10 1");
}

pub(super) fn django(database: &Database) {
    let project = tempfile::tempdir().unwrap();
    let mut django = database.command(python(&folder("django")));
    django.arg(folder("django/main.py")).current_dir(&project);
    assert_result(django, "[('a', 15), ('c', 5)] 1 editors");
}

/// Its incremental models run twice. The program runs only on PostgreSQL.
pub(super) fn dbt(database: &Database) {
    let project = tempfile::tempdir().unwrap();
    let mut dbt = database.command(python(&folder("dbt")));
    dbt.arg(folder("dbt/main.py")).current_dir(&project);
    assert_result(dbt, "36 16 46 23");
}

pub(super) fn knex(database: &Database) {
    assert_result(database.node("knex", "main.js"), "ada 30 bob 10 20 1");
}

/// Knex cancels statements that time out. The program runs only on PostgreSQL.
pub(super) fn knex_cancel(database: &Database) {
    assert_result(database.node("knex", "cancel.js"), "KnexTimeoutError 0");
}

fn assert_result(mut program: Command, expected: &str) {
    let output = run(&mut program);
    let result = output.lines().find_map(|line| line.strip_prefix("result: "));
    assert_eq!(result, Some(expected), "{output}");
}
