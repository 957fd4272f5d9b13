//! Frames on connections between members: a length, then one encoded value.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quartet_raft::MemberId;

use super::codec::{Coded, Malformed, Reader, coded_enum, coded_structs, decode};
use super::{Failure, Forwarded, Hello, PeerMessage};

/// Larger than any valid frame.
pub const FRAME_BYTES_MAX: usize = 16 << 20;
const LENGTH_BYTES: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    Hello(Hello),
    /// Sent when there is nothing else to send, so that the connection does not time out.
    Ping,
    Message(PeerMessage),
    /// Creates a cluster without an operator. Sent by the member with the lowest ordinal to all others.
    Found {
        cluster: u128,
        members: Vec<(MemberId, String)>,
    },
    /// The answer to `Found`. None: the configuration is on the member's disk.
    Founded {
        refusal: Option<String>,
    },
}

impl Frame {
    pub fn encode(&self, out: &mut BytesMut) -> Result<(), Malformed> {
        let start = out.len();
        out.put_u32_le(0);
        self.write(out);
        let length = out.len() - start - LENGTH_BYTES;
        if length > FRAME_BYTES_MAX {
            out.truncate(start);
            return Err(Malformed::TooLarge { bytes: length as u64 });
        }
        // Bounded by FRAME_BYTES_MAX above.
        #[allow(clippy::cast_possible_truncation)]
        out[start..start + LENGTH_BYTES].copy_from_slice(&(length as u32).to_le_bytes());
        Ok(())
    }

    /// Removes the next frame from the received bytes. None if it is not complete.
    pub fn decode(received: &mut BytesMut) -> Result<Option<Self>, Malformed> {
        let Some(length) = received.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
        let length = u32::from_le_bytes(*length) as usize;
        if length > FRAME_BYTES_MAX {
            return Err(Malformed::TooLarge { bytes: length as u64 });
        }
        if received.len() < LENGTH_BYTES + length {
            received.reserve(LENGTH_BYTES + length - received.len());
            return Ok(None);
        }
        received.advance(LENGTH_BYTES);
        // Copied, because log entries are kept for long and would keep the whole buffer in memory.
        let frame = Bytes::copy_from_slice(&received[..length]);
        received.advance(length);
        decode(frame).map(Some)
    }
}

coded_structs! {
    // The version must remain the first field, because later versions may change the rest.
    Hello { version, from, cluster, groups, to, bulk }
}

coded_enum! { Frame, "frame type",
    0 = Hello(hello)
    1 = Ping
    2 = Message(message)
    3 = Found { cluster, members }
    4 = Founded { refusal }
}

coded_enum! { PeerMessage, "member message type",
    0 = Raft { group, message }
    1 = Forward { id, group, timeout_ms, request }
    2 = ForwardReply { id, result }
    3 = SnapshotChunk { group, term, meta, total_bytes, offset, data }
    4 = SnapshotAck { group, term, index, received_bytes, installed }
    5 = RoleMessage { body }
}

coded_enum! { Forwarded, "request type",
    0 = Execute { entry }
    1 = Query { query }
}

coded_enum! { Failure, "result",
    1 = Unavailable
    2 = Unknown
    3 = KeyReused
    4 = Full
    5 = NoSpace
    6 = NotMember
}

/// The code of the failure, or 0 and the answer.
impl Coded for Result<Bytes, Failure> {
    fn write(&self, out: &mut BytesMut) {
        match self {
            Ok(body) => (0_u8, body.clone()).write(out),
            Err(failure) => failure.write(out),
        }
    }

    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        if from.next_is(0) {
            <(u8, Bytes)>::read(from).map(|(_, body)| Ok(body))
        } else {
            Failure::read(from).map(Err)
        }
    }
}
