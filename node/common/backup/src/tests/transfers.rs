//! Backups, restores and verifications with several pieces under way. The clock is simulated.

use std::time::Duration;

use axum::http::{HeaderMap, Method, Request};
use bytes::Bytes;
use serde_json::json;
use tokio::time::Instant;

use super::distant::DistantBucket;
use super::{begin, content, name};
use crate::connection::{BodySha256, with_checksum};
use crate::parts::{PIECE_BYTES, unsealed};
use crate::{Budget, Download, Error, Folder, ReadAhead, Reader, VERIFIED_AT_ONCE, Writer, catalog};

/// A budget for so many pieces besides each transfer's own.
fn budget(pieces: usize) -> Budget {
    Budget::new(pieces as u64 * PIECE_BYTES)
}

fn data(pieces: usize) -> Vec<u8> {
    let mut data = vec![0; pieces * usize::try_from(PIECE_BYTES).unwrap() - 1];
    fastrand::Rng::with_seed(1).fill(&mut data);
    data
}

async fn back_up(prefix: &Folder, second: i64, data: &[u8]) -> Reader {
    begin(prefix, "a", second, data).await.complete(json!({})).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn as_many_pieces_are_under_way_as_the_budget_allows() {
    for (shared, transferred, verified) in [(0, 1, 1), (2, 3, 3), (4, 5, 4), (7, 8, 4), (50, 8, 4)] {
        let (bucket, prefix) = DistantBucket::new(budget(shared));
        let data = data(30);

        let backup = back_up(&prefix, 1, &data).await;
        assert_eq!(bucket.take_running_max(), transferred, "backup with {shared}");
        assert_eq!(content(&backup).await.unwrap(), data);
        assert_eq!(bucket.take_running_max(), transferred, "restore with {shared}");
        backup.read_back().await.unwrap();
        assert_eq!(bucket.take_running_max(), verified, "verification with {shared}");
    }
}

#[tokio::test(start_paused = true)]
async fn transfers_at_once_share_the_budget_and_return_it_also_after_failures() {
    for seed in 0..60 {
        let mut random = fastrand::Rng::with_seed(seed);
        let shared = random.usize(..8);
        let pieces = random.usize(1..30);
        let fails = random.bool();
        let (bucket, prefix) = DistantBucket::new(budget(shared));
        let written = data(pieces);
        let old = back_up(&prefix, 1, &written).await;
        bucket.requests().delays = (0..pieces).map(|number| (number, random.u64(1..2000))).collect();
        bucket.requests().failing.extend(fails.then(|| random.usize(..pieces)));

        let mut new = Writer::begin(prefix.child("a"), "synccluster", &name("a", 2)).await.unwrap();
        let all =
            async { tokio::join!(new.part("data", written.as_slice()), content(&old), old.read_back()) };
        let (sent, restored, verified) = tokio::time::timeout(Duration::from_hours(1), all).await.unwrap();
        assert!(bucket.take_running_max() <= shared + 3, "seed {seed}");
        for result in [sent, verified, restored.map(|restored| assert_eq!(restored, written))] {
            assert!(
                matches!((result, fails), (Ok(()), false) | (Err(Error::Failed(_)), true)),
                "seed {seed}"
            );
        }

        bucket.requests().failing.clear();
        bucket.requests().delays.clear();
        if !fails {
            assert_eq!(content(&new.complete(json!({})).await.unwrap()).await.unwrap(), written);
        }
        bucket.take_running_max();
        back_up(&prefix, 3, &data(30)).await;
        assert_eq!(bucket.take_running_max(), shared + 1, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn transfers_end_while_another_holds_the_whole_budget() {
    let (bucket, prefix) = DistantBucket::new(budget(7));
    let stalled = prefix.transfer();
    let _held = (stalled.reserve(PIECE_BYTES).await, stalled.reserve(7 * PIECE_BYTES).await);

    let all = async {
        let backup = back_up(&prefix, 1, &data(10)).await;
        backup.read_back().await.unwrap();
        content(&backup).await.unwrap()
    };
    assert_eq!(tokio::time::timeout(Duration::from_hours(1), all).await.unwrap(), data(10));
    assert_eq!(bucket.take_running_max(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_backup_gets_the_memory_of_a_running_verification() {
    let (_bucket, prefix) = DistantBucket::new(budget(2));
    let download = |_| Download::new(PIECE_BYTES, async { Ok(Bytes::new()) });
    let mut verification = ReadAhead::new(&prefix, VERIFIED_AT_ONCE, (0..100).map(download));
    verification.next_piece().await.unwrap();

    let backup = prefix.transfer();
    let _own = backup.reserve(PIECE_BYTES).await;
    let mut shared = Box::pin(backup.reserve(2 * PIECE_BYTES));
    assert!(futures::poll!(&mut shared).is_pending());
    for _ in 0..3 {
        verification.next_piece().await.unwrap();
    }
    assert!(futures::poll!(&mut shared).is_ready());
}

/// The bookmark is saved after the hundredth piece, which has the number 99.
#[tokio::test(start_paused = true)]
async fn the_bookmark_passes_neither_a_slow_nor_a_damaged_piece() {
    let cases: [(usize, &[usize], _); 4] =
        [(99, &[100], Some("data/00000099")), (98, &[99], None), (98, &[98], None), (97, &[97, 98], None)];
    for (slow, damaged, wanted) in cases {
        let (bucket, prefix) = DistantBucket::new(budget(7));
        let backup = back_up(&prefix, 1, &data(110)).await;
        let folder = prefix.child("a").child(&name("a", 1));
        for number in damaged {
            folder.put(&format!("data/{number:08}"), vec![0; 100]).await.unwrap();
        }
        bucket.requests().delays.insert(slow, 5000);

        let first = folder.child(&format!("data/{:08}", damaged[0]));
        assert_eq!(backup.read_back().await, Err(Error::Damaged(first.to_string())));
        let bookmark = folder.get("verifying/parts/data").await.ok();
        assert_eq!(bookmark.as_deref().and_then(unsealed), wanted, "{slow} is slow, {damaged:?} damaged");
    }
}

/// Pieces this small are limited by their number: one every 10 ms. A request takes up to three times as long.
#[tokio::test(start_paused = true)]
async fn a_verification_reaches_its_pace_and_never_exceeds_it() {
    let turn = Duration::from_millis(10);
    for seed in 0..10 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (bucket, prefix) = DistantBucket::new(budget(7));
        back_up(&prefix, 1, &data(60)).await;
        bucket.requests().delays = (0..60).map(|number| (number, random.u64(1..30))).collect();
        bucket.requests().begun.clear();

        catalog::open(&prefix.paced(), &name("a", 1)).await.unwrap().read_back().await.unwrap();
        let begun = bucket.requests().begun.clone();
        assert_eq!(begun.len(), 60);
        assert!(begun.windows(2).all(|pair| pair[1] - pair[0] == turn), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn pieces_of_8_mib_are_requested_at_32_mib_a_second() {
    let (bucket, prefix) = DistantBucket::new(Budget::default());
    prefix.put("1", "piece").await.unwrap();
    bucket.requests().delays.insert(1, 520);
    bucket.requests().begun.clear();

    let paced = prefix.paced();
    let began = Instant::now();
    let download = |_| {
        let paced = paced.clone();
        Download::new(8 << 20, async move { paced.get_sized("1", 8 << 20).await })
    };
    let mut pieces = ReadAhead::new(&prefix, VERIFIED_AT_ONCE, (0..40).map(download));
    for _ in 0..40 {
        pieces.next_piece().await.unwrap();
    }
    let wanted: Vec<_> = (1..=40).map(|number| began + Duration::from_millis(250) * number).collect();
    assert_eq!(bucket.requests().begun, wanted);
}

#[tokio::test]
async fn a_known_sha256_is_not_computed_again_and_md5_is_still_sent() {
    let checksums = async |known: Option<BodySha256>| -> (HeaderMap, Vec<u8>) {
        let mut request = Request::builder().method(Method::PUT).body(Bytes::from("abc").into()).unwrap();
        if let Some(known) = known {
            request.extensions_mut().insert(known);
        }
        let (request, sha256) = with_checksum(request).await.unwrap();
        (request.headers().clone(), sha256)
    };
    let (headers, sha256) = checksums(Some(BodySha256([7; 32]))).await;
    assert_eq!(sha256, [7; 32]);
    assert_eq!(headers["content-md5"], "kAFQmDzST7DWlj99KOF/cg==");
    assert_eq!(checksums(None).await.1[..4], [0xba, 0x78, 0x16, 0xbf]);
}
