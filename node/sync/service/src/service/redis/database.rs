//! Commands for a whole database, and the scripts, which are cached like values so that all members know them.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use prost::Message as _;
use quartet_redis::command::{lowercase, wrong_count};
use quartet_redis::operation::number;
use quartet_redis::program::{POSITION_BITS, Page, Program, Scan};
use quartet_redis::{Reply, key, script};

use super::batch::KEYS_AT_ONCE;
use super::cache::{unavailable, update, value, write};
use super::session::unknown_subcommand;
use crate::service::Service;

const PATTERN_BYTES_MAX: usize = 256;
/// A reply has the keys of one more partition only while it has fewer than this.
const SCANNED_KEYS: usize = 256;

pub(super) async fn execute(
    service: &Service,
    database: u8,
    name: &str,
    arguments: &[Bytes],
) -> Result<Reply, Reply> {
    match (name, arguments) {
        ("scan", [cursor, options @ ..]) => scan(service, database, cursor, options).await,
        ("script", [what, rest @ ..]) => match (lowercase(what).as_str(), rest) {
            ("load", [source]) => load_script(service, source).await.map(Reply::bulk),
            ("exists", [_, ..]) => {
                let mut found = Vec::new();
                for digest in rest {
                    found.push(Reply::Integer(script(service, digest).await?.is_some().into()));
                }
                Ok(Reply::array(found))
            }
            ("flush", _) => flush(service, key::SCRIPTS, rest).await,
            (known @ ("load" | "exists"), _) => Err(wrong_count(&format!("script|{known}"))),
            _ => Err(unknown_subcommand(what, "LOAD, EXISTS or FLUSH")),
        },
        ("flushdb", _) => flush(service, database, arguments).await,
        _ => Err(wrong_count(name)),
    }
}

pub(super) async fn script(service: &Service, digest: &[u8]) -> Result<Option<Bytes>, Reply> {
    let name = key::name(key::SCRIPTS, lowercase(digest).as_bytes())?;
    value(service, service.cache.get(&name, script::SOURCE_BYTES_MAX).await)
}

/// Returns its digest.
pub(super) async fn load_script(service: &Service, source: &Bytes) -> Result<String, Reply> {
    let digest = script::digest(source);
    if script(service, digest.as_bytes()).await?.as_ref() != Some(source) {
        let checked = source.clone();
        service.cache.compute(move || script::check(&checked)).await.ok_or_else(unavailable)??;
        let name = key::name(key::SCRIPTS, digest.as_bytes())?;
        // The script has not run, whether it was stored or not.
        write(service, &name, Some(source.clone()), None).await.map_err(|_| unavailable())?;
    }
    Ok(digest)
}

async fn scan(service: &Service, database: u8, cursor: &[u8], options: &[Bytes]) -> Result<Reply, Reply> {
    let cursor = str::from_utf8(cursor).ok().and_then(|cursor| cursor.parse().ok());
    let mut cursor: u64 = cursor.ok_or_else(|| Reply::error("invalid cursor"))?;
    let (mut pattern, mut wants_strings) = (Bytes::from("*"), true);
    for option in options.chunks(2) {
        match (lowercase(&option[0]).as_str(), option.get(1)) {
            ("match", Some(given)) => pattern = given.clone(),
            ("count", Some(count)) if number(count)? > 0 => {}
            ("type", Some(kind)) => wants_strings = kind.eq_ignore_ascii_case(b"string"),
            _ => return Err(Reply::syntax_error()),
        }
    }
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(Reply::error(format!("a pattern may have at most {PATTERN_BYTES_MAX} bytes")));
    }
    let mut names = Vec::new();
    loop {
        cursor = page(service, database, cursor, false, &mut names).await?;
        if cursor == 0 || names.len() >= SCANNED_KEYS {
            break;
        }
    }
    let keys = service.cache.compute(move || {
        let keys = names.iter().filter_map(|name| key::key(name));
        Reply::array(keys.filter(|key| wants_strings && key::matches(&pattern, key)).map(Reply::bulk))
    });
    Ok(Reply::array([Reply::bulk(cursor.to_string()), keys.await.ok_or_else(unavailable)?]))
}

async fn flush(service: &Service, space: u8, options: &[Bytes]) -> Result<Reply, Reply> {
    if options.len() > 1
        || options.iter().any(|option| !["sync", "async"].contains(&lowercase(option).as_str()))
    {
        return Err(Reply::syntax_error());
    }
    let (mut cursor, mut has_begun) = (0, false);
    loop {
        let mut names = Vec::new();
        let next = page(service, space, cursor, true, &mut names).await;
        cursor = next.map_err(|error| if has_begun { Reply::unknown() } else { error })?;
        has_begun |= !names.is_empty();
        let deletions = futures::stream::iter(names)
            .map(|name| async move { write(service, &name, None, None).await.map(drop) });
        deletions
            .buffer_unordered(KEYS_AT_ONCE)
            .boxed()
            .try_collect::<()>()
            .await
            .map_err(|_| Reply::unknown())?;
        if cursor == 0 {
            return Ok(Reply::ok());
        }
    }
}

/// A cursor is a partition and a position in it. Returns the next one, or 0 at the end.
async fn page(
    service: &Service,
    space: u8,
    cursor: u64,
    with_lent: bool,
    names: &mut Vec<String>,
) -> Result<u64, Reply> {
    let partitions = u64::from(service.replicated.partitions().map_err(|_| unavailable())?);
    let (partition, from) = (cursor >> POSITION_BITS, cursor % (1 << POSITION_BITS));
    if partition >= partitions {
        return Ok(0);
    }
    let program = Program { scan: Some(Scan { space: space.into(), from, with_lent }), ..Program::default() };
    // No key has the empty name.
    let page = Page::decode(update(service, u32::try_from(partition).ok(), "", program).await?)
        .map_err(|_| unavailable())?;
    names.extend(page.names);
    Ok(match page.next {
        Some(position) => (partition << POSITION_BITS) + position,
        None => ((partition + 1) % partitions) << POSITION_BITS,
    })
}
