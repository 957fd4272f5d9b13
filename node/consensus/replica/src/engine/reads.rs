//! Reads of blobs. The engine goes on meanwhile.

use bytes::Bytes;
use quartet_raft::MemberId;

use super::Engine;
use super::group::Requester;
use super::outbox::Outbox;
use crate::blobs::{Extent, Finish, Reply};
use crate::{GroupId, StateMachine};

/// For [`crate::store::Store::read`]. Returns to the same engine in [`super::Event::Read`].
#[derive(Debug)]
pub struct Read {
    pub extents: Vec<Extent>,
    purpose: Purpose,
}

#[derive(Debug)]
pub(super) enum Purpose {
    Reply(Requester, Finish),
    Transfer(GroupId, MemberId),
    ReadBack(GroupId),
}

impl Outbox {
    pub(super) fn read(&mut self, extents: Vec<Extent>, purpose: Purpose) {
        self.reads.push(Read { extents, purpose });
    }

    pub(super) fn reply(&mut self, requester: Requester, reply: Reply) {
        match reply {
            Reply::Ready(answer) => self.replies.push((requester, Ok(answer))),
            Reply::AfterReading(extents, finish) => self.read(extents, Purpose::Reply(requester, finish)),
        }
    }
}

impl<S: StateMachine> Engine<S> {
    pub(super) fn handle_read(&mut self, Read { extents, purpose }: Read, bytes: Vec<Bytes>) {
        let out = &mut self.outbox;
        let pack = extents.first().map(|extent| extent.file.number).zip(bytes.first());
        match purpose {
            Purpose::Reply(requester, finish) => out.replies.push((requester, Ok(finish.run(bytes)))),
            Purpose::Transfer(group, to) => {
                if let Some((group, (number, pack))) = self.groups.get_mut(&group).zip(pack) {
                    group.send_pack(to, number, pack.clone(), out);
                }
            }
            Purpose::ReadBack(group) => {
                if let Some((group, (number, pack))) = self.groups.get_mut(&group).zip(pack) {
                    group.read_back(number, pack, out);
                }
            }
        }
    }
}
