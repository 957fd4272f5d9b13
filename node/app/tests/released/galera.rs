//! GaleraCluster: MariaDB's data with the manager's files, backups and archived binary logs.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};
use quartet_client::admin::{self, AdminClient, MemberClient};
use quartet_client::galera::{Bootstrap, MemberReport, MemberState};
use quartet_client::manager::ManagerClient;
use quartet_security::Mode;
use quartet_test_support::galera::{Member, Spec, TOKEN};
use quartet_test_support::{Place, Process, WAIT_TIMEOUT, free_address, until};
use uuid::Uuid;

use super::archive::{Archive, ITEMS, Unpacked};
use crate::bucket::{Server, choose, set_restore};

/// The same user as in `write`.
const SPEC: Spec = Spec { init_sql: "", users: &["app"], password: "app", revision: 1 };

#[tokio::test(flavor = "multi_thread")]
async fn volumes_keep_their_identity_and_have_all_rows() {
    for archive in Archive::find("galera", &["222746ee"]) {
        let volumes = archive.volumes().await;
        let old: MemberReport = serde_json::from_str(&volumes.acknowledged("report").unwrap()).unwrap();
        let old_position = old.position.unwrap();
        fs::write(volumes.path("token"), TOKEN).unwrap();
        let mut manager = Manager::new(&volumes, volumes.folder(), volumes.address);
        manager.process.command.env("QUARTET_PASSWORDS", volumes.path("passwords"));

        manager.process.start();
        let report = manager.bootstrap(MemberState::Waiting).await;
        let position = report.position.unwrap();
        assert_eq!((report.incarnation, position.cluster), (old.incarnation, old_position.cluster));
        assert!(position.seqno >= old_position.seqno, "{position:?} follows {old_position:?}");
        manager.check_rows().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_and_archived_logs_have_all_rows() {
    let server = Server::start().await;
    for backups in Archive::find("galera", &["c757d29b", "10a591e6"]).iter().filter_map(Archive::backups) {
        let restore = backups.upload(&server, "galeracluster").await;
        let (folder, address) = (tempfile::tempdir().unwrap(), free_address());
        SPEC.write_settings(folder.path(), &[address], "mariabackup");
        set_restore(folder.path(), &restore);
        let mut manager = Manager::new(&backups, folder.path(), address);

        manager.process.start();
        let chosen = choose(&manager.admin(), folder.path(), &restore).await.unwrap();
        assert_eq!(chosen.backup, backups.last_backup());
        manager.bootstrap(MemberState::Empty).await;
        manager.check_rows().await;
    }
}

/// The manager of the only member.
struct Manager {
    process: Process,
    address: Ipv4Addr,
}

impl Manager {
    /// It does not run yet.
    fn new(written: &Unpacked, folder: &Path, address: Ipv4Addr) -> Self {
        let member = Member { place: &Place::of_test(folder), ordinal: 0, address };
        let config = fs::read_to_string(written.path("server.cnf")).unwrap();
        let mut process = member.manager(None);
        process.command.env("QUARTET_SERVER_CONFIG", member.server_config("16M", Mode::Off) + &config);
        Self { process, address }
    }

    fn admin(&self) -> MemberClient {
        AdminClient::new(WAIT_TIMEOUT).unwrap().member((self.address, admin::PORT).into(), TOKEN)
    }

    /// Gives the operator's permission when the member is in this state. Returns its report when it is Synced.
    async fn bootstrap(&self, state: MemberState) -> MemberReport {
        let client = ManagerClient::new(self.admin());
        let reaches = async |state| {
            let report = async || client.report().await.ok().filter(|report| report.state == state);
            until(&format!("the member is {state:?}"), report).await
        };

        let MemberReport { incarnation, run, position, .. } = reaches(state).await;
        let grant = Bootstrap { operation: Uuid::new_v4(), incarnation, run, position, new_history: false };
        until("the permission is accepted", async || client.bootstrap(&grant).await.ok()).await;
        reaches(MemberState::Synced).await
    }

    async fn check_rows(&self) {
        let options = OptsBuilder::default()
            .ip_or_hostname(self.address.to_string())
            .prefer_socket(false)
            .user(Some(SPEC.users[0]))
            .pass(Some(SPEC.password))
            .db_name(Some("shop"));
        let mut client = until("the user logs in", async || Conn::new(options.clone()).await.ok()).await;

        let items: Vec<(usize, String)> = client.query("SELECT * FROM items ORDER BY id").await.unwrap();
        assert_eq!(items, (1..=ITEMS).map(|id| (id, format!("clé {id}"))).collect::<Vec<_>>());

        // Each item has created a table, and dropped that of the item before.
        let tables: Vec<String> = client.query("SHOW TABLES").await.unwrap();
        assert_eq!(tables, ["items", &format!("t{ITEMS}"), "ticks"]);
        let ids: Vec<usize> = client.query(format!("SELECT id FROM t{ITEMS}")).await.unwrap();
        assert_eq!(ids, [ITEMS]);

        client.query_drop("INSERT INTO items VALUES (0, 'new')").await.unwrap();
    }
}
