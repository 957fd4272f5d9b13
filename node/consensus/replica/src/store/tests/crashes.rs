//! Crashes during any operation.

use super::*;
use crate::disk::Random;

#[test]
fn data_of_a_failed_sync_is_durable_after_a_restart() {
    let mut kept = 0;
    for seed in 0..100 {
        let (disk, mut store) = new_store();
        write(&mut store, batch(entries(0, 1..=2)));
        store.write(&batch(entries(0, 3..=20))).unwrap();
        disk.fail_sync();
        assert!(store.sync().is_err());
        // The process restarts, but the disk does not.
        let (_, opened) = open(&disk);
        let read = indexes(&opened, 0);
        kept += usize::from(read.len() == 20);
        disk.crash(seed);
        let (_, opened) = open(&disk);
        assert_eq!((opened.damage.clone(), indexes(&opened, 0)), (None, read), "seed {seed}");
    }
    assert_eq!(kept, 100);
}

#[test]
fn a_wipe_interrupted_by_a_crash_is_completed_or_has_no_effect() {
    for cut in 0..20 {
        for seed in 0..20 {
            let (disk, mut store) = new_store();
            write(&mut store, batch(entries(0, 1..=3)));
            write(&mut store, batch(snapshot(0, 1, 2)));
            drop(store);
            disk.stop_after(cut);
            let wiped = Store::wipe(&disk).is_ok();
            disk.crash(seed);
            let (_, opened) = open(&disk);
            assert_eq!(opened.damage, None, "cut at {cut}, seed {seed}");
            assert!(!wiped || opened.identity.is_none());
            if opened.identity.is_some() {
                assert_eq!(indexes(&opened, 0), [3]);
            }
        }
    }
}

#[test]
fn an_interrupted_restore_leaves_an_empty_member() {
    let empty = Identity { cluster: None, ..identity() };
    for (cut, cut_again) in (0..40).flat_map(|cut| (0..30).map(move |again| (cut, again))) {
        let (disk, seed) = (MemoryDisk::new(ROOM), cut * 100 + cut_again);
        let (mut store, _) = open(&disk);
        write(&mut store, Batch { identity: Some(empty.clone()), ..Batch::default() });
        disk.stop_after(cut);
        let restore =
            Batch { records: (0..3).map(|group| snapshot(group, 1, 50)).collect(), ..Batch::default() };
        let _ = store.write(&restore).and_then(|_| store.sync());
        disk.crash(seed);
        disk.stop_after(cut_again);
        let _ = Store::open(disk.clone(), settings());
        disk.crash(seed);
        let (mut store, opened) = open(&disk);
        assert_eq!((opened.damage, opened.identity), (None, Some(empty.clone())), "seed {seed}");
        write(&mut store, Batch { identity: Some(identity()), ..batch(entries(0, 1..=2)) });
        let (_, opened) = open(&disk);
        assert_eq!((indexes(&opened, 0), opened.groups.len()), (vec![1, 2], 1), "seed {seed}");
    }
}

#[test]
fn crashes_lose_no_synced_data_and_invent_none() {
    let mut runs = Runs::default();
    let seeds = quartet_test_support::sized(1000, 10_000);
    for seed in 0..seeds {
        runs.run(seed);
    }
    println!("{runs:?}");
    assert!(runs.crashes > 2 * seeds && runs.snapshots > seeds && runs.rotations > seeds / 5, "{runs:?}");
    assert!(runs.lost_unsynced > seeds / 10 && runs.kept_unsynced > seeds / 10, "{runs:?}");
}

#[derive(Debug, Default)]
struct Runs {
    crashes: u64,
    snapshots: u64,
    rotations: u64,
    lost_unsynced: u64,
    kept_unsynced: u64,
}

impl Runs {
    fn run(&mut self, seed: u64) {
        let mut random = Random::new(seed);
        let (disk, mut store) = new_store();
        let mut model = Opened { identity: Some(identity()), ..Opened::default() };
        for crash in 0..3 {
            disk.stop_after(random.below(120) as u64);
            // Possible states after a crash: the last synced one and each later one.
            let mut possible = vec![model.clone()];
            for _ in 0..60 {
                let records: Vec<Record> = (0..=random.below(2))
                    .map(|_| self.next_record(&mut random, &mut model, &mut possible))
                    .collect();
                if store.write(&Batch { records, ..Batch::default() }).is_err() {
                    break;
                }
                if random.below(2) == 0 {
                    if store.sync().is_err() {
                        break;
                    }
                    possible.drain(..possible.len() - 1);
                }
                if random.below(8) == 0
                    && let Some(own) = own_snapshot(&mut random, &model)
                {
                    let own = batch(own);
                    model.write(&own);
                    possible.push(model.clone());
                    if store.write(&own).and_then(|_| store.write_on()).is_err() {
                        break;
                    }
                    possible.drain(..possible.len() - 1);
                }
            }
            self.rotations += store.number();
            disk.crash(random.next());
            self.crashes += 1;
            let (opened_store, opened) = open(&disk);
            let at = possible.iter().position(|state| *state == opened);
            assert!(
                at.is_some(),
                "seed {seed}, crash {crash}: {opened:?} is neither the synced state nor a later one"
            );
            self.kept_unsynced += u64::from(at > Some(0));
            self.lost_unsynced += u64::from(at < Some(possible.len() - 1));
            (store, model) = (opened_store, opened);
        }
    }

    fn next_record(&mut self, random: &mut Random, model: &mut Opened, possible: &mut Vec<Opened>) -> Record {
        let group = GroupId(u16::try_from(random.below(3)).unwrap());
        let log = model.group(group).recovered.clone();
        let start = log.snapshot.last.index.0 + 1;
        let end = log.entries.last().map_or(start, |last| last.index.0 + 1);
        let term = log.hard_state.term.0;
        let record = match random.below(8) {
            0 => Record::HardState {
                group,
                state: HardState { term: Term(term + 1), vote: (random.below(2) == 0).then(me) },
            },
            1 => {
                self.snapshots += 1;
                let known = log.entries.get(random.below(8));
                let last = known.map_or(
                    Position { term: Term(term + 1), index: Index(end + random.below(5) as u64) },
                    Entry::position,
                );
                snapshot(group.0, last.term.0, last.index.0)
            }
            _ => {
                let first = end - (random.below(3) as u64).min(end - start);
                let size = if random.below(10) == 0 { 4000 } else { random.below(300) };
                let entries =
                    (first..=first + random.below(4) as u64).map(|index| entry(term, index, size)).collect();
                Record::Entries { group, entries }
            }
        };
        model.write(&batch(record.clone()));
        possible.push(model.clone());
        record
    }
}

/// A snapshot at an entry of the log.
fn own_snapshot(random: &mut Random, model: &Opened) -> Option<Record> {
    let (group, log) = model.groups.iter().nth(random.below(3))?;
    let last = log.recovered.entries.get(random.below(8))?.position();
    let Record::Snapshot { meta, data, .. } = snapshot(group.0, last.term.0, last.index.0) else {
        return None;
    };
    Some(Record::OwnSnapshot { group: *group, meta, data, packs: NewPacks::default() })
}
