//! Frameworks that run an application's tests in a second database, which its user has through `alsoDatabases`.

use std::ffi::OsStr;
use std::net::SocketAddr;

use quartet_test_support::installed::{python, run};

use super::programs::{Database, Dialect, folder};

/// Each owns the database of its name, and `test_NAME`. The name is also its password in a ShardedDatabase.
const USERS: [&str; 2] = ["polls", "blog"];

fn django_and_rails(dialect: Dialect, address: SocketAddr, passwords: [&'static str; 2]) {
    let database =
        |index: usize| Database { dialect, address, name: USERS[index], password: passwords[index] };
    check(&database(0), python(&folder("django")), "django/test_runner.py", "Found 2 test(s).");
    check(&database(1), "ruby", "rails/test_runner.rb", "1 runs, 1 assertions");
}

/// The script fails if a test does. It ends with the number of rows in the real database.
fn check(database: &Database, interpreter: impl AsRef<OsStr>, script: &str, of_each_run: &str) {
    let project = tempfile::tempdir().unwrap();
    let output = run(database.command(interpreter).arg(folder(script)).current_dir(&project));
    assert_eq!(output.matches(of_each_run).count(), 2, "{output}");
    assert_eq!(output.lines().last(), Some("result: 1"), "{output}");
}

mod galera {
    use quartet_client::additions;
    use quartet_security::Mode;
    use serde_json::{Value, json};

    use super::{Dialect, USERS};
    use crate::galera::member::{Cluster, Shape, Spec};

    const SPEC: Spec = Spec { init_sql: "", users: &USERS, password: "secret", revision: 1 };

    #[test]
    fn django_and_rails() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let mut cluster =
            runtime.block_on(Cluster::new(Shape { members: 2, sst: "rsync", tls: Mode::Off }, &SPEC));

        let settings = std::fs::read(cluster.folder().join("settings.json")).unwrap();
        let mut settings: Value = serde_json::from_slice(&settings).unwrap();
        let databases =
            USERS.iter().flat_map(|name| [json!({"name": name}), json!({"name": format!("test_{name}")})]);
        settings["databases"] = databases.collect();
        settings["users"] = USERS.iter().map(|name| json!({"name": name, "database": name})).collect();
        cluster.write("settings.json", &settings.to_string());
        let rights: Value =
            USERS.iter().map(|name| (*name, json!({"alsoDatabases": [format!("test_{name}")]}))).collect();
        cluster.write(additions::FILE, &json!({"extraRights": rights}).to_string());

        runtime.block_on(cluster.start_all());
        super::django_and_rails(Dialect::MariaDb, (cluster.addresses[0], 3306).into(), [SPEC.password; 2]);
        assert_eq!(cluster.expulsions(), 0);
    }
}

mod sharded {
    use std::net::Ipv4Addr;

    use quartet_test_support::Server;

    use super::{Dialect, USERS};

    #[test]
    fn django_and_rails() {
        let server = Server::product(include_str!("test_databases.yaml"));
        super::django_and_rails(Dialect::Postgres, (Ipv4Addr::LOCALHOST, server.port).into(), USERS);
    }
}
