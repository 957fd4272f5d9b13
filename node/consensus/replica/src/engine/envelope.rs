//! A command as it is stored in the log, with the information that is needed to apply it only once.

use bytes::Bytes;
use prost::Message;
use quartet_raft::MemberId;

use crate::wire::Key;

/// Identifies one command in all of its attempts. `member` accepted it from the client, in its run number `boots`.
///
/// A *slot* is a number that the member gives to one pending command at a time. A higher `sequence` in the same slot shows
/// that the member no longer needs the slot's previous answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CommandId {
    pub(super) member: MemberId,
    pub(super) boots: u64,
    pub(super) slot: u32,
    pub(super) sequence: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Envelope {
    pub(super) command_id: CommandId,
    /// The client's idempotency key. A client's retry gets a new command ID, so only the key shows that it is a retry.
    pub(super) key: Option<Key>,
    pub(super) command: Bytes,
}

impl Envelope {
    pub(super) fn encode(&self) -> Bytes {
        let command_id = self.command_id;
        let (ordinal, incarnation) = encode_member(command_id.member);
        let wire = EnvelopeWire {
            ordinal,
            incarnation,
            boots: command_id.boots,
            slot: command_id.slot,
            sequence: command_id.sequence,
            key: self.key.as_ref().map(|key| KeyWire { name: key.name.clone(), digest: key.digest.to_vec() }),
            command: self.command.clone(),
        };
        wire.encode_to_vec().into()
    }

    /// None if the data is invalid. All members ignore such an entry.
    pub(super) fn decode(data: Bytes) -> Option<Self> {
        let wire = EnvelopeWire::decode(data).ok()?;
        let member = decode_member(wire.ordinal, wire.incarnation)?;
        let key = match wire.key {
            None => None,
            Some(key) => Some(Key { name: key.name, digest: key.digest.try_into().ok()? }),
        };
        let command_id = CommandId { member, boots: wire.boots, slot: wire.slot, sequence: wire.sequence };
        Some(Self { command_id, key, command: wire.command })
    }
}

/// Encodes the incarnation as 16 bytes, because protobuf has no 128-bit integer.
pub(super) fn encode_member(member: MemberId) -> (u32, Vec<u8>) {
    (member.ordinal.into(), member.incarnation.to_be_bytes().to_vec())
}

pub(super) fn decode_member(ordinal: u32, incarnation: Vec<u8>) -> Option<MemberId> {
    let incarnation = u128::from_be_bytes(incarnation.try_into().ok()?);
    Some(MemberId { ordinal: u16::try_from(ordinal).ok()?, incarnation })
}

#[derive(Clone, PartialEq, prost::Message)]
struct EnvelopeWire {
    #[prost(uint32, tag = "1")]
    ordinal: u32,
    #[prost(bytes = "vec", tag = "2")]
    incarnation: Vec<u8>,
    #[prost(uint64, tag = "3")]
    boots: u64,
    #[prost(uint32, tag = "4")]
    slot: u32,
    #[prost(uint64, tag = "5")]
    sequence: u64,
    #[prost(message, optional, tag = "6")]
    key: Option<KeyWire>,
    #[prost(bytes = "bytes", tag = "7")]
    command: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct KeyWire {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bytes = "vec", tag = "2")]
    digest: Vec<u8>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip() {
        let command_id =
            CommandId { member: MemberId { ordinal: 2, incarnation: 7 }, boots: 3, slot: 4, sequence: 5 };
        for key in [None, Some(Key { name: "k".into(), digest: [9; 16] })] {
            let envelope = Envelope { command_id, key, command: Bytes::from_static(b"command") };
            assert_eq!(Envelope::decode(envelope.encode()), Some(envelope));
        }
    }

    #[test]
    fn invalid_data_is_not_decoded() {
        assert_eq!(Envelope::decode(Bytes::from_static(b"\xff\xff\xff")), None);
        assert_eq!(Envelope::decode(Bytes::from_static(b"")), None);
    }
}
