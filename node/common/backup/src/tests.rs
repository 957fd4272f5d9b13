mod distant;
mod retention;
mod role;
mod transfers;

use std::collections::BTreeMap;

use futures::TryStreamExt;
use jiff::Timestamp;
use quartet_client::backup::{self, LATEST};
use serde_json::json;

use crate::retention::Retention;
use crate::{Bucket, Error, Folder, Reader, Restore, Source, Writer, agent, catalog, inventory};

async fn prune(cluster: &Folder, keep: u16) {
    let mut entries = inventory::take(cluster, &catalog::names(cluster).await.unwrap()).await.unwrap();
    Retention::new(keep, None, Timestamp::now()).prune(cluster, &mut entries).await.unwrap();
}

fn name(cluster: &str, second: i64) -> String {
    backup::name(cluster, Timestamp::from_second(second).unwrap())
}

async fn begin(prefix: &Folder, cluster: &str, second: i64, content: &[u8]) -> Writer {
    let mut writer =
        Writer::begin(prefix.child(cluster), "synccluster", &name(cluster, second)).await.unwrap();
    writer.part("data", content).await.unwrap();
    writer
}

async fn content(backup: &Reader) -> Result<Vec<u8>, Error> {
    let mut content = Vec::new();
    backup.part("data", &mut content).await.map(|()| content)
}

async fn found(prefix: &Folder, backup: &str, time: Option<Timestamp>) -> String {
    let (s3, kind, backup) = (Bucket::default(), "synccluster".into(), backup.into());
    let wanted = Restore { revision: String::new(), s3, kind, backup, time, chosen: None };
    let found = catalog::find(prefix, &wanted).await;
    found.map_or_else(|error| error.to_string(), |backup| backup.manifest().summary.name.clone())
}

#[tokio::test]
async fn a_changed_or_missing_object_is_never_restored() {
    for seed in 0..300 {
        let (mut random, prefix) = (fastrand::Rng::with_seed(seed), Folder::in_memory());
        let data: Vec<u8> = (0..random.usize(..12) * 50).map(|_| random.u8(..)).collect();
        let whole = begin(&prefix, "a", 1, &data).await.complete(json!({"seed": seed})).await.unwrap();
        assert_eq!(content(&whole).await.unwrap(), data);
        let objects: Vec<_> = prefix.list().try_collect().await.unwrap();
        let (victim, _) = random.choice(objects).unwrap();
        let mut bytes = prefix.get(&victim).await.unwrap().to_vec();
        let at = random.usize(..bytes.len().max(1));
        match bytes.get_mut(at).filter(|_| random.bool()) {
            Some(byte) => *byte ^= 1 << random.u8(..8),
            None => bytes.truncate(at),
        }
        prefix.put(&victim, bytes).await.unwrap();
        if let Ok(backup) = catalog::open(&prefix, &name("a", 1)).await {
            assert_eq!(backup.manifest(), whole.manifest(), "seed {seed}");
            assert!(content(&backup).await.ok().is_none_or(|read| read == data), "seed {seed}");
        }
        prefix.delete(vec![victim]).await.unwrap();
        assert!(catalog::list(&prefix.child("a")).await.unwrap().is_empty(), "seed {seed}");
    }
}

/// Backups begin, complete, are abandoned and are pruned in any order, as with members that cannot reach each other.
#[tokio::test]
async fn only_whole_backups_are_listed_and_the_newest_stay() {
    for seed in 0..100 {
        let (mut random, prefix) = (fastrand::Rng::with_seed(seed), Folder::in_memory());
        let (cluster, keep) = (prefix.child("a"), random.u16(1..4));
        let (mut running, mut complete) = (Vec::new(), BTreeMap::new());
        cluster.put("blocks/1", "shared").await.unwrap();
        for second in 0..30 {
            match random.u8(..4) {
                0 => prune(&cluster, keep).await,
                1 if !running.is_empty() => {
                    let (writer, data): (Writer, Vec<u8>) =
                        running.swap_remove(random.usize(..running.len()));
                    let done = writer.complete(json!({})).await;
                    if let Ok(backup) = &done {
                        backup.mark_verified().await.unwrap();
                    }
                    complete.extend(done.map(|backup| (backup.manifest().summary.name.clone(), data)));
                }
                _ => {
                    let data = vec![random.u8(..); random.usize(..250)];
                    running.push((begin(&prefix, "a", second, &data).await, data));
                }
            }
            let listed = catalog::list(&cluster).await.unwrap();
            for backup in &listed {
                assert_eq!(content(backup).await.unwrap(), complete[&backup.manifest().summary.name]);
            }
            let newest = listed.iter().map(|backup| &backup.manifest().summary.name).take(keep.into());
            assert!(newest.eq(complete.keys().rev().take(keep.into())), "seed {seed}");
        }
        let last = begin(&prefix, "a", 99, b"").await.complete(json!({})).await.unwrap();
        last.mark_verified().await.unwrap();
        prune(&cluster, keep).await;
        assert!(catalog::list(&cluster).await.unwrap().len() <= keep.into(), "seed {seed}");
        assert!(cluster.get("blocks/1").await.is_ok());
    }
}

#[tokio::test]
async fn only_verified_backups_displace_others() {
    for seed in 0..60 {
        let (mut random, prefix) = (fastrand::Rng::with_seed(seed), Folder::in_memory());
        let (cluster, keep, mut verified) = (prefix.child("a"), random.u16(1..4), Vec::new());
        for second in 0..20 {
            let backup = begin(&prefix, "a", second, b"data").await.complete(json!({})).await.unwrap();
            let (folder, fate) = (cluster.child(&name("a", second)), random.u8(..7));
            if fate > 0 {
                backup.mark_verified().await.unwrap();
            }
            match fate {
                0 => {}
                1 => backup.mark_damaged("a page").await.unwrap(),
                2 => folder.put("manifest.json", "<html>").await.unwrap(),
                3 => {
                    let lost = random.choice(["manifest.json", "data/00000000", "started"]).unwrap();
                    folder.delete(vec![lost.into()]).await.unwrap();
                }
                _ => verified.insert(0, name("a", second)),
            }
            prune(&cluster, keep).await;
            verified.truncate(keep.into());
            let listed = catalog::list(&cluster).await.unwrap();
            let kept =
                listed.iter().filter(|it| it.verified().is_some()).map(|it| &it.manifest().summary.name);
            assert!(kept.eq(&verified), "seed {seed}");
            let oldest = catalog::names(&cluster).await.unwrap().pop();
            assert!(verified.len() < keep.into() || oldest.as_ref() == verified.last(), "seed {seed}");
        }
    }
}

#[tokio::test]
async fn retention_without_a_source_keeps_the_last_readable_and_the_last_verified_backup() {
    let prefix = Folder::in_memory();
    let cluster = prefix.child("a");
    let take = async |second| begin(&prefix, "a", second, b"data").await.complete(json!({})).await.unwrap();
    let keeps = async |seconds: &[i64], others: usize| {
        let (kept, has_others) = catalog::prune(&cluster, 1).await.unwrap();
        let kept: Vec<_> = kept.iter().map(|it| it.manifest().summary.name.clone()).collect();
        assert_eq!(kept, seconds.iter().map(|second| name("a", *second)).collect::<Vec<_>>());
        assert_eq!((cluster.folders().await.unwrap().len(), has_others), (kept.len() + others, others > 0));
    };
    take(1).await;
    let second = take(2).await;
    keeps(&[2], 0).await;
    take(3).await;
    cluster.child(&name("a", 3)).put("data/00000000", "dirt").await.unwrap();
    keeps(&[2], 1).await;
    second.mark_verified().await.unwrap();
    take(4).await;
    keeps(&[4, 2], 0).await;
}

/// No attempt lasts long enough to read all pieces.
#[tokio::test(start_paused = true)]
async fn an_interrupted_verification_continues_and_skips_no_piece() {
    for seed in 0..8 {
        let (mut random, prefix) = (fastrand::Rng::with_seed(seed), Folder::in_memory());
        begin(&prefix, "a", 1, &vec![7; 45_000]).await.complete(json!({})).await.unwrap();
        let (folder, is_damaged) = (prefix.child("a").child(&name("a", 1)), seed % 4 > 0);
        folder.put("verifying/parts/data", "data/99999999\nno checksum").await.unwrap();
        if is_damaged {
            let piece = random.usize(1..5) * 100 + random.usize(..3) - 1;
            folder.put(&format!("data/{piece:08}"), vec![8; 100]).await.unwrap();
        }
        let mut attempts = 0;
        let (backup, read) = loop {
            attempts += 1;
            assert!(attempts <= 5, "seed {seed}");
            let backup = catalog::open(&prefix.paced(), &name("a", 1)).await.unwrap();
            let time = std::time::Duration::from_millis(random.u64(1300..2500));
            if let Ok(read) = tokio::time::timeout(time, backup.read_back()).await {
                break (backup, read);
            }
        };
        assert_eq!(read.is_err(), is_damaged, "seed {seed}");
        backup.mark_verified().await.unwrap();
        assert_eq!(folder.folders().await.unwrap(), ["data"]);
    }
}

struct Hanging;

#[async_trait::async_trait]
impl Source for Hanging {
    async fn back_up(&self, _: &mut Writer) -> Result<serde_json::Value, Error> {
        std::future::pending().await
    }

    async fn choose(&self, _: &Reader, _: &Restore) -> Result<Option<String>, Error> {
        Ok(None)
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_without_progress_fails_and_leaves_nothing() {
    let cluster = Folder::in_memory().child("a");
    let error = agent::write(&Hanging, &cluster, "synccluster", &name("a", 1)).await.unwrap_err();
    assert!(error.to_string().contains("no progress"), "{error}");
    assert!(cluster.folders().await.unwrap().is_empty());
}

#[tokio::test]
async fn latest_is_refused_with_the_choices_if_several_clusters_have_backups() {
    let prefix = Folder::in_memory().child("prod");
    assert!(found(&prefix, LATEST, None).await.contains("s3://memory/prod has no complete backup"));
    let first = begin(&prefix, "a", 1, b"").await.complete(json!({})).await.unwrap();
    begin(&prefix, "a", 2, b"").await.complete(json!({})).await.unwrap();
    begin(&prefix, "a", 3, b"").await;
    let other_kind = Writer::begin(prefix.child("g"), "galeracluster", &name("g", 5)).await.unwrap();
    other_kind.complete(json!({})).await.unwrap();
    assert_eq!(found(&prefix, LATEST, None).await, name("a", 2));
    assert_eq!(found(&prefix, LATEST, Some(first.manifest().summary.completed_at)).await, name("a", 1));
    assert!(found(&prefix, LATEST, Some(Timestamp::UNIX_EPOCH)).await.contains("time must be after"));
    let piece = format!("a/{}/data/00000000", name("a", 2));
    prefix.delete(vec![piece.clone()]).await.unwrap();
    let refusal = found(&prefix, LATEST, None).await;
    assert!(refusal.ends_with(&format!("{piece} is missing. Choose one of: {}", name("a", 1))), "{refusal}");
    prefix.put(&piece, "").await.unwrap();
    let second = begin(&prefix, "b", 4, b"").await;
    assert!(found(&prefix, LATEST, None).await.contains("several clusters"));
    second.complete(json!({})).await.unwrap();
    let refusal = found(&prefix, LATEST, None).await;
    assert!(refusal.contains("several clusters") && refusal.contains(&name("b", 4)), "{refusal}");
    assert_eq!(found(&prefix, "a", None).await, name("a", 2));
    assert_eq!(found(&prefix, &name("a", 1), None).await, name("a", 1));
    assert!(found(&prefix, &name("a", 3), None).await.ends_with("manifest.json is missing"));
    assert!(found(&prefix, &name("g", 5), None).await.contains("a backup of a galeracluster"));
    for unknown in ["yesterday", &name("a", 9), &name("c", 1)] {
        assert!(found(&prefix, unknown, None).await.contains("not found. Choose one of: a-"), "{unknown}");
    }
}
