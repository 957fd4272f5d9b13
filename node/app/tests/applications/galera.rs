//! Applications on a GaleraCluster. They use one member, as through the writer's Service. Afterwards all members must
//! have the same tables and rows.

use std::process::Command;
use std::sync::{Arc, Mutex, Weak};

use mysql_async::prelude::Queryable;
use quartet_security::Mode;
use quartet_test_support::installed::{installed, run};
use quartet_test_support::{shared, sized};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::programs::{self, Database, Dialect, folder};
use crate::galera::member::{Cluster, Shape, Spec};
use crate::galera::plain::Plain;

/// Each user owns the database with its name.
const SPEC: Spec = Spec {
    init_sql: "",
    users: &["django", "flyway", "hibernate", "knex", "mediawiki", "myloader", "spring_batch"],
    password: "secret",
    revision: 1,
};
/// The scripts of `sed` that the manual gives for error 4165.
const EDIT_ENGINE: &str = "s/ENGINE *= *MyISAM/ENGINE=InnoDB/";
const REMOVE_DEFINER: &str = "s/ DEFINER=[^ ]*//";

#[test]
fn hibernate() {
    Galera::shared().check("hibernate", programs::hibernate);
}

#[test]
fn spring_batch() {
    Galera::shared().check("spring_batch", programs::spring_batch);
}

/// It writes the names of its tables and sequences in capitals.
#[test]
fn spring_batch_with_names_in_lower_case() {
    Galera::start_with("lower_case_table_names = 1").check("spring_batch", |database| {
        programs::spring_batch(database);

        let counts = "SELECT (SELECT COUNT(*) FROM Payment), (SELECT COUNT(*) FROM Batch_Job_Execution)";
        assert_eq!(run(client(database, "mariadb").args(["Spring_Batch", "-Ne", counts])), "50\t2\n");
    });
}

#[test]
fn flyway() {
    Galera::shared().check("flyway", programs::flyway);
}

#[test]
fn django() {
    Galera::shared().check("django", programs::django);
}

#[test]
fn knex() {
    Galera::shared().check("knex", programs::knex);
}

/// myloader first creates each view as a MyISAM table.
#[test]
fn myloader_with_a_view() {
    let galera = Galera::shared();
    let source = Plain::start();
    let shop = "CREATE DATABASE myloader; USE myloader; CREATE USER dump; GRANT ALL ON *.* TO dump; \
                CREATE TABLE item (id INT AUTO_INCREMENT PRIMARY KEY, price INT); \
                CREATE TABLE log (id INT PRIMARY KEY) ENGINE=MyISAM; \
                INSERT INTO item SELECT seq, seq % 10 FROM seq_1_to_1000; INSERT INTO log VALUES (1), (2); \
                CREATE VIEW cheap AS SELECT id FROM item WHERE price < 3";
    galera.runtime.block_on(async { source.connect().await.query_drop(shop).await.unwrap() });

    galera.check("myloader", |database| {
        let (dump, again) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut mydumper = database.command("mydumper");
        mydumper.args(["--host=127.0.0.1", &format!("--port={}", source.port), "--user=dump"]);
        run(mydumper.args(["--database=myloader", "--outputdir"]).arg(dump.path()));

        let mut myloader = client(database, "myloader");
        myloader.args(["--overwrite-tables", "--directory"]).arg(dump.path());
        let refused = String::from_utf8(myloader.output().unwrap().stderr).unwrap();
        assert!(refused.contains("Galera replication not supported"), "{refused}");

        let edit = format!("sed -i '{EDIT_ENGINE}; {REMOVE_DEFINER}' *-schema*.sql");
        run(Command::new("sh").args(["-c", &edit]).current_dir(&dump));
        run(&mut myloader);

        let counts = "SELECT (SELECT COUNT(*) FROM cheap), (SELECT COUNT(*) FROM log)";
        assert_eq!(run(client(database, "mariadb").args(["myloader", "-Ne", counts])), "300\t2\n");

        let mut mydumper = client(database, "mydumper");
        run(mydumper.args(["--database=myloader", "--lock-all-tables", "--outputdir"]).arg(again.path()));
        let [original, loaded] =
            [dump, again].map(|it| std::fs::read(it.path().join("myloader.item.sql")).unwrap());
        assert!(original == loaded, "the dumps have different rows");
    });
}

/// Its table `searchindex` asks for MyISAM.
#[cfg(feature = "long")]
#[test]
fn mediawiki() {
    let unpacked = installed(&folder("mediawiki/packages.txt"), |list, into| {
        let unpack =
            r#"apt-get download $(cat "$0") && for package in *.deb; do dpkg --extract "$package" .; done"#;
        run(Command::new("sh").args(["-ec", unpack]).arg(list).current_dir(into));
    });

    // Hard links are enough for a copy, because `sed` replaces the file.
    let site = tempfile::tempdir_in(&unpacked).unwrap();
    run(Command::new("cp").args(["--archive", "--link"]).arg(unpacked.join("usr")).arg(site.path()));
    let scripts = site.path().join("usr/share/mediawiki/maintenance");
    run(Command::new("sed").args(["-i", EDIT_ENGINE]).arg(scripts.join("tables-generated.sql")));

    Galera::shared().check("mediawiki", |database| {
        let script = |name: &str| {
            let mut php = database.command("php");
            php.arg(scripts.join(name)).env("MW_CONFIG_FILE", site.path().join("LocalSettings.php"));
            php
        };

        let mut install = script("install.php");
        install.args(["--dbserver", &database.address.to_string(), "--dbpass", database.password]);
        install.args(["--dbname=mediawiki", "--dbuser=mediawiki", "--pass=a-long-password", "--confpath"]);
        run(install.arg(site.path()).args(["Wiki", "Admin"]));
        run(script("update.php").arg("--quick"));

        let text = site.path().join("text");
        std::fs::write(&text, "A quartet has four members.").unwrap();
        run(script("edit.php").arg("Music").stdin(std::fs::File::open(text).unwrap()));
        run(&mut script("runJobs.php"));
        assert_eq!(run(script("getText.php").arg("Music")).trim(), "A quartet has four members.");

        let search = "SELECT page_title FROM page JOIN searchindex ON si_page = page_id WHERE MATCH (si_text) AGAINST ('quartet')";
        assert_eq!(run(client(database, "mariadb").args(["mediawiki", "-Ne", search])), "Music\n");
    });
}

struct Galera {
    cluster: Cluster,
    runtime: Runtime,
}

impl Galera {
    /// Tests that run at the same time share it.
    fn shared() -> Arc<Self> {
        static CLUSTER: Mutex<Weak<Galera>> = Mutex::new(Weak::new());
        shared(&CLUSTER, Self::start)
    }

    fn start() -> Self {
        Self::start_with("")
    }

    fn start_with(config: &'static str) -> Self {
        let runtime = Runtime::new().unwrap();
        let shape = Shape { members: sized(2, 3), sst: "rsync", tls: Mode::Off };
        let mut cluster = runtime.block_on(Cluster::new(shape, &SPEC));
        cluster.config = config;

        let settings = std::fs::read(cluster.folder().join("settings.json")).unwrap();
        let mut settings: Value = serde_json::from_slice(&settings).unwrap();
        settings["databases"] = SPEC.users.iter().map(|name| json!({"name": name})).collect();
        settings["users"] = SPEC.users.iter().map(|name| json!({"name": name, "database": name})).collect();
        cluster.write("settings.json", &settings.to_string());

        runtime.block_on(cluster.start_all());
        Self { cluster, runtime }
    }

    /// Runs the program in the database of this name, and compares the members.
    fn check(&self, name: &'static str, program: impl FnOnce(&Database)) {
        let address = (self.cluster.addresses[0], 3306).into();
        program(&Database { dialect: Dialect::MariaDb, address, name, password: SPEC.password });

        let written = self.runtime.block_on(self.tables(0, name));
        for member in 1..self.cluster.addresses.len() {
            assert_eq!(self.runtime.block_on(self.tables(member, name)), written, "member {member}");
        }
        assert_eq!(self.cluster.expulsions(), 0);
    }

    /// The columns and the checksum of each table. All must use InnoDB.
    async fn tables(&self, member: usize, database: &str) -> Vec<String> {
        let mut connection = self.cluster.connect_as_manager(member).await;
        connection.query_drop(format!("SET wsrep_sync_wait = 15; USE {database}")).await.unwrap();

        let list = "SELECT TABLE_NAME, ENGINE FROM information_schema.TABLES \
                    WHERE TABLE_SCHEMA = DATABASE() AND TABLE_TYPE = 'BASE TABLE' ORDER BY 1";
        let tables: Vec<(String, String)> = connection.query(list).await.unwrap();
        assert!(!tables.is_empty());

        let mut described = Vec::new();
        for (table, engine) in tables {
            assert_eq!(engine, "InnoDB", "{table} of member {member}");
            for query in [format!("SHOW COLUMNS FROM `{table}`"), format!("CHECKSUM TABLE `{table}`")] {
                let rows = connection.query_map(query, mysql_async::Row::unwrap).await.unwrap();
                described.push(format!("{rows:?}"));
            }
        }
        described
    }
}

/// A program with the options of MariaDB's client.
fn client(database: &Database, program: &str) -> Command {
    let mut client = database.command(program);
    client.args([format!("--host={}", database.address.ip()), format!("--port={}", database.address.port())]);
    client.args([format!("--user={}", database.name), format!("--password={}", database.password)]);
    client
}
