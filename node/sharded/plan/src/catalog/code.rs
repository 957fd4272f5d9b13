//! Finds the effects of stored code. Calls are found by their names, so the result errs on the safe side. Pure.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, LazyLock};

use pg_query::NodeEnum;
use pg_query::protobuf::AStar;
use quartet_client::sharding::bare;

use super::snapshot::{Part, Relation, Snapshot, Use};
use crate::bind::objects::is_oid_of_object_type;
use crate::code::body::Body;
use crate::parse::effects::Effects;
use crate::parse::expression::{is_random, is_standard};
use crate::parse::tokens::{called_names, name_of};
use crate::parse::words::{own_effects, words};
use crate::plan::template::Recent;
use crate::schema::database::{RelationEffects, Schema};
use crate::schema::functions::Functions;

const WRITES: [&str; 5] = ["insert", "update", "delete", "merge", "truncate"];

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Code {
    pub(super) functions: HashMap<String, Effects>,
    /// The effects of operators, aggregates, types and fields, by name. Those without effects are left out.
    pub(super) implied: HashMap<String, Effects>,
    pub(super) relations: HashMap<String, RelationEffects>,
    /// Settings that functions may change.
    pub(super) settings: BTreeSet<String>,
}

/// Finds the code that uses an unsharded table, also through views and other code.
pub(super) fn add_unsharded(functions: &mut Functions, snapshot: &Snapshot, tables: &Schema) {
    let is_unsharded = |it: &&Relation| !it.view && !it.sequence && tables.table(&it.name).is_none();
    let mut relations: BTreeSet<&String> =
        snapshot.relations.iter().filter(is_unsharded).map(|it| &it.name).collect();
    let bodies: Vec<_> = snapshot.functions.iter().map(|it| (&it.name, Reading::of(&it.body))).collect();

    // Repeated, because functions and views use each other.
    loop {
        let before = relations.len() + functions.with_unsharded.len() + functions.implied_unsharded.len();

        for (name, body) in &bodies {
            let is_called = |word: &String| {
                functions.with_unsharded.contains(word) || functions.implied_unsharded.contains(word)
            };
            if body.relations.iter().any(|it| relations.contains(it))
                || body.words.iter().chain(&body.calls).any(is_called)
            {
                functions.with_unsharded.insert((*name).clone());
            }
        }
        for (name, function) in &snapshot.implied {
            if functions.with_unsharded.contains(function) {
                functions.implied_unsharded.insert(name.clone());
            }
        }
        for view in snapshot.relations.iter().filter(|it| it.view) {
            let needs_one = |used: &Use| {
                if used.function {
                    functions.with_unsharded.contains(&used.name)
                } else {
                    relations.contains(&used.name)
                }
            };
            if view.uses.iter().filter(|used| used.part == Part::Read).any(needs_one) {
                relations.insert(&view.name);
            }
        }

        if before == relations.len() + functions.with_unsharded.len() + functions.implied_unsharded.len() {
            return;
        }
    }
}

/// What the text of a function says, whatever else the database has.
struct Reading {
    words: BTreeSet<String>,
    /// The names that a parenthesis follows, except key words.
    calls: Vec<String>,
    relations: BTreeSet<String>,
    settings: BTreeSet<String>,
    effects: Effects,
    /// The parsed body, without its syntax trees.
    body: Body,
}

impl Reading {
    /// Remembered, because all functions are looked at after each DDL.
    fn of(text: &str) -> Arc<Self> {
        static KNOWN: LazyLock<Recent<Reading, { 512 << 10 }>> = LazyLock::new(Recent::default);
        KNOWN.get(text).unwrap_or_else(|| {
            let (mut body, mut settings) = (Body::read(text, None), BTreeSet::new());
            for statement in &mut body.statements {
                statement.depth.with_stack(|| statement.node = NodeEnum::AStar(AStar {}));
            }
            let (effects, relations) =
                (own_effects(text, &mut settings), body.relations().cloned().collect());
            KNOWN.insert(
                text,
                Arc::new(Self {
                    words: BTreeSet::from_iter(words(text)),
                    calls: called_names(text),
                    relations,
                    settings,
                    effects,
                    body,
                }),
            )
        })
    }
}

impl Code {
    /// `sharded`: the names of relations whose rows are on several shards. `tables` has the shapes.
    pub(super) fn new(snapshot: &Snapshot, sharded: &BTreeSet<&str>, tables: &Schema) -> Self {
        let mut code = Self::default();
        let mut bodies = Vec::new();
        for function in &snapshot.opaque {
            let state = if function.interpreted {
                Effects::HIDDEN_STATE | Effects::COMMITS
            } else {
                Effects::default()
            };
            *code.functions.entry(function.name.clone()).or_default() |= Effects::DYNAMIC | state;
        }
        let sequences: BTreeSet<_> =
            snapshot.relations.iter().filter(|it| it.sequence).map(|it| &it.name).collect();
        for function in &snapshot.functions {
            let reading = Reading::of(&function.body);
            let (body, mut own) = (&reading.body, reading.effects);
            code.settings.extend(reading.settings.iter().cloned());
            if body.uses_central_default(tables) || body.relations().any(|name| sequences.contains(name)) {
                own |= Effects::SEQUENCE;
            }
            // The description shows the calls of a parsed body without arguments. Such a body is not rewritten.
            if ["nextval();", "currval();"].iter().any(|call| function.body.contains(call)) {
                own |= Effects::SEQUENCE | Effects::UNLENDABLE;
            }
            *code.functions.entry(function.name.clone()).or_default() |= own;
            bodies.push((function, reading));
        }
        // Repeated, because functions and views use each other.
        loop {
            let before = code.clone();
            code.add_implied(snapshot);
            code.add_relations(snapshot, sharded);
            let named = code.by_word();
            for (function, reading) in &bodies {
                let Reading { words, relations, body, .. } = &**reading;
                let mut found: Effects = words.iter().filter_map(|word| named.get(word).copied()).collect();
                found |= code.of_operators(&function.body);
                found |= relations.iter().map(|name| code.of_relation(name, sharded)).collect();
                if WRITES.iter().any(|word| words.contains(*word)) {
                    found |= relations.iter().map(|name| code.of_change(name)).collect();
                }
                // The table behind a view may have a default with a sequence.
                if body
                    .filled()
                    .filter_map(|name| code.relations.get(name))
                    .any(|it| it.read.has_any(Effects::SHARDED))
                {
                    found |= Effects::SEQUENCE;
                }
                *code.functions.entry(function.name.clone()).or_default() |= found;
            }
            if code == before {
                return code;
            }
        }
    }

    /// The catalog says what a function declares. It counts only if the body uses no table, and calls only such functions.
    pub(super) fn reading_functions(&self, snapshot: &Snapshot) -> Functions {
        let listed = |name: &str| snapshot.settings.get(name).map_or("", String::as_str);
        let mut known = Functions::parse(listed("quartet.functions"), listed("quartet.overloaded"));
        known.with_object_result =
            names_of_objects(snapshot.functions.iter().map(|it| (&it.name[..], it.result)))
                .map(str::to_owned)
                .collect();
        known.object_domains = names_of_objects(snapshot.types.iter().map(|it| (bare(&it.path), it.base)))
            .map(name_of)
            .collect();
        for name in self.functions.keys().filter(|name| self.of_function(name) != Effects::default()) {
            known.distrust(name);
        }

        let declared =
            snapshot.functions.iter().filter(|it| known.only_reads(&it.name) || is_standard(&it.name));
        let mut trusted: Vec<_> = declared.map(|it| (&it.name, Reading::of(&it.body))).collect();
        loop {
            let only_reads = |name: &String| {
                known.classes.contains_key(name)
                    || (is_standard(name) && !is_random(name) && known.is_as_named(name))
            };
            let does_more = |body: &Reading| {
                let own = body.words.iter().filter(|word| self.functions.contains_key(*word));
                !body.relations.is_empty() || !body.calls.iter().chain(own).all(only_reads)
            };
            let failed: Vec<_> = trusted.extract_if(.., |(_, body)| does_more(body)).collect();
            if failed.is_empty() {
                return known;
            }
            for (name, _) in failed {
                known.distrust(name);
            }
        }
    }

    fn add_implied(&mut self, snapshot: &Snapshot) {
        for (name, function) in &snapshot.implied {
            let effects = self.of_function(function);
            if effects != Effects::default() {
                *self.implied.entry(name.clone()).or_default() |= effects;
            }
        }
    }

    fn add_relations(&mut self, snapshot: &Snapshot, sharded: &BTreeSet<&str>) {
        for relation in &snapshot.relations {
            let mut found = self.relations.get(&relation.name).copied().unwrap_or_default();
            for used in &relation.uses {
                let part = if used.part == Part::Read { &mut found.read } else { &mut found.write };
                *part |= self.of_use(used, sharded);
                if relation.view && !used.function {
                    found.write |= self.of_change(&used.name);
                }
            }
            self.relations.insert(relation.name.clone(), found);
            let targets = relation.foreign.iter().filter(|key| key.cascades).map(|key| &key.target);
            for cause in targets.chain(&relation.parents).filter_map(|oid| snapshot.relation(*oid)) {
                self.relations.entry(cause.name.clone()).or_default().write |= found.write.on_session();
            }
        }
    }

    pub(super) fn of_use(&self, used: &Use, sharded: &BTreeSet<&str>) -> Effects {
        if used.function { self.of_function(&used.name) } else { self.of_relation(&used.name, sharded) }
    }

    fn of_function(&self, name: &str) -> Effects {
        let known = self.functions.get(name).into_iter().chain(self.implied.get(name));
        Effects::of_builtin(name) | known.copied().collect()
    }

    fn of_operators(&self, body: &str) -> Effects {
        let is_used = |name: &str| !name.contains(char::is_alphanumeric) && body.contains(name);
        self.implied.iter().filter(|(name, _)| is_used(name)).map(|(_, effects)| *effects).collect()
    }

    /// The effects of the code that a change of the relation runs. Where that code may run is checked with the relation itself.
    fn of_change(&self, name: &str) -> Effects {
        self.relations.get(name).map_or_default(|relation| relation.write.on_session())
    }

    fn of_relation(&self, name: &str, sharded: &BTreeSet<&str>) -> Effects {
        let read = self.relations.get(name).map_or_default(|relation| relation.read);
        if sharded.contains(name) { read | Effects::SHARDED } else { read }
    }

    /// The effects of the functions, by the first word of their names.
    fn by_word(&self) -> HashMap<String, Effects> {
        let mut named: HashMap<String, Effects> = HashMap::new();
        for (name, effects) in self.functions.iter().chain(&self.implied) {
            *named.entry(words(name).into_iter().next().unwrap_or_default()).or_default() |= *effects;
        }
        named
    }
}

/// The names that always come with the OID of `regclass` or a similar type.
fn names_of_objects<'a>(
    typed: impl Iterator<Item = (&'a str, u32)> + Clone,
) -> impl Iterator<Item = &'a str> {
    let mut found: BTreeSet<&str> =
        typed.clone().filter(|(_, oid)| is_oid_of_object_type(*oid)).map(|(name, _)| name).collect();
    for (name, oid) in typed {
        if found.contains(name) && !is_oid_of_object_type(oid) {
            found.remove(name);
        }
    }
    found.into_iter()
}
