//! `KEYS`, `SCAN` and `DBSIZE` in a transaction. They are not isolated, but they show its earlier writes.
//!
//! The database is listed before the transaction runs. Added reads then tell which of its written keys exist at the
//! place of the command.

use std::collections::BTreeSet;

use bytes::Bytes;
use quartet_redis::program::Filter;
use quartet_redis::{Reply, key};

use super::{ACTION_BYTES, Destination, Transaction, bare_step};
use crate::service::redis::database;

pub(super) struct Listing {
    /// The reply without the transaction.
    before: Reply,
    /// The option `TYPE` of `SCAN`.
    kind: Option<String>,
    /// The keys that match, and that earlier commands may change.
    written: Vec<WrittenKey>,
    /// For `DBSIZE`: the positions of the replies with their types before the transaction.
    first_types: Vec<usize>,
}

struct WrittenKey {
    key: Bytes,
    /// The position of the reply with its type.
    type_at: usize,
}

impl Transaction<'_> {
    pub(super) async fn plan_listing(
        &mut self,
        database: u8,
        name: &str,
        arguments: &[Bytes],
    ) -> Result<Listing, Reply> {
        let before = database::execute(self.service, &mut self.memory, database, name, arguments).await?;
        let before = self.memory.keep(before).await?;
        let Filter { pattern, kind } = match (name, arguments) {
            ("keys", [pattern]) => Filter { pattern: pattern.clone(), kind: None },
            _ => Filter::parse(arguments.get(1..).unwrap_or_default(), true)?,
        };

        let mut listing = Listing { before, kind, written: Vec::new(), first_types: Vec::new() };
        for position in self.written_in(database) {
            let key = key::key(&self.key(position).name).unwrap_or_default();
            self.count_added(ACTION_BYTES + key.len())?;
            if !key::matches(&pattern, &key) {
                continue;
            }

            listing.written.push(WrittenKey { key: key.into(), type_at: self.read_type(position) });
            if name == "dbsize" {
                listing.first_types.push(self.read_type(position));
                self.first_items.extend(self.items.pop());
            }
        }
        Ok(listing)
    }

    /// `SCAN` returns the written keys with any cursor, since it may repeat keys.
    pub(super) fn complete_listing(
        &mut self,
        Listing { before, kind, written, first_types }: Listing,
    ) -> Reply {
        let mut is_listed = |type_at: usize| match self.take_reply(type_at) {
            Reply::Status(found) => {
                kind.as_ref().map_or(found != "none", |wanted| found == *wanted && found != "none")
            }
            _ => false,
        };
        let existing: Vec<_> =
            written.iter().filter(|entry| is_listed(entry.type_at)).map(|entry| entry.key.clone()).collect();
        let existed = first_types.into_iter().filter(|at| is_listed(*at)).count();

        let written: BTreeSet<_> = written.into_iter().map(|entry| entry.key).collect();
        let corrected = |keys: Vec<Reply>| {
            let others =
                keys.into_iter().filter(|key| !matches!(key, Reply::Bulk(key) if written.contains(key)));
            Reply::array(others.chain(existing.iter().cloned().map(Reply::Bulk)))
        };

        match before {
            Reply::Integer(count) => {
                Reply::count(usize::try_from(count).unwrap_or(0).saturating_sub(existed) + existing.len())
            }
            Reply::Array(list) => {
                let mut items = list.into_replies();
                match items.pop_if(|last| matches!(last, Reply::Array(_))) {
                    // A cursor comes before the keys.
                    Some(Reply::Array(keys)) => {
                        Reply::array(items.into_iter().chain([corrected(keys.into_replies())]))
                    }
                    _ => corrected(items),
                }
            }
            error => error,
        }
    }

    /// Adds a read of the key's type. Returns the position of its reply.
    fn read_type(&mut self, key: u32) -> usize {
        let at = self.expect_reply();
        self.push(vec![key], bare_step("type"), false, Destination::Transaction(at));
        at
    }
}
