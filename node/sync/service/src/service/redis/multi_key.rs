//! `RENAME` and `MSETNX`, until all members support [transactions](super::transaction). They lock their keys and take
//! several steps.

use std::collections::BTreeMap;
use std::time::Instant;

use bytes::Bytes;
use quartet_redis::command::wrong_count;
use quartet_redis::multi_key::{DUMP, Dump, RESTORE, RESTORE_NEW, TAKE, UNDO};
use quartet_redis::operation::check_size;
use quartet_redis::{Reply, key};

use super::cache::{at_home, unavailable};
use crate::service::Service;

const YES: Reply = Reply::Integer(1);

pub(super) async fn execute(
    service: &Service,
    database: u8,
    command: &str,
    arguments: &[Bytes],
) -> Result<Reply, Reply> {
    let name = |key: &Bytes| key::name(database, key);
    let is_done = match (command, arguments.as_chunks()) {
        ("rename", ([[from, to]], [])) => {
            return rename(service, &name(from)?, &name(to)?, RESTORE).await.map(|_| Reply::ok());
        }
        ("renamenx", ([[from, to]], [])) => rename(service, &name(from)?, &name(to)?, RESTORE_NEW).await?,
        ("msetnx", (pairs, [])) => {
            let mut values = BTreeMap::new();
            for [key, value] in pairs {
                check_size(value, service.cache.value_bytes_max())?;
                values.insert(name(key)?, value.clone());
            }
            set_all_new(service, &values).await?
        }
        _ => return Err(wrong_count(command)),
    };
    Ok(Reply::Integer(is_done.into()))
}

/// Returns whether the key was moved. Copies before it deletes, so that a failure leaves at least one of the keys.
async fn rename(service: &Service, from: &str, to: &str, restore: &'static str) -> Result<bool, Reply> {
    let locked = service.cache.lock([from, to].into()).await.ok_or_else(unavailable)?;

    let began = Instant::now();
    let Reply::Bulk(copied) = at_home(service, Some(&locked), from, DUMP, None).await? else {
        return Err(Reply::error("no such key"));
    };
    if from == to || at_home(service, Some(&locked), to, restore, Some(&copied)).await? != YES {
        return Ok(false);
    }

    let taken = at_home(service, Some(&locked), from, TAKE, None).await.map_err(|_| Reply::unknown())?;
    if locked.is_enforced {
        return Ok(true);
    }

    // At a home of an older version, other clients may have changed the key meanwhile.
    let Reply::Bulk(taken) = taken else {
        return Err(Reply::error(
            "no such key: it was removed during the command, and the new key has a copy",
        ));
    };
    let elapsed_ms = i64::try_from(began.elapsed().as_millis() + 1).unwrap_or(0);
    if !Dump::is_unchanged(&copied, &taken, elapsed_ms) {
        at_home(service, Some(&locked), to, RESTORE, Some(&taken)).await.map_err(|_| Reply::unknown())?;
    }
    Ok(true)
}

/// `MSETNX`: returns whether all keys were set. Deletes the keys again if one cannot be set.
async fn set_all_new(service: &Service, values: &BTreeMap<String, Bytes>) -> Result<bool, Reply> {
    let locked =
        service.cache.lock(values.keys().map(String::as_str).collect()).await.ok_or_else(unavailable)?;

    // The first key needs no check: if it exists, its `SETNX` fails before any effect.
    for name in values.keys().skip(1) {
        if at_home(service, Some(&locked), name, "exists", None).await? == YES {
            return Ok(false);
        }
    }

    for (done, (name, value)) in values.iter().enumerate() {
        let reply = at_home(service, Some(&locked), name, "setnx", Some(value)).await;
        if reply != Ok(YES) {
            for (name, value) in values.iter().take(done) {
                at_home(service, Some(&locked), name, UNDO, Some(value))
                    .await
                    .map_err(|_| Reply::unknown())?;
            }
            return reply.map(|_| false);
        }
    }
    Ok(true)
}
