//! Whole members on a simulated network. Messages are delivered immediately, and disks are synced unless a test blocks
//! them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use quartet_raft::{Index, MemberId, Role};

use super::*;
use crate::journal::Journal;
use crate::wire::Key;

mod backups;
mod members;
mod packs;
mod recovery;
mod requests;
mod room;
mod snapshots;
mod waits;

const CLUSTER: u128 = 77;
const G0: GroupId = GroupId(0);
const TIMEOUT: Duration = Duration::from_secs(10);

struct Node {
    engine: Engine<Journal>,
    disk: Opened,
    /// Lost in a crash.
    packs: packs::Files,
    batches: VecDeque<Batch>,
}

struct Net {
    settings: EngineSettings,
    nodes: BTreeMap<MemberId, Node>,
    down: BTreeMap<MemberId, Opened>,
    cut: BTreeSet<MemberId>,
    now: Duration,
    next_request: u64,
    answers: BTreeMap<RequestId, Result<Bytes, Failure>>,
    results: BTreeMap<RequestId, CommandResult>,
    /// Members whose disks do not sync.
    stuck: BTreeSet<MemberId>,
    short_of_space: bool,
    space: BTreeMap<MemberId, Space>,
    chunks: usize,
    /// Size of all chunks.
    sent_bytes: usize,
    /// Receiver and last index of each snapshot that was sent.
    snapshots_sent: BTreeSet<(MemberId, Index)>,
    /// Number of snapshot chunks to lose next.
    lose_chunks: usize,
    /// Corrupt the data of snapshot chunks.
    garble_chunks: bool,
    /// Deliver snapshot acknowledgments of one step in reverse order.
    reverse_acks: bool,
}

fn member(ordinal: u16) -> MemberId {
    MemberId { ordinal, incarnation: u128::from(ordinal) + 1000 }
}

fn address(id: MemberId) -> (MemberId, String) {
    (id, format!("member-{}:8101", id.ordinal))
}

impl Net {
    fn empty(ordinals: &[u16]) -> Self {
        let settings = EngineSettings { groups: 2, ..EngineSettings::default() };
        let mut net = Self {
            settings,
            nodes: BTreeMap::new(),
            down: BTreeMap::new(),
            cut: BTreeSet::new(),
            now: Duration::ZERO,
            next_request: 1,
            answers: BTreeMap::new(),
            results: BTreeMap::new(),
            stuck: BTreeSet::new(),
            short_of_space: false,
            space: BTreeMap::new(),
            chunks: 0,
            sent_bytes: 0,
            snapshots_sent: BTreeSet::new(),
            lose_chunks: 0,
            garble_chunks: false,
            reverse_acks: false,
        };
        for ordinal in ordinals {
            net.start(member(*ordinal), Opened::default());
        }
        net
    }

    fn founded(ordinals: &[u16]) -> Self {
        let mut net = Self::empty(ordinals);
        let members: Vec<_> = ordinals.iter().map(|ordinal| address(member(*ordinal))).collect();
        for ordinal in ordinals {
            let found = MemberCommand::Found { cluster: CLUSTER, members: members.clone() };
            assert_eq!(net.command(member(*ordinal), found), Ok(vec![]));
        }
        net.until("every group has a leader", |net| {
            net.leader(G0).is_some() && net.leader(GroupId(1)).is_some()
        });
        net
    }

    fn start(&mut self, id: MemberId, disk: Opened) {
        let new = Identity { id, cluster: None, groups: 0, boots: 0, recovery: None };
        let identity = disk.identity.clone().unwrap_or(new);
        let mut settings = self.settings.clone();
        settings.raft.seed = id.ordinal.into();
        let engine = Engine::new(settings, identity, disk.clone(), |_| Journal::default(), self.now).unwrap();
        self.nodes
            .insert(id, Node { engine, disk, packs: packs::Files::default(), batches: VecDeque::new() });
        self.run();
    }

    fn crash(&mut self, id: MemberId) {
        let node = self.nodes.remove(&id).unwrap();
        self.down.insert(id, node.disk);
        for other in self.nodes.values_mut() {
            other.engine.handle(self.now, Event::Disconnected { peer: id });
        }
    }

    fn restart(&mut self, id: MemberId) {
        let disk = self.down.remove(&id).unwrap();
        self.start(id, disk);
    }

    /// Runs until nothing happens without a tick.
    fn run(&mut self) {
        while self.step() {}
    }

    fn step(&mut self) -> bool {
        let mut busy = false;
        let mut sent = Vec::new();
        for (id, node) in &mut self.nodes {
            let output = node.engine.take_output(self.now);
            assert_eq!(output.fatal, None);
            sent.extend(output.send.into_iter().map(|(to, message)| (*id, to, message)));
            self.answers.extend(output.answers);
            self.results.extend(output.command_results);
            node.batches.extend(output.batch);
            for read in output.reads {
                let bytes = read.extents.iter().map(|extent| node.packs.read(extent)).collect();
                node.engine.handle(self.now, Event::Read { read, bytes });
                busy = true;
            }
            if self.stuck.contains(id) {
                continue;
            }
            while let Some(batch) = node.batches.pop_front() {
                node.disk.write(&batch);
                node.packs.write(&batch);
                busy = true;
                let snapshots =
                    node.disk.groups.iter().map(|(id, group)| (*id, group.recovered.snapshot.last.index));
                let (snapshots, short_of_space) = (snapshots.collect(), self.short_of_space);
                let written = Written {
                    snapshots,
                    short_of_space,
                    space: self.space.get(id).copied(),
                    ..Written::default()
                };
                node.engine.handle(self.now, Event::Synced { batch: batch.number, written });
            }
        }
        if self.reverse_acks {
            let is_ack = |message: &PeerMessage| matches!(message, PeerMessage::SnapshotAck { .. });
            let (acks, others): (Vec<_>, Vec<_>) =
                sent.into_iter().partition(|(_, _, message)| is_ack(message));
            sent = others.into_iter().chain(acks.into_iter().rev()).collect();
        }
        for (from, to, mut message) in sent {
            busy = true;
            if let PeerMessage::SnapshotChunk { group: G0, meta, data, .. } = &mut message {
                self.chunks += 1;
                self.sent_bytes += data.len();
                self.snapshots_sent.insert((to, meta.last.index));
                if self.garble_chunks {
                    *data = vec![0xff; data.len()].into();
                }
                if self.lose_chunks > 0 {
                    self.lose_chunks -= 1;
                    continue;
                }
            }
            if self.cut.contains(&from) || self.cut.contains(&to) {
                continue;
            }
            if let Some(node) = self.nodes.get_mut(&to) {
                if node.engine.identity().cluster.is_none() {
                    node.engine.handle(self.now, Event::Joined { cluster: CLUSTER, groups: 2 });
                } else {
                    node.engine.handle(self.now, Event::Message { from, message });
                }
            }
        }
        busy
    }

    fn tick(&mut self) {
        self.now += self.settings.tick;
        for node in self.nodes.values_mut() {
            node.engine.handle(self.now, Event::Tick);
        }
        self.run();
    }

    fn until(&mut self, what: &str, mut reached: impl FnMut(&mut Self) -> bool) {
        for _ in 0..2000 {
            if reached(self) {
                return;
            }
            self.tick();
        }
        panic!("timed out waiting until {what}");
    }

    fn leader(&self, group: GroupId) -> Option<MemberId> {
        let leads = |node: &Node| {
            node.engine.raft(group).is_some_and(|raft| {
                raft.standing().role == Role::Leader && raft.committed() >= raft.configuration_index()
            })
        };
        let reachable = self.nodes.iter().filter(|(id, _)| !self.cut.contains(id));
        reachable.filter(|(_, node)| leads(node)).map(|(id, _)| *id).next()
    }

    fn follower(&self, group: GroupId) -> MemberId {
        let leader = self.leader(group).unwrap();
        *self.nodes.keys().find(|id| **id != leader).unwrap()
    }

    fn request(&mut self, at: MemberId, request: Request) -> RequestId {
        self.request_within(TIMEOUT, at, request)
    }

    fn request_within(&mut self, timeout: Duration, at: MemberId, request: Request) -> RequestId {
        let id = RequestId(self.next_request);
        self.next_request += 1;
        let event = Event::Request { id, timeout, request };
        self.nodes.get_mut(&at).unwrap().engine.handle(self.now, event);
        self.run();
        id
    }

    fn begin(&mut self, at: MemberId, command: &str) -> RequestId {
        self.begin_keyed(at, command, None)
    }

    fn begin_keyed(&mut self, at: MemberId, command: &str, key: Option<Key>) -> RequestId {
        self.request(at, Request::Execute { group: G0, key, command: Bytes::from(command.to_owned()) })
    }

    fn answer(&mut self, id: RequestId) -> Result<String, Failure> {
        self.until("the request is answered", |net| net.answers.contains_key(&id));
        self.answers[&id].clone().map(|body| String::from_utf8(body.to_vec()).unwrap())
    }

    fn execute(&mut self, at: MemberId, command: &str) -> Result<String, Failure> {
        let id = self.begin(at, command);
        self.answer(id)
    }

    fn query(&mut self, at: MemberId) -> Result<String, Failure> {
        let id = self.request(at, Request::Query { group: G0, query: Bytes::new() });
        self.answer(id)
    }

    fn command(&mut self, at: MemberId, command: MemberCommand) -> CommandResult {
        let id = RequestId(self.next_request);
        self.next_request += 1;
        self.nodes.get_mut(&at).unwrap().engine.handle(self.now, Event::Command { id, command });
        self.until("the command is answered", |net| net.results.contains_key(&id));
        self.results[&id].clone()
    }

    fn lines(&self, at: MemberId) -> Vec<String> {
        self.nodes[&at].engine.machine(G0).unwrap().lines.clone()
    }

    /// Waits until all running members have the same state.
    fn agree(&mut self) {
        self.until("all members agree", |net| {
            let states: BTreeSet<_> = net.nodes.values().map(|node| node.engine.encode_state(G0)).collect();
            states.len() == 1
        });
    }
}
