//! A durable set or list that clients change by edits. It grows and shrinks across the size from which it is a structure.
//!
//! Each client reads the key, and then writes it. All writes of one revision have the same edit, so the members of the
//! next revision are known even if the outcome of a write is not.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message as _;
use quartet_redis::collection::{Edit, Elements, is_head};
use quartet_redis::command::Step as Command;
use quartet_redis::durable::{Answer, Put, Query, Verdict, Writes};
use quartet_redis::operation::Slot;
use quartet_sync::partition::{self, answer, command, query};

use crate::invariant::{Invariant, Violation};
use crate::rng::Rng;
use crate::system::{Call, Reply, Step};

const NAME: &str = "set";
/// With more than half of them, the collection is large.
const MEMBERS: u64 = 16;
const MEMBER_BYTES: usize = 2000;

/// The position of the first element that `RPUSH` adds.
const FIRST_POSITION: u64 = (1 << 63) + 1;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Set,
    /// It has its members in their order.
    List,
}

#[derive(Default)]
pub(super) struct Collection {
    /// Chosen at the first write.
    kind: Option<Kind>,
    /// The latest revision that a client has learned of, and its members.
    revision: u64,
    members: BTreeSet<u64>,
    /// The members after a write of that revision.
    next: Option<BTreeSet<u64>>,
    /// By client: the epoch that it has read, for its next write.
    epochs: BTreeMap<u32, u64>,
    /// By client: the revision that was known when it sent its query.
    asked: BTreeMap<u32, u64>,
    /// Edits that were applied to the large collection.
    pub(super) edited: u64,
}

impl Collection {
    pub(super) fn next(&mut self, client: u32, step: &mut Step<'_>) -> Call {
        let Some(epoch) = self.epochs.remove(&client) else {
            self.asked.insert(client, self.revision);
            let kind = Some(query::Kind::Durable(Query { name: NAME.into() }));
            return Call::Query(partition::Query { kind }.encode_to_vec().into());
        };

        let kind =
            *self.kind.get_or_insert_with(|| if step.rng.chance(500) { Kind::Set } else { Kind::List });
        let next = self.next.get_or_insert_with(|| changed(&self.members, step.rng));
        let mut put = Put { epoch, name: NAME.into(), revision: self.revision, ..Put::default() };
        let mut edits = BTreeMap::new();
        if self.revision == 0 {
            put.value = Some(stored_form(kind, next).into());
        } else {
            edits.insert(NAME.to_owned(), edit(kind, &self.members, next));
        }
        command::Kind::Writes(Writes { puts: vec![put], edits, ..Writes::default() }).into()
    }

    pub(super) fn handle_reply(&mut self, client: u32, reply: Reply<'_>) -> Result<(), Violation> {
        let asked = self.asked.remove(&client).unwrap_or(0);
        match reply.decode::<partition::Answer>().and_then(|answer| answer.kind) {
            Some(answer::Kind::Written(written)) if written.verdict() == Verdict::Done => {
                written.keys.iter().try_for_each(|key| self.learn(key.revision))
            }
            Some(answer::Kind::Durable(Answer { epoch, revision, value, .. })) => {
                self.epochs.insert(client, epoch);
                self.learn(revision)?;
                if revision < asked || (revision == self.revision && !self.is_value(&value)) {
                    let detail = format!(
                        "the collection has other members at revision {revision}, after {asked} was known"
                    );
                    return Err(Violation::new(Invariant::Cache, detail));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn learn(&mut self, revision: u64) -> Result<(), Violation> {
        if revision > self.revision {
            let unwritten = || {
                Violation::new(
                    Invariant::Cache,
                    format!("nobody wrote revision {revision} of the collection"),
                )
            };
            self.edited += u64::from(self.is_large());
            self.members = self.next.take().ok_or_else(unwritten)?;
            self.revision = revision;
        }
        Ok(())
    }

    fn is_large(&self) -> bool {
        self.members.len() as u64 > MEMBERS / 2
    }

    fn is_value(&self, value: &Bytes) -> bool {
        if self.is_large() || self.members.is_empty() {
            return is_head(value) == self.is_large() && value.is_empty() == self.members.is_empty();
        }
        let mut slot = Slot { value: Some(value.clone()), ..Slot::default() };
        if self.kind == Some(Kind::List) {
            let all = slot.apply(&Command { arguments: ["lrange", NAME, "0", "-1"].map(Bytes::from).into() });
            return all
                == quartet_redis::Reply::array(
                    self.members.iter().map(|it| quartet_redis::Reply::Bulk(name(*it))),
                );
        }
        let has = |member: &u64| run(&mut slot, "sismember", [*member]) == quartet_redis::Reply::Integer(1);
        Elements::decode(value).is_some() && (0..MEMBERS).filter(has).eq(self.members.iter().copied())
    }
}

/// Never empty, because a deleted key has revision 0 again.
fn changed(members: &BTreeSet<u64>, rng: &mut Rng) -> BTreeSet<u64> {
    let count = if members.is_empty() { MEMBERS } else { rng.between(1, 3) };
    let flipped: BTreeSet<_> = (0..count).map(|_| rng.between(1, MEMBERS - 1)).collect();
    members.symmetric_difference(&flipped).copied().chain([0]).collect()
}

fn edit(kind: Kind, before: &BTreeSet<u64>, after: &BTreeSet<u64>) -> Edit {
    let pair = |member: u64| match kind {
        Kind::Set => (name(member), Bytes::new()),
        Kind::List => (Bytes::copy_from_slice(&(FIRST_POSITION + member).to_be_bytes()), name(member)),
    };

    let mut edit = Edit::default();
    for (name, _) in before.difference(after).copied().map(pair) {
        edit.remove(&name);
    }
    for (name, item) in after.difference(before).copied().map(pair) {
        edit.set(&name, &item);
    }
    edit
}

fn stored_form(kind: Kind, members: &BTreeSet<u64>) -> Bytes {
    let mut slot = Slot { value_bytes_max: usize::MAX, ..Slot::default() };
    if kind == Kind::Set {
        run(&mut slot, "sadd", members.iter().copied());
    } else {
        // So each member gets its own position.
        run(&mut slot, "rpush", 0..MEMBERS);
        for other in (0..MEMBERS).filter(|other| !members.contains(other)) {
            slot.apply(&Command { arguments: vec!["lrem".into(), NAME.into(), "0".into(), name(other)] });
        }
    }
    slot.value.unwrap_or_default()
}

fn run(
    slot: &mut Slot,
    command: &'static str,
    members: impl IntoIterator<Item = u64>,
) -> quartet_redis::Reply {
    let arguments = [command.into(), NAME.into()].into_iter().chain(members.into_iter().map(name));
    slot.apply(&Command { arguments: arguments.collect() })
}

fn name(member: u64) -> Bytes {
    format!("{member:0MEMBER_BYTES$}").into()
}
