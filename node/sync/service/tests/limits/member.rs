//! A single member without threads. A disk error, which would end its process, fails the test unless it is expected.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quartet_queue::{Ack, Consume, Delivery, Message, NewMessage, Publish, Query, answer, command, query};
use quartet_raft::MemberId;
use quartet_replica::GroupId;
use quartet_replica::disk::{Disk, MemoryDisk};
use quartet_replica::engine::{Engine, EngineSettings, Event, MemberCommand, Request, RequestId};
use quartet_replica::store::{Identity, Store, StoreError, StoreSettings};
use quartet_replica::wire::{Failure, Key};
use quartet_sync::lock;
use quartet_sync::partition::{self, LEVEL, Partition};

pub(crate) const PARTITIONS: u16 = 4;
const ID: MemberId = MemberId { ordinal: 0, incarnation: 1 };
const TIMEOUT: Duration = Duration::from_secs(10);
const TICK: Duration = Duration::from_millis(50);

type Answers = Vec<(RequestId, Result<Bytes, Failure>)>;

pub(crate) struct Member {
    pub(crate) disk: MemoryDisk,
    store: Store<MemoryDisk>,
    engine: Engine<Partition>,
    batch: u64,
    now: Duration,
    settings: (StoreSettings, EngineSettings),
    /// The disk may fail. All requests fail from then on.
    pub(crate) may_fail: bool,
    has_failed: bool,
}

impl Member {
    pub(crate) fn found(disk: MemoryDisk) -> Self {
        let store = StoreSettings::for_volume(disk.total_bytes().unwrap());
        Self::found_with(disk, (store, EngineSettings::default()))
    }

    pub(crate) fn found_with(disk: MemoryDisk, settings: (StoreSettings, EngineSettings)) -> Self {
        let mut member = Self::open(disk, settings);
        let command = MemberCommand::Found { cluster: 1, members: vec![(ID, String::new())] };
        member.engine.handle(member.now, Event::Command { id: RequestId(0), command });
        member.rest();
        member
    }

    fn open(disk: MemoryDisk, settings: (StoreSettings, EngineSettings)) -> Self {
        let (store, opened) = Store::open(disk.clone(), settings.0.clone()).unwrap();
        assert_eq!(opened.damage, None);
        let identity = opened.identity.clone().unwrap_or(Identity {
            id: ID,
            cluster: None,
            groups: 0,
            boots: 0,
            recovery: None,
        });
        let (engine, now) = (EngineSettings { groups: PARTITIONS, ..settings.1.clone() }, Duration::ZERO);
        let engine = Engine::new(engine, identity, opened, |_| Partition::at_level(LEVEL), now).unwrap();
        Self { disk, store, engine, batch: 0, now, settings, may_fail: false, has_failed: false }
    }

    /// After a power loss.
    pub(crate) fn restart(&mut self, seed: u64) {
        self.disk.crash(seed);
        *self = Self::open(self.disk.clone(), self.settings.clone());
        for partition in 0..PARTITIONS {
            let query = Request::Query { group: GroupId(partition), query: Bytes::new() };
            self.request(query).unwrap();
        }
    }

    /// Lets some seconds pass.
    pub(crate) fn rest(&mut self) {
        for _ in 0..100 {
            self.step();
        }
    }

    /// The IDs of the messages. None if the member has no room.
    pub(crate) fn publish(&mut self, partition: u16, body: &Bytes, count: usize) -> Option<Vec<u64>> {
        let messages = vec![NewMessage { body: body.clone(), ..NewMessage::default() }; count];
        let publish = Publish { queue: "q".into(), messages, published_at_ms: 0, bytes_max: 256 << 20 };
        match self.queue(partition, command::Kind::Publish(publish)) {
            Ok(answer::Kind::Published(published)) => Some(published.ids),
            Err(Failure::NoSpace) => None,
            other => panic!("not published: {other:?}"),
        }
    }

    /// Consumes and acknowledges a batch.
    pub(crate) fn consume(&mut self, partition: u16) -> Vec<Message> {
        let consume =
            Consume { queue: "q".into(), max: 100, visibility_timeout_ms: 60_000, ..Consume::default() };
        let Ok(answer::Kind::Delivered(delivered)) = self.queue(partition, command::Kind::Consume(consume))
        else {
            panic!("consuming was refused");
        };
        let delivery = |message: &Message| Delivery { id: message.id, receipt: message.receipt };
        let ack = Ack { queue: "q".into(), deliveries: delivered.messages.iter().map(delivery).collect() };
        self.queue(partition, command::Kind::Ack(ack)).unwrap();
        delivered.messages
    }

    /// Whether a new lock is granted.
    pub(crate) fn lock(&mut self, partition: u16) -> bool {
        let (resource, owner) = (format!("lock at {:?}", self.now), "owner".to_owned());
        let acquire = lock::Acquire {
            resource,
            owner,
            mode: lock::Mode::Exclusive.into(),
            ttl_ms: 1000,
            ..lock::Acquire::default()
        };
        let answer = self
            .execute(partition, partition::command::Kind::Lock(lock::command::Kind::Acquire(acquire).into()));
        matches!(
            answer,
            Ok(partition::answer::Kind::Lock(lock::Answer { kind: Some(lock::answer::Kind::Granted(_)) }))
        )
    }

    /// Also reads the messages of a withheld delivery, as a consumer's member does.
    pub(crate) fn queue(&mut self, partition: u16, command: command::Kind) -> Result<answer::Kind, Failure> {
        let answer = queue_answer(self.execute(partition, partition::command::Kind::Queue(command.into()))?);
        let answer::Kind::Withheld(withheld) = answer else { return Ok(answer) };

        let deliver = Query { kind: Some(query::Kind::Deliver(withheld.leased)) };
        let query = partition::Query { kind: Some(partition::query::Kind::Queue(deliver)) };
        let query = query.encode_to_vec().into();
        let answer = self.request(Request::Query { group: GroupId(partition), query })?;
        Ok(queue_answer(partition::Answer::decode(answer).unwrap().kind.unwrap()))
    }

    fn execute(
        &mut self,
        partition: u16,
        kind: partition::command::Kind,
    ) -> Result<partition::answer::Kind, Failure> {
        let command = partition::Command { kind: Some(kind) }.encode_to_vec().into();
        let answer = self.request(Request::Execute { group: GroupId(partition), key: None, command })?;
        Ok(partition::Answer::decode(answer).unwrap().kind.unwrap())
    }

    /// Sends these commands together to the first partition, each with its idempotency key. Returns their outcomes.
    pub(crate) fn execute_keyed(
        &mut self,
        commands: Vec<(Key, partition::command::Kind)>,
    ) -> Vec<Result<Bytes, Failure>> {
        let count = commands.len();
        for (id, (key, kind)) in (1..).zip(commands) {
            let command = partition::Command { kind: Some(kind) }.encode_to_vec().into();
            let request = Request::Execute { group: GroupId(0), key: Some(key), command };
            self.engine.handle(self.now, Event::Request { id: RequestId(id), timeout: TIMEOUT, request });
        }

        let mut answers = BTreeMap::new();
        while answers.len() < count {
            answers.extend(self.try_step().unwrap());
        }
        answers.into_values().collect()
    }

    pub(crate) fn state_bytes(&self) -> u64 {
        self.engine.report().size.bytes()
    }

    fn request(&mut self, request: Request) -> Result<Bytes, Failure> {
        self.engine.handle(self.now, Event::Request { id: RequestId(1), timeout: TIMEOUT, request });
        std::iter::repeat_with(|| self.step()).flatten().next().unwrap()
    }

    /// Returns the answer to the request.
    fn step(&mut self) -> Option<Result<Bytes, Failure>> {
        if !self.has_failed {
            match self.try_step() {
                Ok(mut answers) => return answers.pop().map(|(_, answer)| answer),
                Err(error) => assert!(self.may_fail, "{error:?}"),
            }
        }
        self.has_failed = true;
        Some(Err(Failure::Unknown))
    }

    /// One tick, the reads, one batch and one part of a snapshot.
    fn try_step(&mut self) -> Result<Answers, StoreError> {
        let output = self.engine.take_output(self.now);
        assert_eq!(output.fatal, None);
        for read in output.reads {
            let bytes = self.store.read(&read.extents)?;
            self.engine.handle(self.now, Event::Read { read, bytes });
        }
        if let Some(batch) = &output.batch {
            self.store.write(batch)?;
            self.store.sync()?;
            self.batch = batch.number;
        }
        self.store.write_on()?;
        let written = self.store.written()?;
        self.engine.handle(self.now, Event::Synced { batch: self.batch, written });
        self.now += TICK;
        self.engine.handle(self.now, Event::Tick);
        Ok(output.answers)
    }
}

fn queue_answer(answer: partition::answer::Kind) -> answer::Kind {
    match answer {
        partition::answer::Kind::Queue(answer) => answer.kind.unwrap(),
        other => panic!("not an answer about queues: {other:?}"),
    }
}
