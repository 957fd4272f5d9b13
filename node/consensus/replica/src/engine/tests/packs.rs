//! The space of packs, and their transfer to a follower.

use proptest::collection::vec;
use proptest::prelude::*;

use super::snapshots::taking_snapshots;
use super::*;
use crate::blobs::pack::HEAD_BYTES;
use crate::blobs::{Blobs, Extent, Pack};
use crate::store::Record;

/// The packs of the first group on a member's disk.
#[derive(Default)]
pub(super) struct Files(BTreeMap<u64, Bytes>);

impl Files {
    pub(super) fn write(&mut self, batch: &Batch) {
        for record in &batch.records {
            match record {
                Record::Pack { number, data, .. } => self.0.extend([(*number, data.clone().joined())]),
                Record::OwnSnapshot { packs, .. } => {
                    self.0.extend(packs.data.iter().map(|(number, data)| (*number, data.clone().joined())));
                }
                Record::RemovePack { number, .. } => drop(self.0.remove(number)),
                _ => {}
            }
        }
    }

    pub(super) fn read(&self, Extent { file, slot }: &Extent) -> Bytes {
        self.0[&file.number].slice(slot.offset as usize..(slot.offset + slot.bytes) as usize)
    }
}

fn blobs(node: &Node) -> Vec<Bytes> {
    let journal = node.engine.machine(G0).unwrap();
    let blob = |key| match journal.blobs.on_disk(key) {
        Some(extent) => node.packs.read(&extent).slice(HEAD_BYTES..),
        None => journal.blobs.in_memory(key).unwrap().clone(),
    };
    journal.lines.iter().map(|line| blob(line["blob:".len()..].parse().unwrap())).collect()
}

fn leave_behind(net: &mut Net, away: MemberId, known: &[String], missed: &[String]) {
    let leader = net.leader(G0).unwrap();
    let add = |net: &mut Net, blobs: &[String]| {
        for blob in blobs {
            net.execute(leader, &format!("blob:{blob}")).unwrap();
        }
    };
    add(net, known);
    net.agree();
    net.cut.insert(away);
    // The log is kept for active followers.
    (0..2 * net.settings.raft.election_ticks).for_each(|_| net.tick());
    add(net, missed);
}

#[test]
fn a_snapshot_is_refused_without_room_for_the_blobs_in_memory() {
    let mut net = taking_snapshots();
    let away = net.follower(G0);
    // This member writes no packs of its own.
    net.settings.snapshot_after_bytes = 1 << 20;
    net.crash(away);
    net.restart(away);
    net.space.insert(away, Space { total_bytes: 1 << 30, usable_bytes: 10_000, reserve_bytes: 0 });
    let blobs = vec!["a".repeat(1000); 25];
    leave_behind(&mut net, away, &blobs[..20], &blobs[20..]);
    net.cut.clear();
    net.until("it reports the problem", |net| net.nodes[&away].engine.trouble().is_some());
    assert!(net.nodes[&away].engine.trouble().unwrap().contains("the volume has no room"));
    assert_eq!(net.lines(away).len(), 20);
}

#[test]
fn blobs_that_were_written_to_free_memory_are_not_read_back() {
    const PACK_BYTES: u64 = 16 << 10;
    for bytes in [0, 1, 10, 100, 1000] {
        let mut blobs = Blobs::default();
        while blobs.memory_bytes() <= 2 * PACK_BYTES {
            blobs.insert(blobs.memory_bytes(), vec![0; bytes].into());
        }
        let (slots, _) = blobs.unwritten(PACK_BYTES).next().unwrap();
        blobs.written(&[Pack::new(G0, 0, slots)]);
        assert!(blobs.sparse_pack(PACK_BYTES / 2).is_none(), "blobs of {bytes} bytes");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn packs_that_are_kept_have_less_than_a_quarter_unused(blobs in vec((0..2000usize, any::<bool>()), 1..50)) {
        let mut kept = Blobs::default();
        for (key, (bytes, _)) in (0..).zip(&blobs) {
            kept.insert(key, vec![0; *bytes].into());
        }
        let packs: Vec<_> = kept.unwritten(1000).zip(0..).map(|((slots, _), at)| Pack::new(G0, at, slots)).collect();
        kept.written(&packs);
        (0..).zip(&blobs).filter(|(_, (_, is_removed))| *is_removed).for_each(|(key, _)| kept.remove(key));
        while let Some(sparse) = kept.sparse_pack(0) {
            for slot in &packs[usize::try_from(sparse.file.number).unwrap()].slots {
                kept.remove(slot.key);
            }
        }
        let heads = (blobs.len() * HEAD_BYTES) as u64;
        prop_assert!(kept.file_bytes() / 4 * 3 <= kept.disk_bytes() + heads + 3 * packs.len() as u64);
    }

    #[test]
    fn a_member_that_returns_receives_only_the_blobs_that_it_lacks(
        known in vec("[a-z]{500,1000}", 20..40),
        missed in vec("[a-z]{500,1000}", 5..20),
    ) {
        let mut net = taking_snapshots();
        let away = net.follower(G0);
        leave_behind(&mut net, away, &known, &missed);
        net.sent_bytes = 0;
        net.cut.clear();
        net.agree();

        let [known_bytes, missed_bytes] = [&known, &missed].map(|blobs| blobs.concat().len());
        // The rest: the snapshot, the list of packs, and their heads.
        let expected = missed_bytes..missed_bytes + known_bytes / 4;
        prop_assert!(expected.contains(&net.sent_bytes), "{} is not in {expected:?}", net.sent_bytes);
        prop_assert_eq!(blobs(&net.nodes[&away]), [known, missed].concat());
    }
}
