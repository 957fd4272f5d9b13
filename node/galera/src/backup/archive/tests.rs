use std::fs;

use futures::StreamExt;
use jiff::Timestamp;
use quartet_test_support::random;
use serde_json::json;

use super::store::Download;
use super::*;
use crate::binlog::{FORMAT, GTID, MAGIC, POINTS, TABLE_MAP, UPDATE_ROWS, XID};

fn event(kind: u8, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len() + 23).unwrap().to_le_bytes();
    let event = [&[0, 0, 0, 0, kind, 0, 0, 0, 0], &length[..], &[0; 6], body].concat();
    let sum = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, &event).to_le_bytes();
    [&event, &sum[..4]].concat()
}

/// A transaction with the seqno 7.
fn update(table: &[u8], value: i64) -> Vec<u8> {
    let (map, row) = (event(TABLE_MAP, &[&[0; 8], table].concat()), event(UPDATE_ROWS, &value.to_le_bytes()));
    [event(GTID, &[0; 13]), map, row, event(XID, &7_u64.to_le_bytes())].concat()
}

fn empty_log() -> Vec<u8> {
    [MAGIC, &event(FORMAT, b"\x04\x0010.11.19")].concat()
}

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn piece(from: i64, to: i64) -> Piece {
    let (start, to) = (LogPosition::default(), Point { at: at(to), cut: -to });
    Piece { series: "10.11".into(), from: at(from), to, start, end: start }
}

#[tokio::test]
async fn a_piece_has_exactly_the_transactions_between_its_points_whatever_happens_to_the_files() {
    let mut random = random();
    for fault in (0..4).cycle().take(60) {
        let (data, mut contents) = (tempfile::tempdir().unwrap(), vec![empty_log()]);
        let stem = logs::Stem(Some(2)).within(data.path());
        // Transactions between a cut and its time belong to the next point.
        let writes = |point: i64| [update(b"early", point), update(b"late", -point)];
        for point in 1..=10 {
            let ([early, _], [_, late]) = (writes(point + 1), writes(point));
            for transaction in [late, update(POINTS, -point), early, update(POINTS, point)] {
                contents.last_mut().unwrap().extend(transaction);
                contents.extend((random.u8(..6) == 0).then(empty_log));
            }
        }
        let hit = random.usize(..contents.len());
        let (length, mut files) = (contents[hit].len(), Vec::new());
        match fault {
            1 => contents[hit][random.usize(MAGIC.len()..length)] ^= 2,
            2 => contents[hit].truncate(length - random.usize(1..32)),
            _ => {}
        }
        let (mut scanner, mut pieces) = (Scanner::at_file(0), Vec::new());
        for (file, content) in (0..).zip(&contents).filter(|(file, _)| fault != 3 || *file as usize != hit) {
            files.push((file, 0));
            for written in [random.usize(..content.len()), content.len()] {
                fs::write(logs::path(&stem, file), &content[..written]).unwrap();
                pieces.extend(scanner.scan(&stem, &files).unwrap());
            }
        }
        assert!(fault != 0 || pieces.len() == 9, "{pieces:?}");
        for piece in pieces {
            let (mut bytes, point) = (Vec::new(), piece.to.at.as_microsecond());
            piece.copy(&stem, &mut bytes).await.unwrap();
            assert_eq!((piece.from.as_microsecond(), piece.to.cut), (point - 1, -point));
            for (other, write) in
                (point - 1..=point + 1).flat_map(|other| writes(other).map(|it| (other, it)))
            {
                assert_eq!(
                    bytes.windows(write.len()).any(|it| it == write),
                    other == point,
                    "{fault} {piece:?}"
                );
            }
        }
    }
}

#[test]
fn logs_continue_only_after_a_start_that_has_changed_nothing_behind_them() {
    for (seqno, is_replaced, by_earlier_release, continues) in [
        (Some(7), false, false, true),
        (Some(6), false, false, false),
        (None, false, false, false),
        (Some(7), true, false, false),
        (Some(7), false, true, false),
    ] {
        let root = tempfile::tempdir().unwrap();
        let volume = Volume::open(root.path()).unwrap();
        let data = volume.data();
        fs::write(data.join("quartet-binlog.index"), "").unwrap();
        fs::write(data.join("quartet-binlog.000001"), [empty_log(), update(b"any", 1)].concat()).unwrap();
        logs::after_start(data, false).unwrap();
        let span = logs::span(&volume).unwrap();
        if by_earlier_release {
            volume.write_data("grastate.dat", "").unwrap();
        }
        logs::keep(data, logs::before_start(data, seqno).unwrap()).unwrap();
        logs::after_start(data, is_replaced).unwrap();
        assert_eq!(logs::span(&volume) == Some(span), continues, "{seqno:?} {is_replaced}");
    }
}

#[test]
fn the_last_setting_for_the_expiry_of_logs_counts() {
    for (config, seconds) in [
        ("max_connections = 50", None),
        ("expire_logs_days = 9\nBinlog-Expire-Logs-Seconds='60' # a minute", Some(60)),
        ("loose_expire_logs_days = 0.5", Some(43_200)),
        ("binlog_expire_logs_seconds = 0", Some(u64::MAX)),
    ] {
        assert_eq!(logs::retention(config).map(|it| it.as_secs()), seconds, "{config}");
    }
}

#[test]
fn settings_that_take_over_the_log_are_recognized() {
    for line in ["log_bin", "LOG-BIN = own", "loose_skip_log_bin", "binlog_ignore_db = a", "log_basename = b"]
    {
        assert!(logs::conflict(&format!("max_connections = 50\n{line}\n")).is_some(), "{line}");
    }
    assert_eq!(logs::conflict("log_bin_trust_function_creators = OFF\nbinlog_row_image = MINIMAL"), None);
}

#[test]
fn needed_logs_go_only_if_they_would_fill_the_volume() {
    let files = [1, 2, 3, 4].map(|file| (file, 100 << 20));
    for (needed, free, total, kept) in
        [(1, 900, 1600, 1), (3, 900, 1600, 3), (1, 400, 900, 3), (1, 90, 1600, 2), (1, 0, 300, 4)]
    {
        assert_eq!(oldest_kept(&files, needed, (free << 20, total << 20)), Some(kept), "{free} of {total}");
    }
}

#[tokio::test]
async fn no_time_is_chosen_across_a_gap_and_no_damaged_piece_is_read() {
    let cluster = Folder::in_memory();
    let store = Store::new(&cluster, "10.11");
    for Piece { from, to, .. } in [piece(3590, 3610), piece(3610, 9000), piece(9010, 9020)] {
        store.put(from, to, Vec::new(), &[7; 250][..], &mut Window(2)).await.unwrap();
    }
    for (time, point) in
        [(3609, Some(3590)), (3610, Some(3610)), (3731, None), (9009, Some(9000)), (9020, None)]
    {
        assert_eq!(store.choose(at(3590), Some(at(time))).await.ok(), point.map(at), "{time}");
    }
    assert!(store.choose(at(3590), None).await.is_err());
    assert_eq!(store.choose(at(9010), None).await, Ok(at(9020)));

    let listing = store.list("19700101-02").await.unwrap();
    let is_being_sent = |piece, own: Option<i64>, hours| {
        listing.is_being_sent(at(piece), own.map(at), Duration::from_hours(hours))
    };
    assert!(is_being_sent(9020, None, 1) && !is_being_sent(9020, None, 0));
    assert!(!is_being_sent(9000, None, 1) && !is_being_sent(9020, Some(9010), 1));

    let stored = store.clone().get(at(3590), at(3610)).await.unwrap();
    assert_eq!((stored.chunks.len(), stored.end.len()), (3, 0));
    let name = "binlog/10.11/19700101-00/3590000000-3610000000";
    cluster.put(name, [&cluster.get(name).await.unwrap()[..], b"!"].concat()).await.unwrap();
    assert!(matches!(store.clone().get(at(3590), at(3610)).await, Err(Error::Damaged(_))));

    Store::prune(&cluster, at(3610)).await.unwrap();
    assert!(matches!(cluster.get(name).await, Err(Error::Missing(_))));
    assert_eq!(store.points(at(3610), Timestamp::MAX).await, Ok(vec![at(3610), at(9000)]));
}

#[tokio::test]
async fn pieces_of_any_size_are_read_in_order_up_to_a_missing_one() {
    let mut random = random();
    let store = Store::new(&Folder::in_memory(), "10.11");
    let mut written = Vec::new();
    for second in 0..30 {
        let events: Vec<u8> = (0..random.usize(..30) * 50).map(|_| random.u8(..)).collect();
        let Piece { from, to, .. } = piece(second, second + 1);
        store.put(from, to, Vec::new(), &events[..], &mut Window(random.usize(1..9))).await.unwrap();
        written.push(events);
    }

    let mut downloads = store.read(&(0..40).map(at).collect::<Vec<_>>());
    for events in written {
        let mut read = Vec::new();
        let end = loop {
            match downloads.next().await.unwrap().unwrap() {
                Download::Chunk(chunk) => read.extend(chunk),
                Download::End(stored) => break stored.end,
            }
        };
        assert_eq!([read, end].concat(), events);
    }
    assert!(matches!(downloads.next().await, Some(Err(Error::Missing(_)))));
}

#[test]
fn fewer_chunks_are_sent_at_once_while_they_are_slow() {
    let mut window = Window::WIDEST;
    for (seconds, chunks) in [(30, 1), (1, Window::WIDEST.0)] {
        (0..10).for_each(|_| window.record_upload(Duration::from_secs(seconds)));
        assert_eq!(window.0, chunks);
    }
}

#[tokio::test(start_paused = true)]
async fn a_gap_that_nobody_closes_asks_for_a_backup_and_later_each_time() {
    let (cluster, mut chain) = (Folder::in_memory().child("shop"), Chain::new(Duration::from_secs(5)));
    for (second, minutes) in [(100, 1), (200, 2), (300, 4)] {
        let name = quartet_client::backup::name("shop", at(second));
        let backup = Writer::begin(cluster.clone(), "galeracluster", &name).await.unwrap();
        backup.complete(json!({"version": "10.11", "point": piece(0, second).to})).await.unwrap();
        sleep(TIMEOUT).await;
        assert_eq!(chain.report(&cluster).await.unwrap().problem, None);
        chain.add(piece(second + 5, second + 10));
        for _ in 0..minutes {
            assert_eq!(chain.report(&cluster).await.unwrap().needs_backup_after, None);
            sleep(TIMEOUT).await;
        }
        let report = chain.report(&cluster).await.unwrap();
        assert!(report.problem.is_some() && report.needs_backup_after.is_some(), "{report:?}");
    }
}
