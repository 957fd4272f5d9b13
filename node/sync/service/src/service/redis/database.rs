//! Commands for a whole database: `SCAN`, `KEYS`, `DBSIZE`, `FLUSHDB` and `FLUSHALL`.
//!
//! Each reads the names of keys page by page, from the home of one partition after the other.

use bytes::Bytes;
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt};
use prost::Message as _;
use quartet_redis::command::{lowercase, wrong_count};
use quartet_redis::program::{self, Filter, POSITION_BITS, Page, Program, Scan};
use quartet_redis::{REPLY_BYTES_MAX, Reply, key};

use super::batch::KEYS_AT_ONCE;
use super::cache::{at_home, unavailable, update, write};
use super::memory::Memory;
use super::scripts;
use crate::service::Service;

/// A reply has the keys of one more partition only while it has fewer than this.
const SCANNED_KEYS: usize = 256;
/// A deletion has a small reply, so many can be on their way.
const DELETIONS_AT_ONCE: usize = 512;
/// The names of one page of `SCAN` or `FLUSHDB`.
pub(super) const PAGE_BYTES: usize = 4 << 20;

pub(super) async fn execute(
    service: &Service,
    memory: &mut Memory<'_>,
    database: u8,
    name: &str,
    arguments: &[Bytes],
) -> Result<Reply, Reply> {
    memory.hold(if name == "keys" { REPLY_BYTES_MAX } else { PAGE_BYTES }).await?;
    match (name, arguments) {
        ("scan", [cursor, options @ ..]) => scan(service, database, cursor, options).await,
        ("keys", [pattern]) => keys(service, database, pattern).await,
        ("dbsize", []) => count(service, database).await,
        ("flushall", _) => {
            flush(service, 0, arguments).await?;
            for database in 1..key::DATABASES {
                flush(service, database, arguments).await.map_err(|_| Reply::unknown())?;
            }
            Ok(Reply::ok())
        }
        ("flushdb", _) => flush(service, database, arguments).await,
        _ => Err(wrong_count(name)),
    }
}

async fn scan(service: &Service, database: u8, cursor: &[u8], options: &[Bytes]) -> Result<Reply, Reply> {
    let mut cursor = program::cursor(cursor)?;
    let filter = Filter::parse(options, true)?;
    let keys = next_keys(service, database, &mut cursor, &filter).await?;
    Ok(Reply::array([Reply::bulk(cursor.to_string()), Reply::array(keys)]))
}

async fn keys(service: &Service, database: u8, pattern: &Bytes) -> Result<Reply, Reply> {
    key::check_pattern(pattern)?;
    let filter = Filter { pattern: pattern.clone(), kind: None };

    let mut cursor = 0;
    let mut all = Vec::new();
    let mut bytes = 0;
    loop {
        let keys = next_keys(service, database, &mut cursor, &filter).await?;
        bytes += keys.iter().map(Reply::size_bytes).sum::<usize>();
        if bytes > REPLY_BYTES_MAX {
            return Err(Reply::error("a reply may have at most 8 MiB; use SCAN"));
        }
        all.extend(keys);
        if cursor == 0 {
            return Ok(Reply::array(all));
        }
    }
}

async fn count(service: &Service, database: u8) -> Result<Reply, Reply> {
    let scan = Scan { space: database.into(), counts: true, ..Scan::default() };
    let mut cursor = 0;
    let mut sum = 0;
    loop {
        let Page { names, count, .. } = page(service, &scan, &mut cursor).await?;
        sum += names.len() as u64 + count;
        if cursor == 0 {
            return Ok(Reply::Integer(sum.cast_signed()));
        }
    }
}

/// The keys of the next pages that match the filter. There may be none, although the cursor has not reached the end.
async fn next_keys(
    service: &Service,
    database: u8,
    cursor: &mut u64,
    filter: &Filter,
) -> Result<Vec<Reply>, Reply> {
    let pattern = filter.pattern.clone();
    let scan =
        Scan { space: database.into(), prefix: pattern.slice_ref(key::prefix(&pattern)), ..Scan::default() };
    let mut names = page(service, &scan, cursor).await?.names;
    while *cursor != 0 && names.len() < SCANNED_KEYS {
        names.extend(page(service, &scan, cursor).await?.names);
    }

    let matching = service.cache.compute(move || {
        names.retain(|name| key::key(name).is_some_and(|key| key::matches(&pattern, &key)));
        names
    });
    let mut names = matching.await.ok_or_else(unavailable)?;

    if let Some(wanted) = filter.kind.clone().map(Reply::Status) {
        for chunk in std::mem::take(&mut names).chunks(KEYS_AT_ONCE) {
            let kinds = try_join_all(chunk.iter().map(|name| at_home(service, name, "type"))).await?;
            for (name, kind) in chunk.iter().zip(kinds) {
                if kind == wanted {
                    names.push(name.clone());
                }
            }
        }
    }
    Ok(names.iter().filter_map(|name| key::key(name)).map(Reply::bulk).collect())
}

pub(super) fn check_flush_options(options: &[Bytes]) -> Result<(), Reply> {
    match options {
        [] => Ok(()),
        [option] if ["sync", "async"].contains(&lowercase(option).as_str()) => Ok(()),
        _ => Err(Reply::syntax_error()),
    }
}

/// The next names that a flush deletes. The cursor begins and ends with 0.
pub(super) async fn names_to_flush(
    service: &Service,
    space: u8,
    cursor: &mut u64,
) -> Result<Vec<String>, Reply> {
    let scan = Scan { space: space.into(), with_lent: true, ..Scan::default() };
    Ok(page(service, &scan, cursor).await?.names)
}

/// Deletes all keys of a database, or all scripts. After the first deletion, any error means an unknown outcome.
pub(super) async fn flush(service: &Service, space: u8, options: &[Bytes]) -> Result<Reply, Reply> {
    check_flush_options(options)?;

    let mut cursor = 0;
    let mut has_begun = false;
    loop {
        let next = names_to_flush(service, space, &mut cursor).await;
        let names = next.map_err(|error| if has_begun { Reply::unknown() } else { error })?;
        has_begun |= !names.is_empty();

        let deletions = futures::stream::iter(names).map(|name| async move {
            if space == key::SCRIPTS {
                scripts::flush(service, &name).await
            } else {
                write(service, &name, None, None).await.map(drop)
            }
        });
        deletions
            .buffer_unordered(DELETIONS_AT_ONCE)
            .boxed()
            .try_collect::<()>()
            .await
            .map_err(|_| Reply::unknown())?;

        if cursor == 0 {
            return Ok(Reply::ok());
        }
    }
}

/// Reads the page at the cursor, which is a partition and a position in it. Advances the cursor, to 0 after the last page.
async fn page(service: &Service, scan: &Scan, cursor: &mut u64) -> Result<Page, Reply> {
    let partitions = u64::from(service.replicated.partitions().map_err(|_| unavailable())?);
    let partition = *cursor >> POSITION_BITS;
    let from = *cursor % (1 << POSITION_BITS);
    if partition >= partitions {
        *cursor = 0;
        return Ok(Page::default());
    }

    let program = Program { scan: Some(Scan { from, ..scan.clone() }), ..Program::default() };
    // No key has the empty name.
    let answer = update(service, u32::try_from(partition).ok(), "", program).await;
    // A listing changes nothing, so its outcome is never in doubt.
    let answer = answer.map_err(|error| if error == Reply::unknown() { unavailable() } else { error })?;
    let page = Page::decode(answer).map_err(|_| unavailable())?;

    *cursor = match page.next {
        Some(position) => (partition << POSITION_BITS) + position,
        None => ((partition + 1) % partitions) << POSITION_BITS,
    };
    Ok(page)
}
