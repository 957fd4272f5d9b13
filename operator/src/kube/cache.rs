//! Keeps the API server's answers until a watch, or a write of the operator, reports a change.
//!
//! It holds only what reconciliations have asked for, as JSON. An answer can be stale, but it is never older than the
//! operator's own last write to its objects.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::AtomicU64},
    time::Duration,
};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{
    Resource, ResourceExt,
    api::DynamicObject,
    core::ApiResource,
    runtime::watcher::{self, Event},
};
use tokio::time::Instant;

use crate::names;

/// The operator's role may not allow watches of these types. Then they are read again after [`UNWATCHED_MAX_AGE`].
const UNWATCHED: [&str; 3] = ["storageclasses", "nodes", "serviceaccounts"];
const UNWATCHED_MAX_AGE: Duration = Duration::from_mins(1);
/// An answer that nobody has asked for in this time is dropped.
const UNUSED_MAX_AGE: Duration = Duration::from_mins(15);

/// Cheap to clone. The default keeps nothing.
#[derive(Clone, Default)]
pub struct Cache {
    shared: Option<Arc<Mutex<State>>>,
    /// The answers that one reconciliation has taken from the cache. None: it reads only live.
    used: Option<Arc<Mutex<Used>>>,
}

/// The objects that a watch reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coverage {
    All,
    /// Those with the label `app.kubernetes.io/managed-by: quartet`.
    Managed,
}

/// A read request. The namespace is empty for a type without namespaces.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Key {
    pub(super) resource: ApiResource,
    pub(super) namespace: String,
    pub(super) query: Query,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Query {
    Name(String),
    /// `KEY=VALUE,KEY=VALUE`
    Labels(String),
}

pub(super) type Answer = Arc<[Stored]>;

type Used = Vec<(Key, Answer)>;

pub(super) struct Stored {
    name: String,
    is_managed: bool,
    pub(super) json: Box<str>,
    /// The hash of a desired child that this version of the object is known to match.
    pub(super) matches: AtomicU64,
}

struct State {
    /// The cached types, by their plural name.
    types: HashMap<String, Type>,
    /// Counts changes, so that an answer that was under way during one is not kept.
    clock: u64,
    swept_at: Instant,
}

#[derive(Default)]
struct Type {
    /// None while no watch runs.
    coverage: Option<Coverage>,
    namespaces: HashMap<String, Answers>,
}

struct Answers {
    changed_at: u64,
    entries: HashMap<Query, Entry>,
}

struct Entry {
    answer: Answer,
    read_at: Instant,
    used_at: Instant,
}

impl Cache {
    pub(crate) fn enabled() -> Self {
        let state = State { types: HashMap::new(), clock: 0, swept_at: Instant::now() };
        Self { shared: Some(Arc::new(Mutex::new(state))), used: None }
    }

    /// Takes an item of a type's watch. After an error, changes may be reported late, so all answers are dropped.
    pub(crate) fn follow<K: Resource>(
        &self,
        plural: &str,
        coverage: Coverage,
        item: &watcher::Result<Event<K>>,
    ) {
        if let Ok(Event::Apply(object) | Event::Delete(object)) = item {
            return self.forget(
                plural,
                object.meta().namespace.as_deref().unwrap_or_default(),
                object.meta(),
            );
        }
        let Some(mut state) = self.state() else { return };
        let known = state.types.entry(plural.to_owned()).or_default();
        known.namespaces.clear();
        if let Ok(event) = item {
            known.coverage = matches!(event, Event::InitDone).then_some(coverage);
        }
    }

    /// Drops the answers that contain this object, or should.
    pub(super) fn forget(&self, plural: &str, namespace: &str, object: &ObjectMeta) {
        let Some(mut state) = self.state() else { return };
        state.clock += 1;
        let (now, name) = (state.clock, object.name.as_deref().unwrap_or_default());
        let Some(answers) = state.answers(plural, namespace) else { return };
        answers.changed_at = now;
        answers.entries.retain(|query, entry| match query {
            Query::Name(asked) => asked != name,
            Query::Labels(labels) => {
                !selects(labels, object) && entry.answer.iter().all(|it| it.name != name)
            }
        });
    }

    /// A handle for one reconciliation, which answers from the cache. None if nothing is kept.
    pub(super) fn reader(&self) -> Option<Self> {
        Some(Self { shared: Some(self.shared.clone()?), used: Some(Arc::default()) })
    }

    pub(super) fn is_reader(&self) -> bool {
        self.used.is_some()
    }

    /// Returns the answers that [`Self::get`] has given.
    pub(super) fn take_used(&self) -> Used {
        self.used.as_deref().map_or_default(|used| std::mem::take(&mut *lock(used)))
    }

    pub(super) fn get(&self, key: &Key) -> Option<Answer> {
        let (mut used, mut state) = (lock(self.used.as_deref()?), self.state()?);
        let plural = key.resource.plural.as_str();
        let is_watched = state.types.get(plural)?.coverage.is_some();
        let entry = state.answers(plural, &key.namespace)?.entries.get_mut(&key.query)?;
        if !is_watched && entry.read_at.elapsed() >= UNWATCHED_MAX_AGE {
            return None;
        }
        entry.used_at = Instant::now();
        if !used.iter().any(|(known, answer)| Arc::ptr_eq(answer, &entry.answer) && known == key) {
            used.push((key.clone(), Arc::clone(&entry.answer)));
        }
        Some(Arc::clone(&entry.answer))
    }

    /// Call it before a request is sent. Returns the time for [`Self::put`], or None if the answer cannot be kept.
    pub(super) fn begin(&self, key: &Key) -> Option<u64> {
        let mut state = self.state()?;
        state.sweep();
        state.clock += 1;
        let (now, plural) = (state.clock, &key.resource.plural);
        let known = state.types.entry(plural.clone()).or_default();
        (known.coverage.is_some() || UNWATCHED.contains(&plural.as_str())).then(|| {
            let answers = known.namespaces.entry(key.namespace.clone());
            answers.or_insert_with(|| Answers { changed_at: now, entries: HashMap::new() });
            now
        })
    }

    pub(super) fn put(&self, key: &Key, begun_at: u64, answer: Answer) {
        let Some(mut state) = self.state() else { return };
        let Some(known) = state.types.get_mut(&key.resource.plural) else { return };
        let is_covered = known.coverage != Some(Coverage::Managed) || answer.iter().all(|it| it.is_managed);
        let Some(answers) = known.namespaces.get_mut(&key.namespace) else { return };
        if is_covered && answers.changed_at <= begun_at {
            let now = Instant::now();
            answers.entries.insert(key.query.clone(), Entry { answer, read_at: now, used_at: now });
        } else if answers.entries.get(&key.query).is_some_and(|entry| entry.answer != answer) {
            answers.entries.remove(&key.query);
        }
    }

    fn state(&self) -> Option<MutexGuard<'_, State>> {
        self.shared.as_deref().map(lock)
    }
}

impl State {
    fn answers(&mut self, plural: &str, namespace: &str) -> Option<&mut Answers> {
        self.types.get_mut(plural)?.namespaces.get_mut(namespace)
    }

    fn sweep(&mut self) {
        if self.swept_at.elapsed() < UNUSED_MAX_AGE {
            return;
        }
        let last = std::mem::replace(&mut self.swept_at, Instant::now());
        for known in self.types.values_mut() {
            known.namespaces.retain(|_, answers| {
                answers.entries.retain(|_, entry| entry.used_at >= last);
                !answers.entries.is_empty()
            });
        }
    }
}

impl Stored {
    /// Leaves out the managed fields, which only a write needs.
    pub(super) fn of(object: &mut DynamicObject) -> Self {
        let fields = object.metadata.managed_fields.take();
        // It was parsed from JSON.
        let json = serde_json::to_string(object).unwrap_or_default().as_str().into();
        object.metadata.managed_fields = fields;
        let is_managed = object.labels().get(names::MANAGED_BY).is_some_and(|by| by == names::QUARTET);
        Self { name: object.name_any(), is_managed, json, matches: AtomicU64::default() }
    }
}

impl PartialEq for Stored {
    fn eq(&self, other: &Self) -> bool {
        self.json == other.json
    }
}

fn selects(labels: &str, object: &ObjectMeta) -> bool {
    let mut wanted = labels.split(',').filter_map(|pair| pair.split_once('='));
    wanted
        .all(|(key, value)| object.labels.as_ref().and_then(|all| all.get(key)).is_some_and(|it| it == value))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
