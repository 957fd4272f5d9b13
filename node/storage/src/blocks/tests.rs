use std::fs;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use uuid::Uuid;

use super::*;

const KEY: Uuid = Uuid::from_u128(7);

fn store(reserve_bytes: u64) -> (tempfile::TempDir, BlockStore) {
    let data = tempfile::tempdir().unwrap();
    let store = BlockStore::open(data.path(), Some(reserve_bytes)).unwrap();
    (data, store)
}

fn write(store: &BlockStore, content: &[u8]) -> Written {
    let mut writer = store.create(KEY, false).unwrap();
    content.chunks(CHUNK_BYTES).for_each(|chunk| writer.write(chunk).unwrap());
    writer.finish().unwrap()
}

fn content(length: usize) -> Vec<u8> {
    (0..length).map(|n| u8::try_from(n % 251).unwrap()).collect()
}

#[tokio::test]
async fn blocks_of_all_sizes_are_read_as_written() {
    for size in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 3 * CHUNK_BYTES + 5] {
        let (_data, store) = store(0);
        let content = content(size);
        let written = write(&store, &content);
        let block = Arc::new(store.read(KEY).unwrap());
        assert_eq!((block.size_bytes(), block.digests().digest()), (size as u64, written.digest));
        let mut read = Vec::new();
        for number in 0..size.div_ceil(CHUNK_BYTES) as u64 {
            let chunk = block.chunk(number).await.unwrap();
            assert!(block.digests().matches(number, &chunk));
            read.extend(chunk);
        }
        assert_eq!(read, content);
    }
}

#[tokio::test]
async fn content_is_stored_unchanged_and_a_flipped_byte_is_detected() {
    let (data, store) = store(0);
    write(&store, &content(CHUNK_BYTES + 9));
    let path = data.path().join("blocks/07").join(KEY.to_string());
    assert!(fs::read(&path).unwrap().starts_with(&content(CHUNK_BYTES + 9)));
    let file = fs::File::options().write(true).open(&path).unwrap();
    file.write_at(b"!", CHUNK_BYTES as u64 + 3).unwrap();
    let block = Arc::new(store.read(KEY).unwrap());
    let good = async |number| block.digests().matches(number, &block.chunk(number).await.unwrap());
    assert_eq!((good(0).await, good(1).await), (true, false));
    file.set_len(100).unwrap();
    assert!(matches!(store.read(KEY), Err(BlockError::Damaged(_))));
}

#[test]
fn an_unfinished_block_is_deleted() {
    let (data, store) = store(0);
    let mut writer = store.create(KEY, false).unwrap();
    writer.write(b"half").unwrap();
    assert!(matches!(store.read(KEY), Err(BlockError::NotFound)));
    drop(writer);
    let left = || fs::read_dir(data.path().join("blocks/tmp")).unwrap().count();
    assert_eq!(left(), 0);
    // As after a crash.
    fs::write(data.path().join("blocks/tmp/x"), "half").unwrap();
    BlockStore::open(data.path(), None).unwrap();
    assert_eq!(left(), 0);
}

#[tokio::test]
async fn blocks_are_replaced_only_on_request_and_removal_is_idempotent() {
    let (_data, store) = store(0);
    write(&store, b"one");
    assert!(matches!(store.create(KEY, false), Err(BlockError::Exists)));
    let mut writer = store.create(KEY, true).unwrap();
    writer.write(b"two").unwrap();
    writer.finish().unwrap();
    assert_eq!(Arc::new(store.read(KEY).unwrap()).chunk(0).await.unwrap(), "two");
    assert_eq!(store.older_than(Duration::ZERO).unwrap(), [KEY]);
    assert!(store.older_than(Duration::from_hours(1)).unwrap().is_empty());
    store.remove(KEY).unwrap();
    store.remove(KEY).unwrap();
    assert!(matches!(store.read(KEY), Err(BlockError::NotFound)));
}

#[test]
fn writes_to_a_full_disk_are_rejected() {
    let (_data, store) = store(u64::MAX / 2);
    assert!(matches!(store.create(KEY, false), Err(BlockError::Full { .. })));
    assert_eq!(store.disk_space().unwrap().0, 0);
}

#[test]
fn blocks_belong_to_one_cluster() {
    let (_data, store) = store(0);
    assert_eq!(store.claim(KEY).unwrap(), Ok(()));
    assert_eq!(store.claim(KEY).unwrap(), Ok(()));
    assert_eq!(store.claim(Uuid::from_u128(8)).unwrap(), Err(KEY.to_string()));
}

#[test]
fn an_owner_that_a_crash_left_incomplete_is_written_again() {
    for left in ["", &KEY.to_string()[..20], "\0\0\0\0"] {
        let (data, store) = store(0);
        fs::write(data.path().join("blocks/cluster"), left).unwrap();
        assert_eq!(store.claim(KEY).unwrap(), Ok(()), "{left:?}");
        assert_eq!(store.claim(Uuid::from_u128(8)).unwrap(), Err(KEY.to_string()));
    }
}

#[test]
fn pieces_of_any_length_become_full_chunks_and_a_last_one() {
    let whole = Bytes::from(content(2 * CHUNK_BYTES + 10));
    for length in [1000, CHUNK_BYTES, 2 * CHUNK_BYTES + 10] {
        let (mut chunks, mut got) = (Chunks::default(), Vec::new());
        for piece in whole.chunks(length) {
            let mut piece = whole.slice_ref(piece);
            while !piece.is_empty() {
                got.extend(chunks.add(&mut piece));
            }
        }
        got.extend(chunks.rest());
        assert_eq!(got.iter().map(Bytes::len).collect::<Vec<_>>(), [CHUNK_BYTES, CHUNK_BYTES, 10]);
        assert_eq!(got.concat(), whole);
    }
}
