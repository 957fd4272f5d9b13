//! Snapshots sent from leaders to followers, and compaction of logs.

use quartet_raft::{Body, Message, Position, SnapshotMeta};

use super::*;
use crate::engine::state::SNAPSHOT_AFTER_ENTRIES;

/// Members that take snapshots often and send them in many chunks.
pub(super) fn taking_snapshots() -> Net {
    let mut net = Net::founded(&[0, 1, 2]);
    net.settings.snapshot_after_bytes = 500;
    net.settings.keep_entries = 0;
    net.settings.chunk_bytes = 16;
    for ordinal in [0, 1, 2] {
        net.crash(member(ordinal));
        net.restart(member(ordinal));
    }
    net.until("there is a leader", |net| net.leader(G0).is_some());
    net
}

/// A cluster with one crashed follower, which needs entries that the other logs no longer have.
pub(super) fn one_far_behind() -> (Net, MemberId) {
    let mut net = taking_snapshots();
    let away = net.follower(G0);
    net.crash(away);
    // The log is kept for active followers. Wait until the crashed one no longer counts as active.
    for _ in 0..2 * net.settings.raft.election_ticks {
        net.tick();
    }
    let leader = net.leader(G0).unwrap();
    for count in 0..50 {
        net.execute(leader, &format!("command {count}")).unwrap();
    }
    (net, away)
}

#[test]
fn a_member_behind_the_log_receives_a_snapshot_in_chunks() {
    let (mut net, away) = one_far_behind();
    net.restart(away);
    net.agree();
    assert!(net.chunks > 10, "{} chunks", net.chunks);
    assert_eq!(net.lines(away).len(), 50);
    net.crash(away);
    net.restart(away);
    net.agree();
}

#[test]
fn small_entries_do_not_pile_up_in_memory() {
    let mut net = Net::founded(&[0]);
    for _ in 0..2 * SNAPSHOT_AFTER_ENTRIES {
        net.execute(member(0), "x").unwrap();
    }

    let raft = &net.nodes[&member(0)].engine.groups[&G0].raft;
    let kept = raft.last().index.0 - raft.first_index().0;
    assert!(kept <= SNAPSHOT_AFTER_ENTRIES + net.settings.keep_entries, "{kept} entries");
}

#[test]
fn a_lost_chunk_is_resent_when_the_next_one_arrives() {
    let (mut net, away) = one_far_behind();
    net.lose_chunks = 2;
    net.restart(away);
    net.until("the transfer starts", |net| net.chunks > 0);
    let start = net.now;
    net.until("the snapshot is installed", |net| net.lines(away).len() == 50);
    let took = net.now.saturating_sub(start);
    assert!(took < net.settings.tick * 10, "{took:?}");
}

/// Number of chunks of the largest snapshot.
fn chunks(net: &Net) -> usize {
    let snapshots = net.nodes.values().map(|node| node.engine.encode_state(G0).unwrap().len());
    snapshots.max().unwrap().div_ceil(net.settings.chunk_bytes)
}

#[test]
fn delayed_acknowledgments_cause_no_resends() {
    let (mut net, away) = one_far_behind();
    net.reverse_acks = true;
    net.restart(away);
    net.agree();
    assert_eq!(net.lines(away).len(), 50);
    assert!(net.chunks <= chunks(&net), "{} chunks were sent instead of {}", net.chunks, chunks(&net));
}

fn receive(net: &mut Net, to: MemberId, from: MemberId, message: PeerMessage) -> Vec<PeerMessage> {
    let now = net.now;
    let engine = &mut net.nodes.get_mut(&to).unwrap().engine;
    engine.handle(now, Event::Message { from, message });
    engine.take_output(now).send.into_iter().filter(|(to, _)| *to == from).map(|(_, reply)| reply).collect()
}

#[test]
fn a_delayed_chunk_of_an_older_snapshot_does_not_replace_a_newer_one() {
    let mut net = Net::founded(&[0, 1, 2]);
    let (leader, follower) = (net.leader(G0).unwrap(), net.follower(G0));
    let term = net.nodes[&leader].engine.raft(G0).unwrap().standing().term;
    let mut send_chunk = |index, offset| {
        let meta = SnapshotMeta { last: Position { term, index: Index(index) }, ..SnapshotMeta::default() };
        let data = Bytes::from_static(&[0; 8]);
        let chunk = PeerMessage::SnapshotChunk { group: G0, term, meta, total_bytes: 100, offset, data };
        let replies = receive(&mut net, follower, leader, chunk);
        replies.into_iter().find_map(|reply| match reply {
            PeerMessage::SnapshotAck { received_bytes, installed: false, .. } => Some(received_bytes),
            _ => None,
        })
    };
    assert_eq!(send_chunk(500, 0), Some(8));
    assert_eq!(send_chunk(400, 0), None, "ignored, because a newer one was started");
    assert_eq!(send_chunk(500, 8), Some(16), "the newer one continues");
    assert_eq!(send_chunk(600, 0), Some(8), "an even newer one replaces it");
}

#[test]
fn a_slow_snapshot_transfer_is_not_followed_by_another_one() {
    let (mut net, away) = one_far_behind();
    let leader = net.leader(G0).unwrap();
    net.lose_chunks = usize::MAX;
    net.restart(away);
    net.until("the transfer starts", |net| net.chunks > 0);
    for count in 50..150 {
        net.execute(leader, &format!("command {count}")).unwrap();
    }
    let sent = net.snapshots_sent.first().map(|(_, index)| *index);
    let newest = net.nodes[&leader].engine.raft(G0).unwrap().snapshot().last.index;
    assert!(sent < Some(newest), "the leader must have taken newer snapshots");
    net.lose_chunks = 0;
    net.agree();
    assert_eq!(net.lines(away).len(), 150);
    assert_eq!(net.snapshots_sent.len(), 1, "{:?}", net.snapshots_sent);
}

#[test]
fn the_log_is_kept_for_active_followers() {
    let mut net = taking_snapshots();
    let (leader, late) = (net.leader(G0).unwrap(), net.follower(G0));
    net.agree();
    // Shorter than an election timeout, so that it still counts as active.
    net.cut.insert(late);
    for count in 0..100 {
        net.execute(leader, &format!("command {count}")).unwrap();
    }
    let compacted = net.nodes[&leader].engine.raft(G0).unwrap().snapshot().last.index;
    assert!(compacted > Index(50), "the leader must have taken snapshots: {compacted:?}");
    net.cut.clear();
    net.agree();
    assert_eq!((net.lines(late).len(), net.chunks), (100, 0));
}

#[test]
fn entries_received_while_a_snapshot_is_written_leave_no_gap_on_disk() {
    let mut net = Net::founded(&[0, 1, 2]);
    net.execute(member(0), "before").unwrap();
    net.agree();
    let (leader, slow) = (net.leader(G0).unwrap(), net.follower(G0));
    let previous = net.nodes[&slow].engine.raft(G0).unwrap().last();
    net.cut.insert(slow);
    for count in 0..10 {
        net.execute(leader, &format!("meanwhile {count}")).unwrap();
    }
    let engine = &net.nodes[&leader].engine;
    let raft = engine.raft(G0).unwrap();
    let term = raft.standing().term;
    let meta = raft.meta_at(raft.committed()).unwrap();
    let data = engine.encode_state(G0).unwrap();
    let log = &net.nodes[&leader].disk.groups[&G0].recovered.entries;
    let entries: Vec<_> = log.iter().filter(|entry| entry.index > previous.index).take(3).cloned().collect();
    assert!(entries.last().unwrap().index < meta.last.index);

    net.stuck.insert(slow);
    let total_bytes = data.len() as u64;
    let whole = PeerMessage::SnapshotChunk { group: G0, term, meta, total_bytes, offset: 0, data };
    let body = Body::Append { previous, entries, commit: Index(0), read_round: 0 };
    let append = PeerMessage::Raft { group: G0, message: Message { term, body } };
    for message in [whole, append] {
        let node = net.nodes.get_mut(&slow).unwrap();
        node.engine.handle(net.now, Event::Message { from: leader, message });
        net.run();
    }
    assert_eq!(net.lines(slow), ["before"], "the snapshot is not on disk yet");
    net.stuck.clear();
    net.run();
    assert_eq!(net.lines(slow).len(), 11, "the snapshot is installed");
    net.cut.clear();
    net.execute(leader, "after").unwrap();
    net.agree();

    let found = &net.nodes[&slow].disk.groups[&G0].recovered;
    let indexes: Vec<_> = found.entries.iter().map(|entry| entry.index.0).collect();
    let expected: Vec<_> = (found.snapshot.last.index.0 + 1..).take(indexes.len()).collect();
    assert_eq!(indexes, expected, "the log on disk must start after the snapshot");
    net.crash(slow);
    net.restart(slow);
    net.agree();
    assert_eq!(net.lines(slow).len(), 12);
}

#[test]
fn a_snapshot_that_cannot_be_restored_is_rejected_and_retried_later() {
    let (mut net, away) = one_far_behind();
    net.garble_chunks = true;
    net.restart(away);
    let before = net.nodes[&away].engine.encode_state(G0);
    let trouble = |net: &Net| net.nodes[&away].engine.report().trouble;
    net.until("the problem is reported", |net| trouble(net).is_some_and(|why| why.contains("group 0")));
    assert_eq!(net.nodes[&away].engine.encode_state(G0), before);
    assert_eq!(net.nodes[&away].disk.groups[&G0].recovered.snapshot, SnapshotMeta::default());
    // The snapshot is not resent continuously.
    let (chunks, start) = (net.chunks, net.now);
    net.until("20 seconds have passed", |net| net.now.saturating_sub(start) > Duration::from_secs(20));
    let per_second = (net.chunks - chunks) / 20;
    assert!(per_second <= 8, "{per_second} chunks per second");
    // The member also continues after a crash.
    net.crash(away);
    net.restart(away);
    net.until("the problem is reported again", |net| trouble(net).is_some());

    net.garble_chunks = false;
    net.agree();
    assert_eq!((net.lines(away).len(), trouble(&net)), (50, None));
}
