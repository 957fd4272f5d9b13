//! `SET LOCAL quartet.key` sends the rest of a transaction to one shard, where stored code may use that shard's rows.

use pg_query::protobuf::Token;
use quartet_client::sharding::bare;
use quartet_pgwire::{SqlError, SqlState};

use crate::effects::Effects;
use crate::key::{Keys, Parameters};
use crate::scan::Scan;
use crate::schema::{Location, Schema};
use crate::statement::{Statement, tokens};
use crate::{Plan, Route, pruning};

/// The only settings of Quartet that clients may change.
pub const KEY_SETTINGS: [&str; 2] = ["quartet.key", "quartet.table"];

/// PostgreSQL's grammar takes `quartet.table` as the name of a setting only with quotes. `None` if the text does not have it.
pub(crate) fn with_quoted_setting(text: &str) -> Option<String> {
    let (mut quoted, mut copied) = (String::new(), 0);
    for name in tokens(text).windows(3).filter(|name| name[2].token() == Token::Table) {
        let (start, end) = (name[0].start.unsigned_abs() as usize, name[2].end.unsigned_abs() as usize);
        if text.get(start..end)?.eq_ignore_ascii_case(KEY_SETTINGS[1]) {
            quoted.extend([text.get(copied..start)?, "quartet.\"table\""]);
            copied = end;
        }
    }
    (copied > 0).then(|| quoted + &text[copied..])
}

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
    // The words of a block may name tables.
    let words = || scan.functions.iter().filter(|_| scan.is_block);
    let uses_rows = schema.called(scan).has_any(Effects::SHARDED)
        || words().any(|it| schema.table(it).is_some() || schema.partial.contains(it));
    let draws = |word: &String| {
        word == "execute"
            || (schema.partial.contains(word)
                && words().any(|it| ["insert", "merge", "default"].contains(&&it[..])))
            || schema.shapes.get(word).is_some_and(|shape| !shape.central.is_empty())
            || schema.relations.get(word).is_some_and(|it| (it.read | it.write).needs_first_shard())
    };
    let needs_first =
        schema.called(&Scan { is_block: false, ..scan.clone() }).needs_first_shard() || words().any(draws);
    if uses_rows && needs_first {
        let why = "code that runs with quartet.key cannot use a sequence, an advisory lock or EXECUTE";
        return Err(SqlError::unsupported(
            why,
            "They need shard 0. Take the value or the lock in a statement before, and pass it on.",
        ));
    }
    if needs_first
        || schema.uses_central_default(scan)
        || !scan.relations.iter().all(is_near)
        || (scan.relations.is_empty() && !uses_rows)
    {
        return Ok(None);
    }
    schema.check_relations(scan)?;
    crate::route::check_guards(schema, statement)?;
    let mut references = statement.depth.with_stack(|| pruning::references(schema, statement));
    references.retain(|it| it.keys.is_some());
    if Keys::known_shards(&references, schema, parameters)
        .is_some_and(|shards| shards.iter().any(|it| *it != shard))
    {
        let why = "the statement names a key of another shard than that of quartet.key";
        return Err(SqlError::unsupported(
            why,
            "Run it before SET LOCAL quartet.key, or after SET LOCAL quartet.key = ''.",
        ));
    }
    Ok(Some(Plan {
        route: Route::Sharded { keys: Keys::Shard(shard), needs_first: false },
        reads: false,
        effects,
    }))
}
