//! A single member in memory, for tests. Commands are applied at once, and the clock is set by the test.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quartet_raft::{Configuration, Index, LogTime, MemberId, Position, Role, Standing, Term};
use quartet_replica::engine::{CommandResult, GroupReport, MemberCommand, Report, SavedGroup};
use quartet_replica::runtime::{Counted, Hears};
use quartet_replica::wire::{Failure, Key};
use quartet_replica::{Answer, At, CorruptSnapshot, GroupId, Pieces, Settled, StateMachine};
use tokio::sync::{oneshot, watch};

use crate::{Member, Standings};

const TERM: Term = Term(3);
pub const ID: MemberId = MemberId { ordinal: 0, incarnation: 7 };

pub struct Single<S>(Arc<Mutex<State<S>>>);

impl<S> Clone for Single<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

struct State<S> {
    machines: Vec<S>,
    index: u64,
    now: u64,
    waiting: BTreeMap<(u16, u64), Waiting>,
    keys: BTreeMap<(u16, String), Remembered>,
    failing: Option<Failure>,
    answers_after: Duration,
    short_of_space: bool,
    damage: Option<String>,
    commands: Vec<MemberCommand>,
    cluster: Option<u128>,
    learns: bool,
}

/// Clients that wait for the answer to a command.
type Waiting = (Option<Key>, Vec<oneshot::Sender<Answer>>);

struct Remembered {
    digest: [u8; 16],
    ticket: u64,
    answer: Option<Bytes>,
}

impl<S: StateMachine> Single<S> {
    pub fn new(groups: u16, machine: impl FnMut(GroupId) -> S) -> Self {
        Self(Arc::new(Mutex::new(State {
            machines: (0..groups).map(GroupId).map(machine).collect(),
            index: 0,
            now: 0,
            waiting: BTreeMap::new(),
            keys: BTreeMap::new(),
            failing: None,
            answers_after: Duration::ZERO,
            short_of_space: false,
            damage: None,
            commands: Vec::new(),
            cluster: Some(9),
            learns: false,
        })))
    }

    fn with<T>(&self, act: impl FnOnce(&mut State<S>) -> T) -> T {
        act(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// All requests fail from now on, or none if `None`.
    pub fn fail(&self, failure: Option<Failure>) {
        self.with(|state| state.failing = failure);
    }

    /// Duration of queries from now on.
    pub fn answer_after(&self, time: Duration) {
        self.with(|state| state.answers_after = time);
    }

    /// Simulates a disk that is almost full.
    pub fn fill_disk(&self) {
        self.with(|state| state.short_of_space = true);
    }

    /// Simulates a volume that cannot be read.
    pub fn damage(&self, why: &str) {
        self.with(|state| (state.damage, state.failing) = (Some(why.to_owned()), Some(Failure::Unavailable)));
    }

    /// Simulates an empty volume.
    pub fn empty(&self) {
        self.with(|state| state.cluster = None);
    }

    /// Simulates a member that cannot vote yet.
    pub fn learn(&self) {
        self.with(|state| state.learns = true);
    }

    pub fn pass(&self, ms: u64) {
        self.with(|state| {
            state.now += ms;
            for group in 0..state.machines.len() {
                state.step(u16::try_from(group).unwrap(), None);
            }
        });
    }

    /// Number of requests without an answer.
    pub fn waiting(&self) -> usize {
        self.with(|state| state.waiting.len())
    }

    pub fn commands(&self) -> Vec<MemberCommand> {
        self.with(|state| state.commands.clone())
    }
}

impl<S: StateMachine> State<S> {
    fn step(&mut self, group: u16, command: Option<&[u8]>) {
        let at = At { index: Index(self.index), time: LogTime(self.now) };
        let mut settled = Settled::default();
        let machine = &mut self.machines[usize::from(group)];
        machine.advance(at, &mut settled);
        if let Some(command) = command {
            machine.apply(at, command, &mut settled);
        }
        for (Index(ticket), answer) in settled.0 {
            let Some((key, askers)) = self.waiting.remove(&(group, ticket)) else { continue };
            if let Some(key) = key {
                let place = (group, key.name);
                if answer.decided {
                    self.keys.get_mut(&place).unwrap().answer = Some(answer.body.clone());
                } else {
                    self.keys.remove(&place);
                }
            }
            let body = self.machines[usize::from(group)].complete(answer.body);
            for asker in askers {
                let _ = asker.send(Answer { body: body.clone(), decided: answer.decided });
            }
        }
    }

    fn begin(
        &mut self,
        GroupId(group): GroupId,
        command: &[u8],
        key: Option<Key>,
    ) -> Result<oneshot::Receiver<Answer>, Failure> {
        if let Some(failure) = self.failing {
            return Err(failure);
        }
        if self.short_of_space && self.machines[usize::from(group)].may_grow(command) {
            return Err(Failure::NoSpace);
        }
        let (sender, answer) = oneshot::channel();
        if let Some(key) = &key
            && let Some(remembered) = self.keys.get(&(group, key.name.clone()))
        {
            if remembered.digest != key.digest {
                return Err(Failure::KeyReused);
            }
            match &remembered.answer {
                Some(body) => {
                    let body = self.machines[usize::from(group)].complete(body.clone());
                    let _ = sender.send(Answer { body, decided: true });
                }
                None => self.waiting.get_mut(&(group, remembered.ticket)).unwrap().1.push(sender),
            }
            return Ok(answer);
        }
        self.index += 1;
        if let Some(key) = &key {
            let remembered = Remembered { digest: key.digest, ticket: self.index, answer: None };
            self.keys.insert((group, key.name.clone()), remembered);
        }
        self.waiting.insert((group, self.index), (key, vec![sender]));
        self.step(group, Some(command));
        Ok(answer)
    }
}

#[async_trait]
impl<S: StateMachine> Member for Single<S> {
    async fn execute(
        &self,
        group: GroupId,
        command: Bytes,
        key: Option<Key>,
        _timeout: Duration,
    ) -> Result<Bytes, Failure> {
        let answer = self.with(|state| state.begin(group, &command, key))?;
        answer.await.map(|answer| answer.body).map_err(|_| Failure::Unknown)
    }

    async fn query(&self, group: GroupId, query: Bytes, _timeout: Duration) -> Result<Bytes, Failure> {
        let answers_after = self.with(|state| state.answers_after);
        if answers_after > Duration::ZERO {
            tokio::time::sleep(answers_after).await;
        }
        self.with(|state| match state.failing {
            Some(failure) => Err(failure),
            None => Ok(state.machines[usize::from(group.0)].query(LogTime::default(), &query)),
        })
    }

    async fn save(&self) -> Result<Vec<SavedGroup>, String> {
        Err("a member in memory has no backups".into())
    }

    fn id(&self) -> MemberId {
        ID
    }

    fn groups(&self) -> Option<u16> {
        self.with(|state| state.cluster.map(|_| u16::try_from(state.machines.len()).unwrap()))
    }

    async fn report(&self) -> Report {
        self.with(|state| Report {
            id: ID,
            cluster: state.cluster,
            damage: state.damage.clone(),
            trouble: None,
            short_of_space: false,
            size: quartet_replica::Size::default(),
            capacity_bytes: 0,
            groups: (0..state.machines.len())
                .map(|group| GroupReport {
                    role: if state.learns && group == 0 { Role::Learner } else { Role::Leader },
                    ..group_report(group, state.index)
                })
                .collect(),
        })
    }

    fn standings(&self) -> watch::Receiver<Standings> {
        let standing =
            |group| (GroupId(group), Standing { role: Role::Leader, term: TERM, leader: Some(ID) });
        let standings = (0..self.groups().unwrap_or(0)).map(standing).collect();
        watch::channel(standings).1
    }

    async fn command(&self, command: MemberCommand) -> CommandResult {
        self.with(|state| {
            state.commands.push(command.clone());
            match command {
                MemberCommand::Change { groups, .. } => Ok(groups
                    .into_iter()
                    .map(|change| (change.group, Err("a change is under way".to_owned())))
                    .collect()),
                MemberCommand::Found { cluster, .. } if Some(cluster) == state.cluster => Ok(Vec::new()),
                MemberCommand::Found { .. } | MemberCommand::Load { .. } | MemberCommand::LoadPack { .. } => {
                    Err("it already belongs to a cluster".into())
                }
                MemberCommand::Handover { cluster, .. } if Some(cluster) != state.cluster => {
                    Err("this member belongs to another cluster".into())
                }
                MemberCommand::Handover { .. }
                | MemberCommand::Recover(_)
                | MemberCommand::Supersede { .. } => Ok(Vec::new()),
            }
        })
    }

    async fn reset(&self, incarnation: u128) -> Result<(), String> {
        if incarnation == ID.incarnation { Ok(()) } else { Err("another incarnation".into()) }
    }

    fn counted(&self) -> Counted {
        Counted { appends: 11, ..Counted::default() }
    }

    /// There are no other members.
    fn tell(&self, _: MemberId, _: Bytes) -> bool {
        false
    }

    fn hear(&self, _: Hears) {}

    fn versions(&self) -> BTreeMap<MemberId, u16> {
        BTreeMap::new()
    }

    fn disk_bytes(&self) -> io::Result<(u64, u64)> {
        Ok((1000, 4000))
    }
}

fn group_report(group: usize, index: u64) -> GroupReport {
    let position = Position { term: TERM, index: Index(index) };
    GroupReport {
        group: GroupId(u16::try_from(group).unwrap()),
        role: Role::Leader,
        term: TERM,
        leader: Some(ID),
        last: position,
        committed: position.index,
        applied: position.index,
        time: LogTime(0),
        configuration: Configuration {
            voters: [ID].into(),
            addresses: [(ID, "localhost:1".to_owned())].into(),
            ..Configuration::default()
        },
        configuration_index: Index(1),
        configuration_committed: true,
        previous_term: Term(0),
        progress: Vec::new(),
    }
}

/// A state machine without state. It answers each command at once.
#[derive(Debug)]
pub struct Nothing;

impl StateMachine for Nothing {
    fn advance(&mut self, _: At, _: &mut Settled) {}

    fn apply(&mut self, at: At, _: &[u8], settled: &mut Settled) {
        settled.settle(at.index, Bytes::new());
    }

    fn query(&self, _: LogTime, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn deadline(&self) -> Option<LogTime> {
        None
    }

    fn snapshot(&self) -> Pieces {
        Pieces::default()
    }

    fn restore(&mut self, _: Pieces) -> Result<(), CorruptSnapshot> {
        Ok(())
    }
}
