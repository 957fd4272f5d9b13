//! Both databases under steady updates, with a distant bucket: a backup, a crash, planned changes, and a restore to a time.
//!
//! The tests check that nothing is lost or copied whole. `cargo e2e bench recovery` runs them with more data, and collects
//! the figures that they print.

pub(crate) mod load;

use std::time::{Duration, Instant};

use futures::TryStreamExt;
use quartet_backup::{Bucket, Target};
use quartet_client::admin::MemberClient;
use quartet_client::backup::DEFAULT_REGION;
use quartet_client::journal::LongTask;
use quartet_security::Mode;
use quartet_test_support::certificates::Certificates;
use quartet_test_support::installed::run;
use quartet_test_support::{Cluster, Founder, Link, loopback, sized, until, within};
use serde_json::json;

use crate::bucket::{self, Server};

pub(crate) const QUARTET: &str = "Quartet";
const ROUND_TRIP: Duration = Duration::from_millis(100);
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// The size of the table.
pub(crate) fn data_bytes() -> u64 {
    std::env::var("QUARTET_RECOVERY_MIB").map_or(sized(16, 100), |text| text.parse().unwrap()) << 20
}

/// Like `until`, for work that grows with the data. It looks less often, and so leaves the processor to that work.
pub(crate) async fn finally<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let mut ticks = tokio::time::interval(LOOK_INTERVAL);
    let found = within(Duration::from_secs(180 + (data_bytes() >> 20)), async || {
        ticks.tick().await;
        look().await
    });
    found.await.unwrap_or_else(|| panic!("timed out waiting until {what}"))
}

pub(crate) async fn run_beside(mut command: std::process::Command) {
    tokio::task::spawn_blocking(move || run(&mut command)).await.unwrap();
}

/// One measurement.
pub(crate) struct Figure {
    pub(crate) time: Duration,
    /// The bytes that went over the network.
    pub(crate) bytes: u64,
    /// The longest time between two acknowledged writes. None without a load.
    pub(crate) pause: Option<Duration>,
}

impl Figure {
    pub(crate) fn print(&self, step: &str, system: &str) {
        let rounded = |value: f64| (value * 100.0).round() / 100.0;
        let seconds = self.time.as_secs_f64();
        let megabytes = f64::from(u32::try_from(self.bytes / 1000).unwrap()) / 1000.0;
        let row = json!({
            "system": system, "seconds": rounded(seconds), "megabytes": rounded(megabytes),
            "megabytes_per_second": rounded(megabytes / seconds),
            "pause_seconds": self.pause.map(|pause| rounded(pause.as_secs_f64())),
        });
        println!("\nfigure {}", json!([step, row]));
    }
}

/// A StorageCluster of one member, with TLS.
pub(crate) struct DistantBucket {
    pub(crate) server: Server,
    pub(crate) port: u16,
    link: Link,
}

impl DistantBucket {
    pub(crate) async fn start() -> Self {
        let mut cluster = Cluster::stopped(&["storage", "--copies=1"], 1, Founder::Peers);
        let tls = Certificates::new(cluster.folder(), Mode::Required);
        cluster.set_variable("QUARTET_TLS", &tls.folder);
        let mut link = Link::default();
        let address = link.to(loopback(cluster.s3[0])).await;
        link.set_delay(ROUND_TRIP / 2);

        let s3 = Bucket {
            endpoint: format!("https://{address}"),
            ca: Some(tls.ca()),
            region: DEFAULT_REGION.into(),
            bucket: "backups".into(),
            prefix: "prod".into(),
            access_key_id: "app".into(),
            secret_access_key: "the-secret-of-the-test".into(),
            ..Bucket::default()
        };
        let key = json!({"accessKeyId": s3.access_key_id, "secretAccessKey": s3.secret_access_key});
        bucket::write(&cluster.s3_settings(), &json!({"buckets": [s3.bucket], "keys": [key]}));
        cluster.start_all();
        let server = Server { cluster, s3 };
        until("the bucket exists", async || server.prefix().folders().await.ok()).await;
        Self { server, port: address.port(), link }
    }

    /// The size of all objects that have `part` in their name.
    pub(crate) async fn bytes(&self, part: &str) -> u64 {
        let objects: Vec<(String, u64)> = self.server.prefix().list().try_collect().await.unwrap();
        objects.iter().filter(|(name, _)| name.contains(part)).map(|(_, bytes)| bytes).sum()
    }

    pub(crate) async fn measure_download(&self, work: impl Future<Output = ()>) -> Figure {
        let began = Instant::now();
        let ((), traffic) = self.link.record(work).await;
        Figure { time: began.elapsed(), bytes: traffic.answer_bytes() as u64, pause: None }
    }
}

/// Returns the name of the backup, before it is verified.
pub(crate) async fn back_up(member: &MemberClient, target: &Target) -> String {
    let name = bucket::start_backup(member, target).await;
    let ended = async || member.backups().await.ok()?.ended.filter(|ended| ended.name == name);
    let ended = finally("the backup ends", ended).await;
    assert_eq!(ended.error, None);
    name
}

pub(crate) async fn verified(member: &MemberClient) {
    finally("the backup is verified", async || {
        member.backups().await.ok().filter(|report| !report.checks.verified.is_empty())
    })
    .await;
}

pub(crate) fn replays(journal: &quartet_client::journal::JournalReport) -> Option<()> {
    journal.progress.iter().any(|running| running.task == LongTask::Replay).then_some(())
}
