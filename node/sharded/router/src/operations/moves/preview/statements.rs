//! Plans a client's statement under the new rules. No result contains one of its values. Pure.

use std::collections::BTreeMap;

use pg_query::protobuf::Token;
use quartet_client::preview;
use quartet_pgwire::SqlError;
use quartet_plan::{self as plan, Action, Effects, Keys, Parameters, Route, Schema, ShardedView, Statement};

use crate::control::samples::Sample;

/// Limits for views that are replaced with their queries.
const LEVELS_MAX: usize = 16;
const TEXT_BYTES_MAX: usize = 1 << 20;

pub(super) struct Planner {
    pub(super) schema: Schema,
    /// The queries of views, by name.
    pub(super) views: BTreeMap<String, String>,
}

impl Planner {
    /// None if the statement would run, and would not need all shards.
    pub(super) fn finding(&self, sample: &Sample) -> Option<preview::Statement> {
        let refusal = match self.needs_all_shards(sample) {
            Ok(false) => return None,
            Ok(true) => None,
            Err(error) => Some(error.message),
        };
        Some(preview::Statement {
            database: sample.database.clone(),
            text: without_values(&sample.text),
            refusal,
            count: 0,
        })
    }

    fn needs_all_shards(&self, sample: &Sample) -> Result<bool, SqlError> {
        // The parser's own message quotes the text.
        let unreadable = |_| refused("the statement cannot be rewritten for several shards");
        let mut statement = plan::read_one(&sample.text).map_err(unreadable)?;
        let schema = &self.schema;
        statement.check_support(schema.shards)?;
        if schema.shards == 1 || statement.action != Action::Query {
            return Ok(false);
        }

        for _ in 0..LEVELS_MAX {
            let mut kept = Vec::new();
            let mut queries = BTreeMap::new();
            let is_used = |name: &String| {
                statement
                    .scan
                    .relations
                    .iter()
                    .any(|(space, used)| used == name && schema.is_view(space, name))
            };
            for (name, query) in self.views.iter().filter(|(name, _)| is_used(name)) {
                match self.as_table(name, LEVELS_MAX) {
                    Some(view) => kept.push(view),
                    None if statement.scan.targets.contains(name) => {
                        return Err(refused("only a simple view of one sharded table can be written"));
                    }
                    None => queries.extend([(name.clone(), query.clone())]),
                }
            }

            if queries.is_empty() {
                let with_views = (!kept.is_empty()).then(|| schema.with_views(&statement.scan, kept));
                return route(with_views.as_ref().unwrap_or(schema), &statement, sample);
            }

            let text = plan::inline(&statement.text, &queries).map_err(unreadable)?;
            if text.len() > TEXT_BYTES_MAX {
                break;
            }
            statement = plan::read_one(&text).map_err(unreadable)?;
        }
        Err(refused("views of sharded tables are nested too deeply"))
    }

    fn as_table(&self, name: &str, levels: usize) -> Option<ShardedView> {
        let query = plan::read_one(self.views.get(name)?).ok()?;
        match &query.scan.relations[..] {
            [(space, inner)] if self.schema.is_view(space, inner) => ShardedView::over(
                self.as_table(inner, levels.checked_sub(1)?)?,
                &self.schema,
                name,
                &query,
                true,
            ),
            _ => ShardedView::new(&self.schema, name, &query, true),
        }
    }
}

/// Whether the statement needs all shards.
fn route(schema: &Schema, statement: &Statement, sample: &Sample) -> Result<bool, SqlError> {
    let parameters = Parameters { bind: &sample.bind, types: &sample.types };
    let scan = &statement.scan;
    if sample.has_key {
        let plan = (0..schema.shards)
            .find_map(|shard| plan::plan_for_key(schema, statement, shard, parameters).ok());
        if plan.ok_or_else(|| refused("the statement needs more than the shard of quartet.key"))?.is_some() {
            return Ok(false);
        }
    }
    if scan.is_block && plan::effects_for_key(schema, statement).has_any(Effects::SHARDED) {
        return Err(refused("a DO block can use a sharded table only after SET LOCAL quartet.key"));
    }

    let (keys, needs_first) = match plan::plan(schema, statement)?.route {
        Route::FirstShard => return Ok(false),
        Route::Sharded { keys, needs_first } => (keys, needs_first),
        Route::AllShards(_) | Route::Views => return Ok(true),
    };
    if keys.without_shard(schema, parameters).is_some() {
        return Err(refused("the new rule has no shard for the key of a row"));
    }

    let shards = keys.shards(schema, parameters).len();
    if shards > 1 {
        plan::several(schema, statement, needs_first)?;
    }

    let mut rules = scan.targets.iter().filter_map(|name| schema.table(name)?.placement.sharding.as_ref());
    if let Some(rule) = rules.find(|rule| scan.assigned.contains(&rule.column)) {
        return Err(refused(&format!(
            "it sets the key {}, which fails if the new value belongs to another shard",
            rule.column
        )));
    }

    // Each inserted row goes only to its own shard.
    let only_inserts =
        matches!(keys, Keys::Rows { .. }) || (!scan.inserts.is_empty() && scan.relations.len() == 1);
    Ok(shards == usize::from(schema.shards) && !only_inserts)
}

fn refused(why: &str) -> SqlError {
    SqlError::unsupported(why, "")
}

/// Replaces each value, and each list of values, with `?`. Removes comments.
fn without_values(text: &str) -> String {
    use Token::{Bconst, CComment, Fconst, Iconst, Param, Sconst, SqlComment, Usconst, Xconst};
    let mut shown = String::new();
    let mut last_end = 0;
    for token in plan::tokens(text) {
        let span = token.start.unsigned_abs() as usize..token.end.unsigned_abs() as usize;
        let word = match token.token() {
            CComment | SqlComment => continue,
            Bconst | Fconst | Iconst | Param | Sconst | Usconst | Xconst => "?",
            _ => text.get(span.clone()).unwrap_or_default(),
        };
        if word == "?" && shown.ends_with("?,") {
            shown.pop();
        } else {
            shown.extend([if span.start > last_end { " " } else { "" }, word]);
        }
        last_end = span.end;
    }

    let mut shown = shown.trim().to_owned();
    super::shorten(&mut shown);
    shown
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_kind_of_value_is_shown() {
        let text = "SELECT /* 7 */ f(E'7\\'7', $a$7$a$, U&'7', x'77', 7.7e7, $1), date '7'\n'7' FROM t -- 7\n WHERE a=7";
        assert_eq!(super::without_values(text), "SELECT f(?), date ? FROM t WHERE a=?");
    }
}
