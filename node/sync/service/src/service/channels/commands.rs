//! `PUBLISH` and `PUBSUB`. Each listener answers with an array of counts or of names, and the hub merges these.

use std::collections::BTreeSet;

use bytes::Bytes;
use quartet_client::cache::VALUE_BYTES_MAX;
use quartet_redis::command::{Step, lowercase, wrong_count};
use quartet_redis::operation::check_size;
use quartet_redis::{Reply, key};

use crate::service::redis::unknown_subcommand;

/// The limit for the names in a reply.
pub(in crate::service) const LIST_BYTES_MAX: usize = 4 << 20;

pub(super) enum Command<'a> {
    Publish {
        channel: &'a Bytes,
        payload: &'a Bytes,
    },
    CountSubscribers(&'a [Bytes]),
    CountPatterns,
    /// Lists the channels that match a pattern.
    ListChannels(&'a [u8]),
}

pub(in crate::service) fn check(command: &Step) -> Result<(), Reply> {
    parse(command).map(drop)
}

pub(super) fn check_channel(name: &[u8]) -> Result<(), Reply> {
    match name.len() {
        ..=key::KEY_BYTES_MAX => Ok(()),
        bytes => {
            Err(Reply::error(format!("a channel may have at most {} bytes, not {bytes}", key::KEY_BYTES_MAX)))
        }
    }
}

pub(super) fn parse(command: &Step) -> Result<Command<'_>, Reply> {
    match command.arguments.as_slice() {
        [name, channel, payload] if name.eq_ignore_ascii_case(b"publish") => {
            check_channel(channel)?;
            check_size(payload, VALUE_BYTES_MAX).map(|()| Command::Publish { channel, payload })
        }
        [_, what, rest @ ..] => match (lowercase(what).as_str(), rest) {
            ("numsub", _) => Ok(Command::CountSubscribers(rest)),
            ("numpat", []) => Ok(Command::CountPatterns),
            ("channels", []) => Ok(Command::ListChannels(b"*")),
            ("channels", [pattern]) => key::check_pattern(pattern).map(|()| Command::ListChannels(pattern)),
            (known @ ("numpat" | "channels"), _) => Err(wrong_count(&format!("pubsub|{known}"))),
            _ => Err(unknown_subcommand(what, "CHANNELS, NUMSUB or NUMPAT")),
        },
        _ => Err(Reply::syntax_error()),
    }
}

pub(super) fn list<'a>(names: impl IntoIterator<Item = &'a Bytes>) -> Reply {
    let list = Reply::array(names.into_iter().cloned().map(Reply::Bulk));
    if list.size_bytes() <= LIST_BYTES_MAX {
        list
    } else {
        Reply::error("the names have more than 4 MiB; use a pattern")
    }
}

pub(super) fn merge(command: &Step, answers: impl Iterator<Item = Reply>) -> Result<Reply, Reply> {
    let (mut counts, mut names) = (vec![0; command.arguments.len()], BTreeSet::new());
    for answer in answers.collect::<Vec<_>>() {
        let Reply::Array(items) = answer else { return Err(answer) };
        for (at, item) in items.into_replies().into_iter().enumerate() {
            match (item, counts.get_mut(at)) {
                (Reply::Integer(count), Some(sum)) => *sum += count,
                (Reply::Bulk(name), _) => _ = names.insert(name),
                _ => return Err(Reply::unknown()),
            }
        }
    }
    Ok(match parse(command)? {
        Command::Publish { .. } => Reply::Integer(counts[0]),
        Command::CountSubscribers(channels) => Reply::array(
            channels
                .iter()
                .zip(counts)
                .flat_map(|(name, count)| [Reply::Bulk(name.clone()), Reply::Integer(count)]),
        ),
        Command::CountPatterns => Reply::count(names.len()),
        Command::ListChannels(_) => list(&names),
    })
}
