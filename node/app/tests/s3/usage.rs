//! A member warns before it refuses uploads, whichever of its limits comes first.

use std::path::PathBuf;
use std::process::Command;

use quartet_test_support::installed::run;
use quartet_test_support::{Cluster, Founder, until};

/// Needs root.
struct Tmpfs(PathBuf);

impl Drop for Tmpfs {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warning_comes_before_the_first_refusal_and_ends_after_deletions() {
    for (what, volume, memory, bytes, metrics) in [
        ("space", "size=64m,nr_inodes=0", "2Gi", 1 << 20, ["volume_used_bytes", "volume_limit_bytes"]),
        ("inodes", "size=512m,nr_inodes=400", "2Gi", 1, ["volume_used_inodes", "volume_limit_inodes"]),
        ("memory for names", "size=512m", "4Mi", 1, ["records_bytes", "records_limit_bytes"]),
    ] {
        let mut cluster = Cluster::stopped(&["storage", "--memory-limit", memory], 1, Founder::Peers);
        let mounted = Tmpfs(cluster.data(0));
        std::fs::create_dir_all(&mounted.0).unwrap();
        run(Command::new("mount").args(["-t", "tmpfs", "-o", volume, "tmpfs"]).arg(&mounted.0));
        cluster.manage();
        cluster.start_all();
        cluster.all_ready().await;
        let (client, admin, name) = (cluster.storage(0), cluster.admin(0), "n".repeat(1000));
        let warnings = async || admin.storage_warnings().await.unwrap().nearly_full;
        let mut keys = Vec::new();
        while warnings().await.is_empty() {
            keys.push(client.put(&name, vec![0; bytes]).await.unwrap().file_key);
        }
        assert_eq!(warnings().await, [what]);
        let answer = quartet_client::http().build().unwrap().get(cluster.url(0) + "/metrics").send().await;
        let text = answer.unwrap().text().await.unwrap();
        let [used, limit] = metrics.map(|name| {
            let value = text.lines().find_map(|line| line.strip_prefix(&format!("storage_{name} ")));
            value.unwrap().parse::<f64>().unwrap()
        });
        assert!((0.85..1.0).contains(&(used / limit)), "{what}: {used} of {limit}");
        let warned_at = keys.len();
        while let Ok(stored) = client.put(&name, vec![0; bytes]).await {
            keys.push(stored.file_key);
        }
        assert!(
            (warned_at + 1..2 * warned_at).contains(&keys.len()),
            "{what}: {warned_at} of {}",
            keys.len()
        );
        for key in keys {
            client.delete(key).await.unwrap();
        }
        until("the warning ends", async || warnings().await.is_empty().then_some(())).await;
    }
}
