//! Sessions and keys as protobuf, for snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quartet_raft::{Index, LogTime};

use super::{KeyState, Once, Outcome, Progress, Run, Slot, key_bytes};
use crate::engine::envelope::{CommandId, decode_member, encode_member};
use crate::state_machine::CorruptSnapshot;
use crate::wire::Failure;

impl Once {
    pub(in crate::engine) fn encode(&self) -> OnceWire {
        let sessions = self.runs.iter().map(|(member, run)| {
            let (ordinal, incarnation) = encode_member(*member);
            let slots = run.slots.iter().map(|(number, slot)| encode_slot(*number, slot)).collect();
            let expires_ms = run.expires.map(|expires| expires.0);
            SessionsWire { ordinal, incarnation, boots: run.boots, slots, expires_ms }
        });

        let keys = self.keys.iter().map(|(name, key)| {
            let (ticket, body, expires_ms) = match &key.progress {
                Progress::Pending(ticket) => (ticket.0, Bytes::new(), 0),
                Progress::Done((body, expires)) => (0, Bytes::copy_from_slice(body), expires.0),
            };
            KeyWire { name: name.to_string(), digest: key.digest.to_vec(), ticket, body, expires_ms }
        });

        OnceWire { sessions: sessions.collect(), keys: keys.collect() }
    }

    /// Copies the answers. A reference would keep the whole buffer of the snapshot in memory.
    pub(in crate::engine) fn decode(wire: OnceWire) -> Result<Self, CorruptSnapshot> {
        let corrupt = |what: &str| CorruptSnapshot(format!("sessions: {what}"));
        let mut once = Self::default();

        for sessions in wire.sessions {
            let member = decode_member(sessions.ordinal, sessions.incarnation);
            let member = member.ok_or_else(|| corrupt("invalid member"))?;

            let mut slots = BTreeMap::new();
            for slot in sessions.slots {
                let command_id =
                    CommandId { member, boots: sessions.boots, slot: slot.number, sequence: slot.sequence };
                let progress = decode_progress(&slot).ok_or_else(|| corrupt("invalid failure"))?;
                if let Progress::Pending(ticket) = progress {
                    once.waiting.entry(ticket).or_default().commands.push(command_id);
                }
                slots.insert(slot.number, Slot { sequence: slot.sequence, progress });
            }

            let expires = sessions.expires_ms.map(LogTime);
            once.runs.insert(member, Run { boots: sessions.boots, expires, slots });
        }

        for key in wire.keys {
            let digest = key.digest.try_into().map_err(|_| corrupt("invalid digest"))?;
            let name: Arc<str> = key.name.into();
            let progress = if key.ticket > 0 {
                once.waiting.entry(Index(key.ticket)).or_default().key = Some(Arc::clone(&name));
                Progress::Pending(Index(key.ticket))
            } else {
                once.expiries.insert((LogTime(key.expires_ms), Arc::clone(&name)));
                once.key_bytes += key_bytes(&name, &key.body);
                Progress::Done((Box::from(&*key.body), LogTime(key.expires_ms)))
            };
            once.keys.insert(name, KeyState { digest, progress });
        }
        Ok(once)
    }
}

const FAILED_KEY_REUSED: u32 = 1;
const FAILED_FULL: u32 = 2;

fn encode_slot(number: u32, slot: &Slot) -> SlotWire {
    let mut wire = SlotWire { number, sequence: slot.sequence, ..SlotWire::default() };
    match &slot.progress {
        Progress::Pending(ticket) => wire.ticket = ticket.0,
        Progress::Done(Ok(body)) => wire.body = body.clone(),
        Progress::Done(Err(Failure::KeyReused)) => wire.failure = FAILED_KEY_REUSED,
        Progress::Done(Err(_)) => wire.failure = FAILED_FULL,
    }
    wire
}

fn decode_progress(slot: &SlotWire) -> Option<Progress<Outcome>> {
    match (slot.ticket, slot.failure) {
        (0, 0) => Some(Progress::Done(Ok(Bytes::copy_from_slice(&slot.body)))),
        (0, FAILED_KEY_REUSED) => Some(Progress::Done(Err(Failure::KeyReused))),
        (0, FAILED_FULL) => Some(Progress::Done(Err(Failure::Full))),
        (0, _) => None,
        (ticket, _) => Some(Progress::Pending(Index(ticket))),
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub(in crate::engine) struct OnceWire {
    #[prost(message, repeated, tag = "1")]
    sessions: Vec<SessionsWire>,
    #[prost(message, repeated, tag = "2")]
    keys: Vec<KeyWire>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct SessionsWire {
    #[prost(uint32, tag = "1")]
    ordinal: u32,
    #[prost(bytes = "vec", tag = "2")]
    incarnation: Vec<u8>,
    #[prost(uint64, tag = "3")]
    boots: u64,
    #[prost(message, repeated, tag = "4")]
    slots: Vec<SlotWire>,
    #[prost(uint64, optional, tag = "5")]
    expires_ms: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct SlotWire {
    #[prost(uint32, tag = "1")]
    number: u32,
    #[prost(uint64, tag = "2")]
    sequence: u64,
    /// The index of the pending command. 0: done.
    #[prost(uint64, tag = "3")]
    ticket: u64,
    #[prost(bytes = "bytes", tag = "4")]
    body: Bytes,
    #[prost(uint32, tag = "5")]
    failure: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
struct KeyWire {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bytes = "vec", tag = "2")]
    digest: Vec<u8>,
    /// The index of the pending command. 0: done.
    #[prost(uint64, tag = "3")]
    ticket: u64,
    #[prost(bytes = "bytes", tag = "4")]
    body: Bytes,
    #[prost(uint64, tag = "5")]
    expires_ms: u64,
}
