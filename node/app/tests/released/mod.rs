//! Volumes that a released version has written, with snapshots and logs. The script `write` makes the archive.
//!
//! Needs PostgreSQL 15, because the archive has its data.

#[cfg(feature = "long")]
mod clients;

use std::fmt::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use quartet_client::galera::MemberReport;
use quartet_client::lock::{Acquire, Grant, Mode};
use quartet_client::queue::{Consume, Publish, Published};
use quartet_client::storage::StoredFile;
use quartet_client::{StorageClient, SyncClient};
use quartet_galera::volume::{Identity, Volume};
use quartet_test_support::Process;
use serde::de::DeserializeOwned;
use tempfile::TempDir;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

const ARCHIVE: &str = "60c9354.tar.xz";
/// Written to each system: half of them before its snapshot, and half after it.
const ITEMS: usize = 20;
/// The ports of `write`. The volumes contain others near them.
const SYNC_PORT: &str = "31101";
const STORAGE_PORT: &str = "31201";
const DATABASE: &str = "127.0.0.1:31301";

fn here() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released")
}

struct Volumes(TempDir);

impl Volumes {
    fn unpack() -> Self {
        let folder = tempfile::tempdir().unwrap();
        // PostgreSQL runs as another user, which needs access.
        std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
        let tar = Command::new("tar").arg("-xf").arg(here().join(ARCHIVE)).current_dir(&folder).status();
        assert!(tar.unwrap().success());
        Self(folder)
    }

    fn text(&self, path: &str) -> String {
        std::fs::read_to_string(self.0.path().join(path)).unwrap()
    }

    /// The answers that the released version gave.
    fn acknowledged<T: DeserializeOwned>(&self, name: &str) -> Vec<T> {
        let text = self.text(&format!("acknowledged/{name}"));
        serde_json::Deserializer::from_str(&text).into_iter().map(Result::unwrap).collect()
    }

    fn serve(&self, manifest: &Path) -> Process {
        let mut dev = Process::dev(self.0.path());
        dev.command
            .args(["--partitions", "1", "--console", "off", "--database", DATABASE])
            .args(["--http-base", SYNC_PORT, "--storage-base", STORAGE_PORT])
            .args(["--postgres-bin", "/usr/lib/postgresql/15/bin", "--database-spec"])
            .arg(manifest);
        assert!(dev.start_until("Ready."), "it has ended");
        dev
    }
}

#[tokio::test]
async fn volumes_of_the_last_release_have_all_that_it_acknowledged() {
    let volumes = Volumes::unpack();
    galera_identity(&volumes);
    let mut dev = volumes.serve(&here().join("database.yaml"));
    let sync = SyncClient::new(&format!("http://127.0.0.1:{SYNC_PORT}")).unwrap();
    locks(&volumes, &sync).await;
    messages(&volumes, &sync).await;
    files(&volumes).await;
    rows(&volumes).await;
    if cfg!(feature = "long") {
        connect().await.batch_execute("ALTER TABLE by_text RENAME TO unlisted").await.unwrap();
        dev.signal(quartet_test_support::Signal::TERM);
        dev.ended().await;
        rows_move(&volumes).await;
    }
}

/// Moves the rows from the hash of that release to today's.
async fn rows_move(volumes: &Volumes) {
    let (manifest, text) =
        (volumes.0.path().join("moved.yaml"), std::fs::read_to_string(here().join("database.yaml")).unwrap());
    std::fs::write(&manifest, text.replace("shards: 2", "shards: 3\n  moves: {enabled: true}")).unwrap();
    let dev = volumes.serve(&manifest);
    assert!(dev.output().contains("3 shards"), "{}", dev.output());
    connect().await.batch_execute("ALTER TABLE unlisted RENAME TO by_text").await.unwrap();
    rows(volumes).await;
}

async fn connect() -> Client {
    let (client, connection) =
        tokio_postgres::connect(&format!("postgresql://app:app@{DATABASE}/app"), NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

fn galera_identity(volumes: &Volumes) {
    let report: MemberReport = volumes.acknowledged("galera").remove(0);
    let volume = Volume::open(&volumes.0.path().join("galera")).unwrap();
    assert_eq!(volume.identity().unwrap(), Identity { incarnation: report.incarnation, held_data: true });
    assert_eq!(volume.history().unwrap(), Some(report.position.unwrap().cluster));
    assert!(!volume.is_founding() && !volume.is_expelled() && volume.joining().unwrap().is_none());
}

async fn locks(volumes: &Volumes, client: &SyncClient) {
    let grants: Vec<Grant> = volumes.acknowledged("locks");
    assert_eq!(grants.len(), ITEMS);
    let acquire = async |resource: &str| {
        let (resource, owner) = (resource.into(), "new".into());
        client.acquire(&Acquire { resource, owner, mode: Mode::Exclusive, ttl_ms: None, wait_ms: None }).await
    };
    for grant in &grants {
        let holders = client.lock(&grant.resource).await.unwrap().holders;
        let holders: Vec<_> = holders.iter().map(|it| (&it.owner, it.fencing_token)).collect();
        assert_eq!(holders, [(&grant.owner, grant.fencing_token)]);
        assert_eq!(acquire(&grant.resource).await.unwrap_err().code(), Some("held"));
    }
    assert!(acquire("free").await.unwrap().fencing_token > grants[ITEMS - 1].fencing_token);
}

async fn messages(volumes: &Volumes, client: &SyncClient) {
    let published: Vec<Published> = volumes.acknowledged("messages");
    assert_eq!(published.len(), ITEMS);
    let wanted: Vec<_> =
        published.iter().zip(1..).map(|(it, n)| (it.msg_id.clone(), Some(format!("message {n}")))).collect();
    let (body, dedup_id) = (Some("again".into()), Some("id-1".into()));
    let again = client.publish(&Publish { queue: "jobs".into(), body, dedup_id, ..Publish::default() }).await;
    assert_eq!(again.unwrap(), published[0], "a duplicate");
    let consume = Consume { queue: "jobs".into(), max: Some(100), ..Consume::default() };
    let found = client.consume(&consume).await.unwrap().messages;
    assert_eq!(found.into_iter().map(|it| (Some(it.msg_id), it.body)).collect::<Vec<_>>(), wanted);
}

async fn files(volumes: &Volumes) {
    let client = StorageClient::new(&format!("http://127.0.0.1:{STORAGE_PORT}")).unwrap();
    let stored: Vec<StoredFile> = volumes.acknowledged("files");
    assert_eq!((stored.len(), client.list("", None, 1000).await.unwrap().files.len()), (ITEMS, ITEMS));
    for (file, n) in stored.iter().zip(1..) {
        let mut wanted = String::new();
        (n..=n * n * 10).for_each(|line| writeln!(wanted, "{line}").unwrap());
        let content = client.get(file.file_key).await.unwrap().bytes().await.unwrap();
        assert!(content == wanted.as_bytes(), "{}", file.original_filename);
    }
}

/// A statement with a key goes to one shard, so it finds the row only where the released router has put it.
async fn rows(volumes: &Volumes) {
    let client = connect().await;
    let rows = volumes.text("acknowledged/rows");
    assert_eq!(rows.lines().count(), 7 * ITEMS);
    for row in rows.lines() {
        let [table, key, number] = row.split('|').collect::<Vec<_>>()[..] else { panic!("{row}") };
        let insert = format!(
            "INSERT INTO {table} VALUES ('{key}', {number}), ('{key}', -{number}) ON CONFLICT DO NOTHING"
        );
        let select =
            format!("SELECT number FROM {table} WHERE key = '{key}' AND abs(number) = {number} ORDER BY 1");
        assert_eq!(values(&client, &select).await, [number], "{select}");
        client.simple_query(&insert).await.unwrap();
        assert_eq!(values(&client, &select).await, [&format!("-{number}"), number], "{select}");
    }
    // Both shards have each row of the reference table, and no row is on two shards.
    let joined = "SELECT count(*) FROM by_uuid JOIN copied USING (number)";
    assert_eq!(values(&client, joined).await, [(2 * ITEMS).to_string()]);
    for table in
        rows.lines().filter_map(|row| row.split('|').next()).collect::<std::collections::BTreeSet<_>>()
    {
        client.simple_query(&format!("DELETE FROM {table} WHERE number < 0")).await.unwrap();
    }
}

async fn values(client: &Client, query: &str) -> Vec<String> {
    let first = |message| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    };
    client.simple_query(query).await.unwrap().into_iter().filter_map(first).collect()
}
