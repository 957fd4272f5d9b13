//! Lifecycle rules against a model that uses a calendar. Objects and rules change between a search and its command.

use std::collections::BTreeMap;
use std::sync::Arc;

use fastrand::Rng;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan};
use prost::Message;
use quartet_raft::{Index, LogTime};
use quartet_replica::{At, Settled, StateMachine};
use quartet_storage::naming::message::{
    Answer, Bucket, Command, Expire, ExpirySearch, Lifecycle, LifecycleRule, Multipart, Object, ObjectChange,
    ObjectCommand, ObjectQuery, ObjectRead, Policy, Query, Snapshot, Tag, answer, command, query,
};
use quartet_storage::naming::{Limits, Naming, View};
use quartet_test_support::{random, sized};
use uuid::Uuid;

const DAY_MS: u64 = 86_400_000;
/// Their objects sort in another order than they do.
const BUCKETS: [&str; 4] = ["a", "a-b", "a0", "ab"];

struct World {
    naming: Naming,
    rules: BTreeMap<&'static str, Vec<LifecycleRule>>,
    /// Also the uploads.
    objects: BTreeMap<String, Object>,
}

fn machine() -> Naming {
    Naming::new(Limits::DEFAULT, Arc::new(View::new(0)))
}

fn text(random: &mut Rng) -> String {
    (0..random.usize(..3)).map(|_| random.choice(['a', 'A', '/']).unwrap()).collect()
}

fn tags(random: &mut Rng) -> Vec<Tag> {
    let tag = |key: &str| Some(Tag { key: key.into(), value: (*["", "a"].get(random.usize(..5))?).into() });
    ["a", "b"].into_iter().filter_map(tag).collect()
}

fn rule(random: &mut Rng, now_ms: u64) -> LifecycleRule {
    let action = random.u8(..3);
    LifecycleRule {
        id: String::new(),
        prefix: text(random),
        tags: tags(random),
        above_bytes: Some(random.u64(..12)).filter(|size| *size < 3),
        below_bytes: Some(random.u64(..12)).filter(|size| *size < 3),
        days: (action == 0).then(|| random.u32(1..4)),
        date_ms: (action == 1).then(|| (now_ms / DAY_MS + random.u64(..4)) * DAY_MS),
        abort_days: (action == 2).then(|| random.u32(1..4)),
    }
}

impl World {
    fn new(level: u32) -> Self {
        let mut world = Self { naming: machine(), rules: BTreeMap::new(), objects: BTreeMap::new() };
        world.apply(command::Kind::Level(level));
        for name in BUCKETS {
            world.change(ObjectChange::CreateBucket(Bucket { name: name.into(), ..Bucket::default() }));
        }
        world
    }

    fn apply(&mut self, kind: command::Kind) {
        let at = At { index: Index(1), time: LogTime(0) };
        self.naming.apply(at, &Command { kind: Some(kind) }.encode_to_vec(), &mut Settled::default());
    }

    fn change(&mut self, change: ObjectChange) {
        self.apply(ObjectCommand::from(change).into());
    }

    fn state(&self) -> Snapshot {
        Snapshot::decode(self.naming.snapshot()).unwrap()
    }

    fn set_rules(&mut self, name: &'static str, rules: Vec<LifecycleRule>) {
        self.rules.insert(name, rules.clone());
        let lifecycle = Some(Lifecycle { xml: Vec::new(), rules });
        self.change(ObjectChange::SetLifecycle(Bucket { name: name.into(), lifecycle, ..Bucket::default() }));
    }

    fn search(&self, now_ms: u64) -> Vec<String> {
        let mut names = Vec::new();
        for uploads in [false, true] {
            let mut next = Some(String::new());
            while let Some(after) = next {
                let read = Some(ObjectRead::Due(ExpirySearch { now_ms, after, uploads }));
                let query = Query { kind: Some(query::Kind::Object(ObjectQuery { read })) };
                let found = Answer::decode(self.naming.query(LogTime(0), &query.encode_to_vec())).unwrap();
                let Some(answer::Kind::Objects(found)) = found.kind else { panic!("{found:?}") };
                names.extend(found.prefixes);
                next = found.next;
            }
        }
        names.sort();
        names
    }

    /// The model.
    fn due(&self, now_ms: u64) -> Vec<String> {
        let date =
            |ms: u64| Timestamp::from_millisecond(ms.cast_signed()).unwrap().to_zoned(TimeZone::UTC).date();
        let is_due = |it: &Object, bucket: &str, rule: &LifecycleRule| {
            let is_older = |days: u32| date(now_ms) > date(it.modified_ms) + i64::from(days).days();
            let sizes = rule.above_bytes.map_or(0, |size| size + 1)..rule.below_bytes.unwrap_or(u64::MAX);
            if !it.name.starts_with(&format!("{bucket}/{}", rule.prefix)) {
                false
            } else if it.name.contains('\0') {
                rule.abort_days.is_some_and(is_older)
            } else {
                sizes.contains(&it.size_bytes)
                    && it.tags.iter().filter(|tag| rule.tags.contains(tag)).count() == rule.tags.len()
                    && (rule.days.is_some_and(is_older)
                        || rule.date_ms.is_some_and(|ms| date(ms) <= date(now_ms)))
            }
        };
        let has_rule = |it: &&Object| {
            self.rules.iter().any(|(bucket, all)| all.iter().any(|rule| is_due(it, bucket, rule)))
        };
        self.objects.values().filter(has_rule).map(|it| it.name.clone()).collect()
    }

    fn use_randomly(&mut self, random: &mut Rng, now_ms: u64) {
        let bucket = random.choice(BUCKETS).unwrap();
        let (name, tags, size_bytes) = (format!("{bucket}/{}", text(random)), tags(random), random.u64(..4));
        let object =
            Object { name: name.clone(), tags, size_bytes, modified_ms: now_ms, ..Object::default() };
        match random.u8(..8) {
            0 => self.set_rules(bucket, (0..random.u8(..5)).map(|_| rule(random, now_ms)).collect()),
            1 => {
                let id = Multipart::id(&name, Uuid::nil());
                self.objects.insert(id.clone(), Object { name: id.clone(), ..object });
                self.change(ObjectChange::Begin(Multipart {
                    id,
                    created_ms: now_ms,
                    ..Multipart::default()
                }));
            }
            2 | 3 => {
                self.objects.entry(name).and_modify(|it| it.tags.clone_from(&object.tags));
                self.change(ObjectChange::SetTags(object));
            }
            _ => {
                self.objects.insert(name, object.clone());
                self.change(ObjectChange::Put(object));
            }
        }
    }
}

#[test]
fn exactly_what_is_due_expires_and_a_restore_disables_the_rules() {
    let (mut world, mut random, mut expired, mut spared) = (World::new(2), random(), 0, 0);
    for step in 3..sized(1000, 50_000) {
        // Just before midnight, at midnight, and just after it.
        let now_ms = step / 3 * DAY_MS + step % 3 - 1;
        let names = world.search(now_ms);
        assert_eq!(names, world.due(now_ms));
        (0..8).for_each(|_| world.use_randomly(&mut random, now_ms));
        let snapshot = std::mem::replace(&mut world.naming, machine()).snapshot();
        if random.u8(..20) > 0 {
            world.naming.restore(snapshot).unwrap();
        } else {
            world.naming.restore_backup(snapshot, 0).unwrap();
            world.rules.clear();
        }
        let (due, before) = (world.due(now_ms), world.objects.len());
        world.objects.retain(|name, _| !(names.contains(name) && due.contains(name)));
        expired += before - world.objects.len();
        spared += names.iter().filter(|name| !due.contains(name)).count();
        world.change(ObjectChange::Expire(Expire { now_ms, names }));
        let Snapshot { objects, uploads, .. } = world.state();
        let (begun, stored): (Vec<_>, Vec<_>) =
            world.objects.values().cloned().partition(|it| it.name.contains('\0'));
        assert_eq!(objects, stored);
        assert!(uploads.iter().map(|it| &it.id).eq(begun.iter().map(|it| &it.name)));
    }
    assert!(expired > 0 && spared > 0, "{expired} expired, {spared} spared");
}

#[test]
fn an_ambiguous_rule_of_an_earlier_version_deletes_nothing() {
    let mut world = World::new(2);
    world.change(ObjectChange::Put(Object { name: "a/1".into(), ..Object::default() }));
    for (marker, due) in [(true, 0), (false, 1), (true, 0)] {
        let xml = format!(
            "<LifecycleConfiguration><Rule><Expiration><Days>1</Days><ExpiredObjectDeleteMarker>{marker}\
             </ExpiredObjectDeleteMarker></Expiration><Status>Enabled</Status></Rule></LifecycleConfiguration>"
        );
        let rules = vec![LifecycleRule { days: Some(1), ..LifecycleRule::default() }];
        let lifecycle = Some(Lifecycle { xml: xml.into(), rules });
        world.change(ObjectChange::SetLifecycle(Bucket { name: "a".into(), lifecycle, ..Bucket::default() }));
        assert_eq!(world.search(9 * DAY_MS).len(), due);
        world.naming.restore(world.naming.snapshot()).unwrap();
        assert_eq!(world.search(9 * DAY_MS).len(), due);
    }
    // What an earlier leader has put into the log has the same effect on all members.
    world.change(ObjectChange::Expire(Expire { now_ms: 9 * DAY_MS, names: vec!["a/1".into()] }));
    assert!(world.state().objects.is_empty());
}

#[test]
fn the_search_continues_over_its_steps() {
    let mut world = World::new(2);
    world.set_rules("a0", vec![LifecycleRule { days: Some(1), ..LifecycleRule::default() }]);
    for number in 0..1200 {
        world.change(ObjectChange::Put(Object { name: format!("a0/{number}"), ..Object::default() }));
    }
    assert_eq!([2 * DAY_MS - 1, 2 * DAY_MS].map(|now_ms| world.search(now_ms).len()), [0, 1200]);
}

#[test]
fn the_state_stays_that_of_earlier_members_until_the_level_is_raised() {
    for (level, format) in [(1, 2), (2, 3)] {
        let mut world = World::new(level);
        world.set_rules("a", Vec::new());
        world.change(ObjectChange::SetPolicy(Bucket {
            name: "a".into(),
            policy: Some(Policy::default()),
            ..Bucket::default()
        }));
        let Snapshot { version, buckets, .. } = world.state();
        assert_eq!(
            (version, buckets[0].policy.is_some(), buckets[0].lifecycle.is_some()),
            (format, level == 2, level == 2)
        );
    }
}
