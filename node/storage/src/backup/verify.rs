//! Checks that the bucket has the blocks of a backup, and that they have their checksums.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use quartet_backup::{Error, Object, Reader};
use uuid::Uuid;

use super::pool::{self, Mark, Pool, Unsent};
use super::{MARKS, unanswered};
use crate::storage::Storage;

const BLOCKS_AT_ONCE: usize = 4;

/// A key and digest, and the pieces by their numbers.
type Block = ((Uuid, u128), BTreeMap<u64, Object>);

/// Sorted.
pub(super) async fn needed(backup: &Reader) -> Result<Vec<Mark>, Error> {
    let mut bytes = Vec::new();
    backup.part(MARKS, &mut bytes).await?;
    let mut marks = bytes.as_chunks().0.to_vec();
    marks.sort_unstable();
    Ok(marks)
}

/// See [`quartet_backup::Source::check`].
pub(super) async fn lacking(pool: &Pool, backups: &[Reader]) -> Result<BTreeMap<String, String>, Error> {
    let (stored, mut lacking) = (pool.marks().await?, BTreeMap::new());
    let missing = |marks: Vec<Mark>| marks.iter().filter(|it| stored.binary_search(it).is_err()).count();
    for backup in backups {
        let why = match needed(backup).await.map(missing) {
            Ok(0) => continue,
            Ok(missing) => format!("{missing} of its objects in {} are missing", pool.folder),
            Err(error @ Error::Failed(_)) => return Err(error),
            Err(damage) => damage.to_string(),
        };
        lacking.insert(backup.manifest().summary.name.clone(), why);
    }
    Ok(lacking)
}

/// Skips the blocks of the `verified` backup and of an earlier attempt, unless they were written since.
/// The names of the objects have the checksums, so
/// the snapshot need not fit into memory a second time.
pub(super) async fn read_back(
    storage: &Arc<Storage>,
    pool: &Pool,
    backup: &Reader,
    verified: Option<&Reader>,
) -> Result<(), Error> {
    let wanted = needed(backup).await?;
    let known = match verified {
        // Its damage is not that of this backup.
        Some(other) => needed(other).await.map_err(|error| Error::new(error.to_string()))?,
        None => Vec::new(),
    };
    let has = |marks: &[Mark], it: &Object| marks.binary_search(&pool::mark(&it.name, it.bytes)).is_ok();
    let is_known =
        |it: &Object| has(&known, it) && verified.is_some_and(|other| it.modified < other.stored_at());
    let mut bookmark = backup.bookmark("blocks").await?;
    let start = bookmark.start().to_owned();
    let was_read = |it: &Object| it.name <= start && it.modified <= backup.stored_at();
    let mut found = 0;
    let unchecked = blocks(pool).try_filter_map(|(id, mut pieces): Block| {
        pieces.retain(|_, piece| has(&wanted, piece));
        found += pieces.len();
        let is_checked = pieces.values().all(|piece| is_known(piece) || was_read(piece));
        std::future::ready(Ok((!is_checked).then_some((id, pieces))))
    });
    let check = |block: Block| {
        let last = block.1.values().map(|piece| piece.name.clone()).max().unwrap_or_default();
        async move { check_or_repair(storage, pool, block).await.map(|()| last) }
    };
    // Results come in the order of the listing, which the bookmark needs.
    let mut checked = unchecked.map_ok(check).try_buffered(BLOCKS_AT_ONCE).boxed();
    while let Some(last) = checked.try_next().await? {
        bookmark.advance(&last).await?;
    }
    drop(checked);
    // No lasting damage: `lacking` reports it, and the next backup may send them again.
    (found == wanted.len()).then_some(()).ok_or_else(|| Error::new(format!("{} lacks objects", pool.folder)))
}

/// The pieces of a block are neighbors in the listing.
fn blocks(pool: &Pool) -> stream::BoxStream<'static, Result<Block, Error>> {
    let start = (pool.folder.objects().fuse(), None::<Block>);
    let blocks = stream::try_unfold(start, |(mut objects, mut open)| async move {
        while let Some(object) = objects.try_next().await? {
            let Some((id, number)) = pool::parse(&object.name) else { continue };
            let ended = open.take_if(|(other, _)| *other != id);
            open.get_or_insert((id, BTreeMap::new())).1.insert(number, object);
            if let Some(block) = ended {
                return Ok(Some((block, (objects, open))));
            }
        }
        Ok(open.map(|block| (block, (objects, None))))
    });
    blocks.boxed()
}

/// Later backups would share a damaged block, so it is sent again if the cluster still has it.
async fn check_or_repair(
    storage: &Arc<Storage>,
    pool: &Pool,
    ((key, digest), pieces): Block,
) -> Result<(), Error> {
    if pool.digest(&pieces).await? == digest {
        return Ok(());
    }
    let file = storage.names.file(key).await.map_err(|error| unanswered(&error))?;
    if let Some(file) = file.filter(|file| file.digest == digest) {
        tracing::warn!(%key, "a block in the bucket is damaged; sending it again");
        pool.send(storage, &file, 0).await.map_err(|unsent| match unsent {
            Unsent::Bucket(error) => error,
            Unsent::Unreadable(why) => Error::new(format!("cannot replace the damaged block {key}: {why}")),
        })?;
    }
    let is_whole = pool.digest(&pieces).await? == digest;
    is_whole.then_some(()).ok_or_else(|| Error::Damaged(format!("{}/{key}.*", pool.folder)))
}
