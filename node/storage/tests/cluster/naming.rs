//! The naming service with random commands, which may be applied late, and members whose disks are sets of keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use fastrand::Rng;
use prost::Message;
use quartet_raft::{Index, LogTime};
use quartet_replica::{At, Settled, StateMachine};
use quartet_storage::naming::message::answer::Kind as Reply;
use quartet_storage::naming::message::command::Kind;
use quartet_storage::naming::message::{
    Answer, Arrange, Bucket, Command, Condition, Copy, Damaged, Deletion, Deletions, Extent, Failed, File,
    Join, Multipart, Node, Object, ObjectChange, ObjectCommand, Part, Progress, Query, Register, Snapshot,
    Work, query,
};
use quartet_storage::naming::{Limits, Naming, NodeSet, View, object_block_key};
use uuid::Uuid;

const MEMBERS: u32 = 6;

struct World {
    naming: Naming,
    index: u64,
    random: Rng,
    /// The good blocks of each member.
    disks: Vec<BTreeSet<Vec<u8>>>,
    /// Commands that are sent but not applied yet.
    late: Vec<Kind>,
}

fn machine() -> Naming {
    Naming::new(Limits { completed: 5, ..Limits::DEFAULT }, Arc::new(View::new(0)))
}

fn copy(node: u32) -> Copy {
    Copy { node, incarnation: vec![1; 16] }
}

fn nodes(bits: u64) -> impl Iterator<Item = u32> {
    NodeSet(bits).iter().map(u32::from)
}

impl World {
    fn apply(&mut self, kind: Kind) {
        self.index += 1;
        let at = At { index: Index(self.index), time: LogTime(0) };
        self.naming.apply(at, &Command { kind: Some(kind) }.encode_to_vec(), &mut Settled::default());
    }

    fn ask(&self, kind: query::Kind) -> Reply {
        Answer::decode(self.naming.query(LogTime(0), &Query { kind: Some(kind) }.encode_to_vec()))
            .unwrap()
            .kind
            .unwrap()
    }

    fn state(&self) -> Snapshot {
        Snapshot::decode(self.naming.snapshot()).unwrap()
    }

    fn join(&mut self, ordinal: u32, copies: u32) {
        let node = Some(Node { ordinal, incarnation: vec![1; 16], address: String::new() });
        self.apply(Kind::Join(Join { node, at_ms: 0 }));
        self.apply(Kind::Arrange(Arrange { copies: [(ordinal, copies)].into(), ..Arrange::default() }));
    }

    fn write(&mut self, key: Uuid) -> Register {
        let first = self.random.u32(..MEMBERS);
        let held: Vec<Copy> =
            (first..first + self.random.u32(1..4)).map(|node| copy(node % MEMBERS)).collect();
        for copy in &held {
            self.disks[copy.node as usize].insert(key.into());
        }
        let (sha256, digest, copies) = (vec![0; 32], vec![0; 16], self.random.u32(1..4));
        Register {
            file: Some(File { key: key.into(), name: "a".into(), sha256, digest, copies, ..File::default() }),
            held,
            missing: vec![],
        }
    }

    /// Writes only a majority of the copies, and returns the key.
    fn upload(&mut self, copies: u32) -> Vec<u8> {
        let key: Vec<u8> =
            uuid::Builder::from_random_bytes(self.random.u128(..).to_be_bytes()).into_uuid().into();
        let held: Vec<Copy> = (0..=copies / 2).map(copy).collect();
        for copy in &held {
            self.disks[copy.node as usize].insert(key.clone());
        }

        let (sha256, digest) = (vec![0; 32], vec![0; 16]);
        let file = File { key: key.clone(), name: "a".into(), sha256, digest, copies, ..File::default() };
        self.apply(Kind::Register(Register { file: Some(file), held, missing: vec![] }));
        key
    }

    /// What `repair` does.
    fn repair(&mut self, node: u32) -> Kind {
        let work = Work { node, all: true, limit: 1000, ..Work::default() };
        let Reply::Work(work) = self.ask(query::Kind::Work(work)) else { panic!("not work") };
        let (own, mut copied) = (node as usize, Vec::new());
        self.disks[own].retain(|key| !work.remove.contains(key));
        for File { key, owners, .. } in work.copy {
            if nodes(owners).any(|owner| self.disks[owner as usize].contains(&key)) {
                self.disks[own].insert(key.clone());
                copied.push(key);
            }
        }
        Kind::Progress(Progress {
            by: Some(copy(node)),
            copied,
            removed: work.remove,
            layout: work.layout,
            ..Progress::default()
        })
    }

    fn object_command(&mut self, state: &Snapshot) -> Kind {
        let (name, key) =
            (format!("b/{}", self.random.u8(..6)), object_block_key(Uuid::from_u128(self.random.u128(..))));
        let upload = self.random.choice(&state.uploads).map_or_default(|it| it.id.clone());
        let (id, extent) = (Multipart::upload(&upload), Extent { block: key.into(), size_bytes: 1 });
        let mut block = None;
        let change = match self.random.u8(..12) {
            0 => ObjectChange::CreateBucket(Bucket { name: "b".into(), ..Bucket::default() }),
            1 => ObjectChange::DeleteBucket("b".into()),
            2 | 3 => ObjectChange::Delete(Deletions {
                bucket: "b".into(),
                objects: vec![Deletion { name, condition: None }],
            }),
            4 => ObjectChange::Begin(Multipart { id: Multipart::id(&name, key), ..Multipart::default() }),
            5 => ObjectChange::Abort(()),
            6 => {
                let parts =
                    state.parts.iter().filter(|it| it.id.starts_with(id.as_bytes()) && self.random.bool());
                let extents = parts.map(|part| part.extent.clone()).collect();
                ObjectChange::Complete(Object {
                    name: Multipart::name(&upload).into(),
                    extents,
                    ..Object::default()
                })
            }
            7..=9 => {
                block = Some(self.write(key));
                ObjectChange::PutPart(Part {
                    id: Part::id(id, self.random.u16(1..4)),
                    extent,
                    ..Part::default()
                })
            }
            _ => {
                block = Some(self.write(key));
                ObjectChange::Put(Object { name, extents: vec![extent], ..Object::default() })
            }
        };
        let condition =
            (self.random.u8(..4) == 0).then(|| Condition { one_of: vec![], none_of: vec!["*".into()] });
        Kind::Object(Box::new(ObjectCommand { change: Some(change), block, condition, upload }))
    }

    fn step(&mut self, state: &Snapshot) {
        let (node, file) =
            (self.random.u32(..MEMBERS), self.random.choice(&state.files).cloned().unwrap_or_default());
        let command = match self.random.u8(..24) {
            0 => {
                let copies = self.random.u32(1..3);
                return self.join(node, copies);
            }
            1 if self.random.bool() => {
                Kind::Arrange(Arrange { members: Some(node + 1), ..Arrange::default() })
            }
            1 => Kind::Arrange(Arrange {
                zones: [(node, self.random.u8(..3).to_string())].into(),
                ..Arrange::default()
            }),
            2 | 3 => Kind::Rebalance(0),
            16 if self.random.bool() => {
                let absent = self.random.u64(..) & self.random.u64(..1 << MEMBERS);
                Kind::Arrange(Arrange { absent: Some(absent), ..Arrange::default() })
            }
            4 => Kind::Delete(file.key),
            5 | 6 => {
                let key = Uuid::from_u128(self.random.u128(..));
                Kind::Register(self.write(key))
            }
            // Also reports good copies, as a reader may after a move.
            7 => Kind::Damaged(Damaged {
                copy: Some(Failed { node, key: file.key, error: String::new() }),
                at_ms: 0,
            }),
            8..=12 => self.object_command(state),
            13..=15 if !self.late.is_empty() => {
                return {
                    let late = self.late.swap_remove(self.random.usize(..self.late.len()));
                    self.apply(late);
                };
            }
            _ => self.repair(node),
        };
        if self.random.u8(..8) == 0 { self.late.push(command) } else { self.apply(command) }
    }

    fn check(&self, state: &Snapshot) {
        let known: BTreeSet<u32> = state.nodes.iter().map(|node| node.ordinal).collect();
        let queued: BTreeSet<(u32, &Vec<u8>)> = state.queue.iter().map(|row| (row.node, &row.key)).collect();
        for File { key, held, owners, .. } in &state.files {
            let has = |node: u32| self.disks[node as usize].contains(key);
            assert!(nodes(*held).all(has), "a listed copy does not exist");
            assert!(nodes(*owners).any(has), "a file is lost");
            assert!(nodes(*owners).all(|node| known.contains(&node)), "an owner is forgotten");
            assert!(
                nodes(owners & !held).all(|node| queued.contains(&(node, key))),
                "a missing copy is not queued"
            );
        }
        let extents =
            state.objects.iter().flat_map(|it| &it.extents).chain(state.parts.iter().map(|it| &it.extent));
        let mut used: Vec<&Vec<u8>> = extents.map(|extent| &extent.block).collect();
        used.sort();
        let blocks = state.files.iter().map(|it| &it.key).filter(|key| {
            let key = Uuid::from_slice(key).unwrap();
            object_block_key(key) == key
        });
        assert!(blocks.eq(used), "each block belongs to one object or part");
        assert_eq!(state.buckets.iter().map(|it| it.objects).sum::<u64>(), state.objects.len() as u64);
        let Reply::Summary(summary) = self.ask(query::Kind::Summary(())) else { panic!("not a summary") };
        let count = |holds: fn(&&File) -> bool| state.files.iter().filter(holds).count() as u64;
        assert_eq!(
            (summary.lost, summary.under_replicated),
            (count(|it| it.held == 0), count(|it| it.held.count_ones() < it.copies))
        );
        assert_eq!(
            self.ask(query::Kind::ShortWithout(0b101)),
            Reply::Count(count(|it| (it.held & !0b101).count_ones() < it.copies))
        );

        let layout = state.layout.as_ref().unwrap();
        assert!(layout.level >= 4 || layout.absent == 0, "older members would ignore it");
    }
}

#[test]
fn no_order_of_commands_loses_a_copy_and_all_copies_end_where_they_belong() {
    let mut objects = 0;
    for seed in 0..std::env::var("QUARTET_NAMING_SEEDS").map_or(12, |seeds| seeds.parse().unwrap()) {
        println!("seed {seed}");
        let disks = vec![BTreeSet::new(); MEMBERS as usize];
        let mut world =
            World { naming: machine(), index: 0, random: Rng::with_seed(seed), disks, late: Vec::new() };
        world.apply(Kind::Level([1, 3, 4, 4][usize::try_from(seed % 4).unwrap()]));
        (0..3).for_each(|node| world.join(node, 2));
        for step in 0..800 {
            let state = world.state();
            world.check(&state);
            world.step(&state);
            if step % 100 == 0 {
                let snapshot = std::mem::replace(&mut world.naming, machine()).snapshot();
                world.naming.restore(snapshot.clone()).unwrap();
                assert_eq!(world.naming.snapshot(), snapshot);
            }
        }
        let (members, copies) = (world.random.u32(2..=MEMBERS), world.random.u32(1..3));
        world.apply(Kind::Arrange(Arrange { members: Some(members), absent: Some(0), ..Arrange::default() }));
        (0..members).for_each(|node| world.join(node, copies));
        // The members that leave still serve their copies, but do no work.
        for node in (0..members).cycle().take(4 * members as usize) {
            world.apply(Kind::Rebalance(0));
            let progress = world.repair(node);
            world.apply(progress);
        }
        let state = world.state();
        world.check(&state);
        let layout = state.layout.unwrap();
        let wanted = |key: &Vec<u8>| {
            let ranked = layout.rank(Uuid::from_slice(key).unwrap(), (0..).take(members as usize).collect());
            ranked.into_iter().take(copies as usize).collect::<NodeSet>().0
        };
        let misplaced: BTreeMap<_, _> = state
            .files
            .iter()
            .filter(|it| [it.held, it.owners] != [wanted(&it.key); 2])
            .map(|it| (&it.key, it))
            .collect();
        assert!(misplaced.is_empty(), "{misplaced:?}");
        assert_eq!((state.nodes.len(), state.queue.len(), state.deleted.len()), (members as usize, 0, 0));
        objects += state.objects.len();
    }
    assert!(objects > 0);
}

#[test]
fn more_copies_are_reached_when_the_earlier_files_have_them_although_uploads_continue() {
    for seed in 0..40 {
        let disks = vec![BTreeSet::new(); MEMBERS as usize];
        let mut world =
            World { naming: machine(), index: 0, random: Rng::with_seed(seed), disks, late: Vec::new() };
        world.apply(Kind::Level(4));
        world.join(0, 1);
        let earlier: BTreeSet<Vec<u8>> = (0..20).map(|_| world.upload(1)).collect();

        let members = world.random.u32(2..=MEMBERS);
        let copies = world.random.u32(2..=members);
        let is_reached = (0..2000).any(|_| {
            let node = world.random.u32(..members);
            match world.random.u8(..8) {
                0 | 1 => world.join(node, copies),
                2 => world.apply(Kind::Rebalance(0)),
                // It began before the change.
                3 => drop(world.upload(1)),
                _ => {
                    let progress = world.repair(node);
                    world.apply(progress);
                }
            }
            world.upload(copies);
            world.ask(query::Kind::ReachedCopies(())) == Reply::Count(copies.into())
        });

        assert!(is_reached, "seed {seed}");
        for file in world.state().files {
            let on_disk = world.disks.iter().filter(|disk| disk.contains(&file.key)).count();
            let least = if earlier.contains(&file.key) { copies } else { copies / 2 + 1 };
            assert!(on_disk >= least as usize, "seed {seed}: {on_disk} of {copies} copies");
        }
    }
}
