//! What stops a standby: a full volume, lost settings, missing or damaged WAL, another distribution, and a new archive.

use quartet_client::backup::RESTORE_FILE;
use quartet_client::backup::standby::{FILE, Standby};
use quartet_test_support::until;
use serde_json::json;

use super::{catches_up, follow, has_problem, read_json, reports, set_standby};
use crate::bucket::{set_restore, write};
use crate::shard::backups::{KIND, Setup, next_point, rows};
use crate::shard::cluster::Cluster;
use crate::shard::space::Small;

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_that_cannot_follow_says_why_and_keeps_its_data() {
    let mut source = Setup::start().await;
    source.insert(1).await;
    source.back_up().await;
    let mut small = Small::mount(1);
    let standby = &mut small.cluster;
    let settings = follow(standby, &source.server.restore(KIND, "latest"), &source.version).await;
    catches_up(standby).await;

    lacks_room(&source, standby).await;
    lacks_settings_and_wal(&source, standby, &settings).await;

    // The source gets a table that the standby's spec lacks.
    let add_table = |cluster: &Cluster| {
        let path = cluster.folder.path().join("sharding.json");
        let mut sharding = read_json(&path);
        sharding["referenceTables"] = json!(["countries"]);
        write(&path, &sharding);
    };
    let sharding = read_json(&standby.folder.path().join("sharding.json"));
    add_table(&source.small.cluster);
    has_problem(standby, "must contain countries").await;
    add_table(standby);

    // As after a gap or a move, the source begins another stanza.
    source.small.cluster.shards[0][0].kill();
    source.folder().delete(vec!["shards/0.json".into()]).await.unwrap();
    source.small.cluster.shards[0][0].start();
    source.insert(4).await;
    source.back_up().await;
    assert!(has_problem(standby, "new archive").await.problem.unwrap().contains("second standby"));
    drop(source);

    standby.routers[0].process.kill();
    write(&standby.folder.path().join("sharding.json"), &sharding);
    set_standby(standby, &Standby { promote: true, ..settings.clone() });
    standby.routers[0].process.start();
    assert!(!has_problem(standby, "must contain countries").await.is_promoted);
    add_table(standby);
    assert_eq!(rows(standby).await, [1, 2, 3]);

    // As if the resource were created again from its first manifest.
    standby.routers[0].process.kill();
    set_standby(standby, &settings);
    standby.routers[0].process.start();
    standby.shards[0][0].start();
    reports(standby, "that it stays promoted", |report| report.is_promoted).await;
    assert_eq!(rows(standby).await, [1, 2, 3]);
}

async fn lacks_room(source: &Setup, standby: &Cluster) {
    let follower = &standby.shards[0][0];
    let ballast = follower.data().join("ballast");
    let space = rustix::fs::statvfs(follower.data()).unwrap();
    let bytes = space.f_bavail * space.f_frsize - (40 << 20);
    let file = std::fs::File::create(&ballast).unwrap();
    rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, bytes).unwrap();

    source.insert(2).await;
    has_problem(standby, "no room").await;
    assert!(follower.data().join("manager/reserve").exists() && follower.is_ready().await);
    std::fs::remove_file(ballast).unwrap();
    catches_up(standby).await;
}

async fn lacks_settings_and_wal(source: &Setup, standby: &mut Cluster, settings: &Standby) {
    standby.routers[0].process.kill();
    for file in [FILE, RESTORE_FILE] {
        std::fs::remove_file(standby.folder.path().join(file)).unwrap();
    }
    standby.shards[0][0].start();
    standby.routers[0].process.start();
    let refuses =
        async || standby.shards[0][0].report().await?.message.filter(|why| why.contains("of a standby"));
    until("the volume is not initialized", refuses).await;

    source.insert(3).await;
    next_point(&source.small.cluster).await;
    let segment = source.names("/0000000100000000/").await.pop().unwrap();
    let content = source.folder().get(&segment).await.unwrap();
    source.folder().delete(vec![segment.clone()]).await.unwrap();
    standby.routers[0].process.kill();
    set_standby(standby, settings);
    set_restore(standby.folder.path(), &source.server.restore(KIND, "latest"));
    standby.routers[0].process.start();
    assert!(has_problem(standby, "is missing. This standby keeps its data").await.until.is_some());

    // It can be decompressed, so only its checksum tells.
    let other = source.names("/0000000100000000/").await.pop().unwrap();
    source.folder().put(&segment, source.folder().get(&other).await.unwrap()).await.unwrap();
    standby.shards[0][0].start();
    has_problem(standby, "is damaged").await;
    source.folder().put(&segment, content).await.unwrap();
    catches_up(standby).await;
}
