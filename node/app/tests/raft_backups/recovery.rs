//! Two of three volumes are lost, and the cluster continues from a third that lags behind.

use std::collections::BTreeSet;
use std::time::Duration;

use quartet_client::admin::{Address, ChangeMembership, GroupChange, MemberReport, Reset};
use quartet_client::cache::Put;
use quartet_client::recovery::{CLUSTER_FILE, Recover, successor};
use quartet_client::storage::{FileEntry, admin::StorageReport};
use quartet_test_support::{Cluster, Founder, random, until};
use tokio::task::JoinSet;
use uuid::Uuid;

use super::model::Model;
use super::{launch, storage, sync};

/// Waits until the member has all that is committed now.
async fn caught_up(members: &Cluster, member: usize) {
    let reports = members.reports().await;
    let has_all = |own: &MemberReport| {
        let mut groups = reports.iter().flat_map(|report| report.groups.iter().zip(&own.groups));
        groups.all(|(other, own)| own.commit_index >= other.commit_index)
    };
    until("the member has caught up", async || Some(members.report(member).await).filter(has_all)).await;
}

/// Exchanges the volumes of these members with those on a drawer, which are empty at first.
fn swap_volumes(members: &mut Cluster, which: &[usize], drawer: usize) {
    for member in which {
        members.kill(*member);
        let (data, moving) = (members.data(*member), members.folder().join("moving"));
        let shelved = members.folder().join(format!("drawer-{drawer}-{member}"));
        std::fs::create_dir_all(&shelved).unwrap();
        for (from, to) in [(&data, &moving), (&shelved, &data), (&moving, &shelved)] {
            std::fs::rename(from, to).unwrap();
        }
    }
    for member in which {
        members.start_member(*member);
    }
}

/// With `crash_after`, the member is killed so long after the first command.
async fn recover(members: &mut Cluster, member: usize, crash_after: Option<Duration>) -> Uuid {
    members.start_member(member);
    let (report, admin) = (members.report(member).await, members.admin(member));
    let now_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap();
    let cluster = successor(report.cluster.unwrap(), now_ms);
    let last_indexes = report.groups.iter().map(|group| (group.group, group.last_index)).collect();
    let command = Recover { operation: cluster, cluster, member: members.peer(&report), last_indexes };
    if let Some(delay) = crash_after {
        let _ = tokio::join!(admin.recover(&command), async {
            tokio::time::sleep(delay).await;
            members.start_member(member);
        });
    }
    until("the recovery is accepted", async || admin.recover(&command).await.ok()).await;
    assert_eq!(members.report(member).await.cluster, Some(cluster));
    cluster
}

/// Makes all members learners, and then voters.
async fn add_all(members: &Cluster, cluster: Uuid) {
    until("all members are ready", async || {
        let reports = members.reports().await;
        for (member, report) in reports.iter().enumerate() {
            let changes = report.groups.iter().map(|group| {
                let has_vote = |it: &Address| {
                    group.configuration.voters.contains(&it.peer)
                        || group.progress.iter().any(|known| known.peer == it.peer && known.caught_up)
                };
                let (voters, learners) = reports.iter().map(|it| members.peer(it)).partition(has_vote);
                GroupChange {
                    group: group.group,
                    expected_index: group.configuration.index,
                    voters,
                    learners,
                }
            });
            let change = ChangeMembership { operation: cluster, cluster, groups: changes.collect() };
            // Only leaders accept it.
            let _ = members.admin(member).change_membership(&change).await;
        }
        (members.ready_members().await == members.count()).then_some(())
    })
    .await;
}

async fn copies(members: &Cluster, what: &str, holds: impl Fn(&StorageReport) -> bool) {
    until(what, async || members.reports().await.into_iter().filter_map(|it| it.storage).find(&holds)).await;
}

fn is_superseded(report: &MemberReport) -> bool {
    report.message.as_ref().is_some_and(|message| message.contains("was recovered"))
}

async fn cache_version(members: &Cluster, member: usize) -> u64 {
    let client = members.sync(member);
    until("a write", async || client.cache_put(&Put::text("key", "value")).await.ok()).await.version
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sync_cluster_keeps_what_the_survivor_has_and_never_repeats_a_number() {
    let (mut members, mut random) = (launch(sync::ROLE, 3, Founder::Operator, None), random());
    members.all_ready().await;
    let highest = sync::Highest::default();
    for round in 0..2 {
        let survivor = random.usize(..3);
        let lost = [(survivor + 1) % 3, (survivor + 2) % 3];
        let (model, mut clients) = (Model::default(), JoinSet::new());
        for number in 0..sync::QUEUES {
            let (client, queue) = (members.sync(lost[number % 2]), format!("q{number}"));
            clients.spawn(sync::work(client, queue, model.clone(), highest.clone(), random.fork()));
        }
        model.changes(random.usize(60..120)).await;
        let lag = async {
            caught_up(&members, survivor).await;
            model.changes(40).await;
            members.kill(survivor);
        };
        let ((), allowed) = model.during(lag).await;
        // So that it misses an election, too.
        members.start_member(lost[0]);
        model.changes(40).await;
        model.end(clients).await;
        let version = cache_version(&members, lost[0]).await;

        swap_volumes(&mut members, &lost, round);
        let crash_after = (round == 0).then(|| Duration::from_millis(random.u64(..100)));
        let cluster = recover(&mut members, survivor, crash_after).await;

        // The old majority returns. It hears of the recovery from the survivor, or else from the operator.
        if round == 0 {
            members.kill(survivor);
            std::fs::write(members.folder().join(CLUSTER_FILE), format!("{cluster}\n")).unwrap();
        }
        swap_volumes(&mut members, &lost, round);
        for member in lost {
            assert!(round > 0 || is_superseded(&members.report(member).await));
            until("the old member stops", async || Some(members.report(member).await).filter(is_superseded))
                .await;
            members.sync(member).acquire(&sync::acquire("free", "old", 0)).await.unwrap_err();
        }
        swap_volumes(&mut members, &lost, round);
        if round == 0 {
            members.start_member(survivor);
        }

        add_all(&members, cluster).await;
        let locks = sync::once(&members.sync(0), async |client| client.locks("").await).await;
        assert!(locks.locks.is_empty(), "{locks:?}");
        sync::check_numbers(&members, &highest).await;
        assert!((version + 1..1 << 53).contains(&cache_version(&members, survivor).await));
        allowed.check(&sync::drain(&members).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_storage_cluster_repairs_copies_names_lost_files_and_finds_them_on_an_old_volume() {
    let mut members = launch(&["storage", "--copies", "2"], 3, Founder::Operator, None);
    members.all_ready().await;
    let (model, mut clients, mut random) = (Model::default(), JoinSet::new(), random());
    for member in 0..3 {
        let (client, objects) = (members.storage(member), storage::objects(&members, member));
        until("the bucket exists", async || objects.folders().await.ok()).await;
        clients.spawn(storage::work(client, objects, model.clone(), random.fork()));
    }
    let is_doomed = |file: &FileEntry| file.nodes.iter().all(|node| node != "node-3");
    model.changes(80).await;
    model.end(clients).await;
    let client = members.storage(0);
    until("a file has no copy on the survivor", async || {
        let value = random.u64(2..);
        client.put(&format!("file-{value}"), storage::content(value)).await.ok()?;
        copies(&members, "all copies exist", |it| !it.rebalancing && it.queued == 0).await;
        storage::files(&members).await.into_iter().find(is_doomed)
    })
    .await;
    caught_up(&members, 2).await;
    let (before, files) = (storage::read_all(&members).await, storage::files(&members).await);
    members.kill(2);
    until("an upload that the survivor misses", async || client.put("late", "text").await.ok()).await;

    swap_volumes(&mut members, &[0, 1], 0);
    let cluster =
        recover(&mut members, 2, random.bool().then(|| Duration::from_millis(random.u64(..50)))).await;
    add_all(&members, cluster).await;
    copies(&members, "all others are repaired", |it| it.lost > 0 && it.under_replicated == it.lost).await;
    let lost = until("the lost files", async || client.lost_files().await.ok()).await.files;
    let named: BTreeSet<_> =
        lost.iter().map(|it| &it.original_filename).filter(|it| !it.starts_with("s3://")).collect();
    assert_eq!(named, files.iter().filter(|it| is_doomed(it)).map(|it| &it.original_filename).collect());

    swap_volumes(&mut members, &[0], 0);
    let old =
        until("the old member stops", async || Some(members.report(0).await).filter(is_superseded)).await;
    members.admin(0).reset(&Reset { operation: cluster, incarnation: old.incarnation }).await.unwrap();
    add_all(&members, cluster).await;
    until("the copies are checked", async || client.recover("node-1").await.ok()).await;
    copies(&members, "no file is lost", |it| it.lost == 0).await;
    assert_eq!(storage::read_all(&members).await, before);
}
