//! Queues keep unsettled messages on disk however old they are, and free the space of settled ones.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test may panic")]

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quartet_queue::{Ack, Consume, Delivery, NewMessage, Publish, Query, answer, command, query};
use quartet_replica::GroupId;
use quartet_replica::engine::EngineSettings;
use quartet_replica::runtime::{self, Handle, RuntimeSettings};
use quartet_replica::store::StoreSettings;
use quartet_sync::partition::{self, LEVEL, Partition};
use quartet_test_support::{free_port, loopback};

const MIB: usize = 1 << 20;
const PIECES: usize = 50;
const PIECE_BYTES: usize = 4 * MIB;
/// The kept log segments, the next one, and the previous snapshot.
const DISK_MAX: u64 = 64 << 20;
const TIMEOUT: Duration = Duration::from_secs(30);

/// Also reads the messages of a withheld delivery, as a consumer's member does.
async fn ask(handle: &Handle, command: command::Kind) -> answer::Kind {
    let kind = Some(partition::command::Kind::Queue(command.into()));
    let command = partition::Command { kind }.encode_to_vec().into();
    let answer = queue_answer(&handle.execute(GroupId(0), command, None, TIMEOUT).await.unwrap());
    let answer::Kind::Withheld(withheld) = answer else { return answer };

    let deliver = Query { kind: Some(query::Kind::Deliver(withheld.leased)) };
    let query = partition::Query { kind: Some(partition::query::Kind::Queue(deliver)) };
    queue_answer(&handle.query(GroupId(0), query.encode_to_vec().into(), TIMEOUT).await.unwrap())
}

fn queue_answer(encoded: &[u8]) -> answer::Kind {
    match partition::Answer::decode(encoded).unwrap().kind {
        Some(partition::answer::Kind::Queue(answer)) => answer.kind.unwrap(),
        other => panic!("not an answer about queues: {other:?}"),
    }
}

async fn publish(handle: &Handle, bodies: impl IntoIterator<Item = Bytes>) {
    let message = |body| NewMessage { body, ..NewMessage::default() };
    let messages = bodies.into_iter().map(message).collect();
    let (queue, bytes_max) = ("q".to_owned(), 256 << 20);
    let publish = Publish { queue, messages, published_at_ms: 0, bytes_max };
    assert!(matches!(ask(handle, command::Kind::Publish(publish)).await, answer::Kind::Published(_)));
}

async fn consume(handle: &Handle) -> Vec<quartet_queue::Message> {
    let consume =
        Consume { queue: "q".into(), max: 100, visibility_timeout_ms: 3_600_000, ..Consume::default() };
    match ask(handle, command::Kind::Consume(consume)).await {
        answer::Kind::Delivered(delivered) => delivered.messages,
        other => panic!("not delivered: {other:?}"),
    }
}

fn disk_bytes(folder: &Path) -> u64 {
    let files = std::fs::read_dir(folder).unwrap().map(Result::unwrap);
    // A file may be removed at this moment.
    files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_message_does_not_keep_later_settled_messages_on_disk() {
    let folder = tempfile::tempdir().unwrap();
    let listen = loopback(free_port());
    let settings = RuntimeSettings {
        security: quartet_security::Security::default(),
        name: "test".to_owned(),
        ordinal: 0,
        data: folder.path().to_owned(),
        listen,
        peers: Some([(0, listen.to_string())].into()),
        engine: EngineSettings { groups: 1, ..EngineSettings::default() },
        store: Some(StoreSettings { segment_bytes: 8 << 20, segments_kept: 4, reserve_bytes: 0 }),
    };
    let at_level = |_| Partition::at_level(LEVEL);
    let (handle, running) = runtime::start(settings.clone(), at_level).await.unwrap();
    publish(&handle, [Bytes::from_static(b"the old one")]).await;
    assert_eq!(consume(&handle).await.len(), 1);

    let mut largest = 0;
    for number in 0..PIECES {
        let body = Bytes::from(vec![u8::try_from(number).unwrap(); MIB]);
        publish(&handle, std::iter::repeat_n(body, PIECE_BYTES / MIB)).await;
        let messages = consume(&handle).await;
        assert_eq!(messages.len(), PIECE_BYTES / MIB);
        let delivery =
            |message: &quartet_queue::Message| Delivery { id: message.id, receipt: message.receipt };
        let ack = Ack { queue: "q".into(), deliveries: messages.iter().map(delivery).collect() };
        ask(&handle, command::Kind::Ack(ack)).await;
        largest = disk_bytes(folder.path()).max(largest);
    }
    assert!(largest < DISK_MAX, "{} MiB on disk", largest >> 20);
    running.stop().await;

    // The old message still exists and is in flight.
    let (handle, running) = runtime::start(settings, at_level).await.unwrap();
    let peek = query::Kind::Peek(quartet_queue::Peek { queue: "q".into(), max: 9 });
    let kind = Some(partition::query::Kind::Queue(Query { kind: Some(peek) }));
    let query = partition::Query { kind }.encode_to_vec().into();
    let answer = handle.query(GroupId(0), query, Duration::from_secs(30)).await.unwrap();
    let Some(partition::answer::Kind::Queue(answer)) = partition::Answer::decode(&*answer).unwrap().kind
    else {
        panic!("not an answer about queues");
    };
    let Some(answer::Kind::Peeked(peeked)) = answer.kind else { panic!("not peeked: {answer:?}") };
    let bodies: Vec<_> = peeked.messages.into_iter().map(|message| message.body).collect();
    assert_eq!(bodies, ["the old one"]);
    running.stop().await;
}
