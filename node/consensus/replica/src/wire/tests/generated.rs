//! Any frame is read back, and any other bytes are refused without much memory.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::generated::{self, bytes, damage, entries, meta, number, within};

fn frame() -> impl Strategy<Value = Frame> {
    let append = (generated::position(), entries(), number(), number()).prop_map(
        |(previous, entries, commit, read_round)| {
            raft(Body::Append { previous, entries, commit: Index(commit), read_round })
        },
    );
    let chunk = (meta(), number(), number(), bytes()).prop_map(|(meta, total_bytes, offset, data)| {
        let (group, term) = (GroupId(1), meta.last.term);
        Frame::Message(PeerMessage::SnapshotChunk { group, term, meta, total_bytes, offset, data })
    });
    let found = (any::<u128>(), vec((generated::member(), ".{0,8}"), 0..4))
        .prop_map(|(cluster, members)| Frame::Found { cluster, members });
    prop_oneof![3 => select(every_frame()), 2 => append, 1 => chunk, 1 => found]
}

fn encoded(frames: &[Frame]) -> BytesMut {
    let mut stream = BytesMut::new();
    for frame in frames {
        frame.encode(&mut stream).unwrap();
    }
    stream
}

proptest! {
    #![proptest_config(generated::config(1000))]

    #[test]
    fn frames_are_read_back_however_the_stream_is_cut(frames in vec(frame(), 1..4), cut in 1..200_usize) {
        let (mut received, mut read) = (BytesMut::new(), Vec::new());
        for piece in encoded(&frames).chunks(cut) {
            received.extend_from_slice(piece);
            read.extend(std::iter::from_fn(|| Frame::decode(&mut received).unwrap()));
        }
        prop_assert_eq!((read, received.len()), (frames, 0));
    }

    #[test]
    fn a_damaged_frame_takes_memory_in_proportion_to_its_size(frame in frame(), damage in damage()) {
        let body = damage.of(&encoded(&[frame])[4..]);
        if let Ok(frame) = within(4096 + 32 * body.len(), || decode_body(&body)) {
            prop_assert_eq!(decode_body(&encoded(std::slice::from_ref(&frame))[4..]), Ok(frame));
        }
    }

    #[test]
    fn a_damaged_stream_takes_at_most_the_memory_of_one_frame(frames in vec(frame(), 1..4), damage in damage()) {
        let mut received = BytesMut::from(&damage.of(&encoded(&frames))[..]);
        within(FRAME_BYTES_MAX + 4096 + 32 * received.len(), || {
            while let Ok(Some(_)) = Frame::decode(&mut received) {}
        });
    }
}
