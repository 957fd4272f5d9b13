//! What the router knows about a database. It is read back from shard 0, never predicted from statements.

pub mod changes;
mod code;
mod faults;
mod oids;
pub mod snapshot;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};

use code::{Code, add_unsharded};
pub use faults::Fault;
use faults::Survey;
pub use oids::Oids;
pub use snapshot::Placements;
use snapshot::{Part, Relation, Snapshot};

use crate::code::routines::Source;
use crate::parse::effects::Effects;
use crate::parse::expression::is_shared_clock;
use crate::parse::statement::Statement;
use crate::parse::words::words;
use crate::plan::template::Templates;
use crate::schema::database::{Schema, Table, written_name};
use crate::schema::placement::Placement;
use crate::schema::routines::Routines;
use crate::schema::shape::{Column, Shape};

/// Creates the functions that describe a database, those that the statements in their result call, and its version.
pub const DESCRIBE_SQL: &str = concat!(
    include_str!("version.sql"),
    include_str!("trees.sql"),
    include_str!("names.sql"),
    include_str!("stamps.sql"),
    include_str!("relations.sql"),
    include_str!("functions.sql"),
    include_str!("clock.sql"),
    include_str!("code.sql"),
    include_str!("describe.sql"),
    include_str!("records.sql"),
    include_str!("changes.sql"),
    include_str!("identity.sql")
);

#[derive(Debug, Default)]
pub struct Catalog {
    pub snapshot: Arc<Snapshot>,
    pub placements: Placements,
    pub schema: Schema,
    pub faults: Vec<Fault>,
    pub templates: Templates,
    /// Settings that stored code may change.
    pub settings: BTreeSet<String>,
    /// Stored code reads the time of the transaction.
    pub timed: bool,
    /// The OIDs of each shard. They are read when they are first needed.
    pub oids: Arc<[OnceLock<Arc<Oids>>]>,
}

impl Catalog {
    pub fn new(snapshot: Arc<Snapshot>, placements: Placements, shards: u16) -> Self {
        let is_sharded = |it: &Relation| placements.get(&it.oid).is_some_and(|it| it.sharding.is_some());
        let relatives = relatives(&snapshot, &placements);
        let spread = snapshot.relations.iter().filter(|it| is_sharded(it) || relatives.contains(&it.oid));
        let sharded: BTreeSet<&str> = spread.map(|relation| &relation.name[..]).collect();
        let mut code = Code::new(&snapshot, &sharded, &Schema::default());
        let mut namesakes: HashMap<&str, usize> = HashMap::new();
        snapshot.relations.iter().for_each(|relation| *namesakes.entry(&relation.name).or_default() += 1);
        let (mut schema, mut faults) = (Schema { shards, ..Schema::default() }, Vec::new());
        let distributed = placements.iter().filter_map(|(oid, it)| Some(table(snapshot.relation(*oid)?, it)));
        let unique = snapshot.relations.iter().filter(|it| namesakes[&it.name[..]] == 1);
        let shapes = unique.map(|it| (it.name.clone(), shape(it, placements.get(&it.oid), &code))).collect();
        let tables = Schema { shards, tables: distributed.collect(), shapes, ..Schema::default() };
        if tables.shapes.values().any(|shape| !shape.central.is_empty()) {
            code = Code::new(&snapshot, &sharded, &tables);
        }
        let survey = Survey {
            snapshot: &snapshot,
            placements: &placements,
            tables: &tables,
            code: &code,
            sharded: &sharded,
        };
        for relation in &snapshot.relations {
            let (name, placement) = (&relation.name, placements.get(&relation.oid));
            let reads_sharded = code.relations.get(name).is_some_and(|it| it.read.has_any(Effects::SHARDED));
            let partial = match placement {
                Some(_) if namesakes[&name[..]] > 1 => {
                    Some("another schema has a relation with the same name")
                }
                None if reads_sharded && namesakes[&name[..]] > 1 => Some(
                    "another schema has a relation with the same name, and one of them reads a sharded table",
                ),
                None if relatives.contains(&relation.oid) || reads_sharded => {
                    Some("it would return the rows of only one shard")
                }
                _ => None,
            };
            if let Some(why) = partial {
                schema.partial.insert(name.clone());
                if relation.view && namesakes[&name[..]] == 1 {
                    schema.views.insert(name.clone());
                } else {
                    faults.push(Fault {
                        relation: relation.oid,
                        other: None,
                        why: why.into(),
                        blocks: false,
                    });
                }
            }
            for fault in survey.faults(relation) {
                schema.blocked.extend(fault.blocks.then(|| (name.clone(), fault.why.clone())));
                faults.push(fault);
            }
        }
        let mut portable = code.reading_functions(&snapshot);
        add_unsharded(&mut portable, &snapshot, &tables);
        let Code { functions, implied, relations, settings } = code;
        let timed = reads_time(&snapshot);
        let with_rows = snapshot.functions.iter().filter(|it| functions[&it.name].has_any(Effects::SHARDED));
        let routines = with_rows.map(|it| Source {
            name: &it.name,
            arguments: &it.arguments,
            defaults: it.defaults,
            body: &it.body,
        });
        let routines = Arc::new(Routines(Routines::new(&tables, routines).0, Arc::new(portable)));
        let oids = (0..shards).map(|_| OnceLock::new()).collect();
        Self {
            snapshot,
            placements,
            schema: Schema {
                tables: tables.tables,
                shapes: tables.shapes,
                relations,
                functions,
                implied,
                routines,
                ..schema
            },
            faults,
            templates: Templates::default(),
            settings,
            timed,
            oids,
        }
    }

    /// A copy with another schema, for one statement.
    #[must_use]
    pub fn with_schema(&self, schema: Schema) -> Self {
        Self {
            schema,
            snapshot: self.snapshot.clone(),
            placements: self.placements.clone(),
            settings: self.settings.clone(),
            timed: self.timed,
            oids: self.oids.clone(),
            ..Self::default()
        }
    }

    /// The schema for a statement with [`Schema::namesakes`]. `found`: each of them, after the schema that the statement gives.
    pub fn schema_with(&self, statement: &Statement, found: &[(&str, &Relation)]) -> Schema {
        let mut schema = self.schema.with_views(&statement.scan, Vec::new());
        for (written_schema, relation) in found {
            // A distributed table has no namesake.
            let shape = shape(relation, None, &Code::default());
            schema.shapes.insert(written_name(written_schema, &relation.name), shape);
        }
        schema
    }

    /// The array type in which values of a type can move between shards.
    pub fn array_of(&self, oid: u32) -> Option<u32> {
        self.snapshot.arrays.get(&oid).copied().filter(|_| !self.snapshot.may_refer(oid))
    }

    /// Names of the trigger functions of reference tables.
    pub fn copied_triggers(&self) -> Vec<String> {
        let copied = self.placements.iter().filter(|(_, placement)| placement.sharding.is_none());
        let uses = copied.filter_map(|(oid, _)| self.snapshot.relation(*oid)).flat_map(|table| &table.uses);
        uses.filter(|used| used.part == Part::Trigger).map(|used| used.name.clone()).collect()
    }

    /// Whether the database has functions of its own.
    pub fn has_code(&self) -> bool {
        !self.schema.functions.is_empty()
    }

    /// OIDs of the sharded tables on shard 0.
    pub fn sharded(&self) -> impl Iterator<Item = u32> {
        self.placements.iter().filter(|(_, placement)| placement.sharding.is_some()).map(|(oid, _)| *oid)
    }
}

fn table(relation: &Relation, placement: &Placement) -> Table {
    let statement_triggers = relation.statement_triggers();
    Table {
        name: relation.name.clone(),
        columns: relation.columns.iter().map(|column| column.name.clone()).collect(),
        placement: placement.clone(),
        statement_triggers,
        is_guarded: relation.guard.is_some(),
    }
}

fn shape(relation: &Relation, placement: Option<&Placement>, code: &Code) -> Shape {
    let is_copied = placement.is_some_and(|it| it.sharding.is_none());
    let calls = relation.uses.iter().filter(|used| used.part == Part::Default && used.function);
    let calls = calls.filter(|used| {
        (used.volatile && is_copied) || code.of_use(used, &BTreeSet::new()).has_any(Effects::SEQUENCE)
    });
    let calls: Vec<String> = calls.filter_map(|used| words(&used.name).into_iter().next()).collect();
    let is_central = |column: &&Column| {
        let default = column.default.as_deref().filter(|_| !calls.is_empty());
        column.identity || default.is_some_and(|it| words(it).iter().any(|word| calls.contains(word)))
    };
    let columns = || relation.columns.iter();
    Shape {
        path: relation.path.clone(),
        columns: relation.columns.clone(),
        is_plain: relation.table && !relation.partitioned && !relation.secured,
        primary: columns()
            .filter(|it| relation.primary.contains(&it.number))
            .map(|it| it.name.clone())
            .collect(),
        central: columns()
            .filter(|_| placement.is_some())
            .filter(is_central)
            .map(|it| it.name.clone())
            .collect(),
    }
}

/// Partitions, children and parents of distributed tables that are not distributed themselves.
pub fn relatives(snapshot: &Snapshot, placements: &Placements) -> BTreeSet<u32> {
    let mut family: BTreeSet<u32> = placements.keys().copied().collect();
    loop {
        let links =
            snapshot.relations.iter().flat_map(|it| it.parents.iter().map(|parent| [it.oid, *parent]));
        let new: Vec<[u32; 2]> =
            links.filter(|[one, other]| family.contains(one) != family.contains(other)).collect();
        if new.is_empty() {
            family.retain(|oid| !placements.contains_key(oid));
            return family;
        }
        family.extend(new.into_iter().flatten());
    }
}

/// Errs on the safe side: names in `uses` have no schema.
fn reads_time(snapshot: &Snapshot) -> bool {
    let is_clock =
        |name: &str| name.contains("now") || name.contains("time") || name.contains("current_date");
    let mut used = snapshot.relations.iter().flat_map(|relation| &relation.uses);
    !snapshot.timed.is_empty()
        || used.any(|used| used.function && is_clock(&used.name))
        || snapshot.functions.iter().any(|function| is_clock(&function.body))
        || snapshot.implied.iter().any(|(_, function)| is_shared_clock(&format!("quartet.{function}")))
}
