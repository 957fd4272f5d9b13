//! `SET LOCAL quartet.key` sends the rest of a transaction to one shard, where stored code may use that shard's rows.

use quartet_client::sharding::bare;
use quartet_pgwire::{SqlError, SqlState};

use crate::parse::effects::Effects;
use crate::parse::scan::Scan;
use crate::parse::statement::Statement;
use crate::plan::strategy::{Plan, Route, check_guards, computes_on_first_shard};
use crate::route::keys::Keys;
use crate::schema::database::{Location, Schema};
use crate::schema::key::Parameters;

/// The shard for the values of [`KEY_SETTINGS`]. An empty value is not set.
pub fn shard_of_key(schema: &Schema, key: &str, table: &str) -> Result<Option<u16>, SqlError> {
    if key.is_empty() || schema.shards <= 1 {
        return Ok(None);
    }
    let invalid = |why: String| SqlError::new(SqlState::INVALID_PARAMETER_VALUE, why);
    let name = bare(table.trim()).trim_matches('"');
    let name = if schema.table(name).is_some() { name.to_owned() } else { name.to_lowercase() };
    let tables = schema.tables.iter().filter(|it| name.is_empty() || it.name == name);
    let mut rules = tables.filter_map(|it| Some((it, it.placement.sharding.as_ref()?)));
    let Some((first, rule)) = rules.next() else {
        return if name.is_empty() {
            Ok(None)
        } else {
            Err(invalid(format!("quartet.table must name a sharded table, not \"{table}\"")))
        };
    };
    if let Some((other, _)) = rules.find(|(_, other)| !other.is_colocated_with(rule)) {
        let why = format!(
            "quartet.key needs quartet.table, because \"{}\" and \"{}\" have different rules",
            first.name, other.name
        );
        return Err(invalid(why).hint("Name the table whose rule applies with SET LOCAL quartet.table."));
    }
    let wrong =
        || invalid(format!("quartet.key must be a value of {}.{}, not \"{key}\"", first.name, rule.column));
    first.place(Some(&rule.key.normalize(key).ok_or_else(wrong)?)).map(Some)
}

/// `None` if the statement needs shard 0 or all shards, whatever the key is. It is then planned as without one.
pub fn plan_for_key(
    schema: &Schema,
    statement: &Statement,
    shard: u16,
    parameters: Parameters<'_>,
) -> Result<Option<Plan>, SqlError> {
    let scan = &statement.scan;
    let effects = schema.effects(scan);
    let is_near = |(space, name): &(String, String)| match schema.location(space, name) {
        Location::Sharded(_) => true,
        Location::Reference => !scan.targets.contains(name),
        Location::FirstShard | Location::Catalog => false,
    };
    let code = effects_for_key(schema, statement);
    let uses_rows = code.has_any(Effects::SHARDED | Effects::DYNAMIC);
    // Only stored functions are rewritten to take lent values.
    let draws = scan.functions.iter().any(|name| Effects::of_builtin(bare(name)).has_any(Effects::SEQUENCE));
    let needs_first = draws || code.has_any(Effects::LOCK | Effects::UNLENDABLE);
    if code.has_any(Effects::SHARDED) && needs_first {
        let why = "with quartet.key, code cannot use advisory locks or large objects, and sequences only in defaults and \
                   with nextval() or currval() in a stored function";
        return Err(SqlError::unsupported(
            why,
            "They need shard 0. Take the value or the lock in a statement before, and pass it on.",
        ));
    }
    if needs_first
        || !scan.relations.iter().all(is_near)
        || (!uses_rows && (code.needs_first_shard() || scan.relations.is_empty()))
        || (!uses_rows && shard > 0 && computes_on_first_shard(schema, statement))
    {
        return Ok(None);
    }
    schema.check_relations(scan)?;
    check_guards(schema, statement)?;
    let keys = schema.routines.keys(schema, statement);
    if let Some(key) = keys.iter().find_map(|(rule, key)| parameters.elsewhere(key, rule, shard)) {
        let why = format!(
            "the statement or its code names the key {key}, which is on another shard than quartet.key"
        );
        return Err(SqlError::unsupported(
            why,
            "Use a statement for each key, and set quartet.key before each.",
        ));
    }
    Ok(Some(Plan {
        route: Route::Sharded { keys: Keys::Shard(shard), needs_first: false },
        reads: false,
        effects,
    }))
}

/// What the code and the defaults of a statement do. Unlike in its plan, a DO block counts by its words.
pub fn effects_for_key(schema: &Schema, statement: &Statement) -> Effects {
    let scan = &statement.scan;
    let when = |is_so: bool, effects| if is_so { effects } else { Effects::default() };
    let inserts = ["insert", "merge", "default"].iter().any(|word| scan.functions.contains(*word));
    let of_word = |word: &String| {
        let is_view = schema.partial.contains(word);
        let has_sequence = is_view || schema.shapes.get(word).is_some_and(|shape| !shape.central.is_empty());
        when(word == "execute", Effects::DYNAMIC)
            | when(is_view || schema.table(word).is_some(), Effects::SHARDED)
            | when(inserts && has_sequence, Effects::SEQUENCE)
            | schema.relations.get(word).map_or_default(|relation| relation.read | relation.write)
    };
    schema.called(&Scan { is_block: false, ..scan.clone() })
        | when(schema.uses_central_default(scan), Effects::SEQUENCE)
        | scan.functions.iter().filter(|_| scan.is_block).map(of_word).collect()
}
