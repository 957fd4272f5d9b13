//! Hides the guards from clients that read the system catalog: pg_dump, psql, and the migrations of frameworks. Pure.
//!
//! A query gets WITH queries that have the names of catalogs and lack the guards. In its rows, `quartet.now()` and the
//! like are replaced by what they have replaced.

use std::collections::BTreeSet;

use bytes::Bytes;
use pg_query::NodeEnum;
use pg_query::protobuf::{ScanToken, Token};
use quartet_plan::{Statement, tokens};

const SCHEMA: &str = "'quartet'::pg_catalog.regnamespace";
const TRIGGERS: &str =
    "('quartet_copies', 'quartet_truncate', 'quartet_move', '~quartet_move', 'quartet_rights')";

/// For each catalog or view, the condition for the rows that clients see.
fn condition(schema: &str, name: &str) -> Option<String> {
    let other = |column: &str| format!("{column} <> 'quartet'");
    Some(match (schema, name) {
        ("pg_catalog", "pg_namespace") => other("nspname"),
        ("pg_catalog", "pg_class") => format!("relnamespace <> {SCHEMA}"),
        ("pg_catalog", "pg_type") => format!("typnamespace <> {SCHEMA}"),
        ("pg_catalog", "pg_proc") => format!("pronamespace <> {SCHEMA}"),
        ("pg_catalog", "pg_constraint") => format!("connamespace <> {SCHEMA} AND conname <> 'quartet_shard'"),
        ("pg_catalog", "pg_statistic_ext") => format!("stxnamespace <> {SCHEMA}"),
        ("pg_catalog", "pg_trigger") => format!("tgname NOT IN {TRIGGERS}"),
        ("pg_catalog", "pg_event_trigger") => {
            "evtname NOT IN ('quartet_definitions', 'quartet_drops') AND evtname !~ '^quartet_move_'".into()
        }
        ("pg_catalog", "pg_publication") => "pubname !~ '^quartet_move_'".into(),
        ("pg_catalog", "pg_db_role_setting") => "setrole <> 'quartet'::pg_catalog.regrole".into(),
        ("pg_catalog", "pg_tables" | "pg_indexes" | "pg_stat_user_tables" | "pg_stat_user_indexes") => {
            other("schemaname")
        }
        ("information_schema", "schemata") => other("schema_name"),
        ("information_schema", "tables" | "columns" | "key_column_usage") => other("table_schema"),
        ("information_schema", "routines") => other("routine_schema"),
        ("information_schema", "triggers") => format!("trigger_name NOT IN {TRIGGERS}"),
        ("information_schema", "table_constraints" | "check_constraints" | "constraint_column_usage") => {
            format!("{} AND constraint_name <> 'quartet_shard'", other("constraint_schema"))
        }
        _ => return None,
    })
}

/// pg_dump compares `relchecks` with the constraints that it finds. The columns are those of PostgreSQL 15 and later.
const CLASS_COLUMNS: &str = "oid, relname, relnamespace, reltype, reloftype, relowner, relam, relfilenode, \
    reltablespace, relpages, reltuples, relallvisible, reltoastrelid, relhasindex, relisshared, relpersistence, relkind, \
    relnatts, (relchecks - (SELECT pg_catalog.count(*) FROM pg_catalog.pg_constraint \
    WHERE conrelid = pg_class.oid AND conname = 'quartet_shard'))::smallint AS relchecks, relhasrules, relhastriggers, \
    relhassubclass, relrowsecurity, relforcerowsecurity, relispopulated, relreplident, relispartition, relrewrite, \
    relfrozenxid, relminmxid, relacl, reloptions, relpartbound";
const SETTING_COLUMNS: &str = "setdatabase, setrole, \
    ARRAY(SELECT setting FROM pg_catalog.unnest(setconfig) AS setting WHERE setting !~ '^quartet[.]') AS setconfig";
/// `*` does not include them.
const SYSTEM_COLUMNS: [&str; 6] = ["tableoid", "xmin", "xmax", "cmin", "cmax", "ctid"];

/// Whether the statement reads nothing but the system catalog.
pub(crate) fn reads_catalog(statement: &Statement) -> bool {
    let scan = &statement.scan;
    let is_catalog = |(space, name): &(String, String)| match &space[..] {
        "" => name.starts_with("pg_"),
        space => matches!(space, "pg_catalog" | "information_schema"),
    };
    (!scan.relations.is_empty() || scan.functions.iter().any(|name| name.starts_with("pg_get_")))
        && scan.relations.iter().all(is_catalog)
        && !scan.writes
        && matches!(statement.node, NodeEnum::SelectStmt(_))
}

/// The text of a query of the catalog that finds no guards. `None` if it stays as it is.
pub(crate) fn without_guards(statement: &Statement) -> Option<String> {
    let (text, scan) = (&statement.text, &statement.scan);
    let mut tokens = tokens(text);
    tokens.retain(|token| !matches!(token.token(), Token::SqlComment | Token::CComment));
    let place = |token: &ScanToken| token.start.unsigned_abs() as usize..token.end.unsigned_abs() as usize;
    let word = |token| text.get(place(token)).unwrap_or_default().trim_matches('"').to_ascii_lowercase();
    let words: Vec<String> = tokens.iter().map(word).collect();
    let says = |wanted: &str| words.iter().any(|word| word == wanted);
    let reads = |column: &str| words.windows(2).any(|it| it[1] == column && it[0] != "as");
    let added: String = SYSTEM_COLUMNS.iter().filter(|it| says(it)).flat_map(|it| [", ", it]).collect();
    let has_star = words.windows(2).any(|it| it[1] == "*" && matches!(&it[0][..], "select" | "," | "."));
    let first = words.iter().position(|word| word != "(")?;
    if (has_star && !added.is_empty()) || (first > 0 && words[first] == "with") {
        return None;
    }
    let (mut queries, mut hidden) = (Vec::new(), BTreeSet::new());
    for (schema, name) in scan.relations.iter().filter(|(_, name)| !scan.queries.contains(name)) {
        let schema = if schema.is_empty() { "pg_catalog" } else { schema };
        let Some(condition) = condition(schema, name).filter(|_| hidden.insert((schema, &name[..]))) else {
            continue;
        };
        let columns = match &name[..] {
            "pg_class" if says("relchecks") && reads("relallfrozen") => {
                format!("{CLASS_COLUMNS}, relallfrozen")
            }
            "pg_class" if says("relchecks") && !has_star => CLASS_COLUMNS.into(),
            "pg_db_role_setting" => SETTING_COLUMNS.into(),
            _ => "*".into(),
        };
        let is_view = schema != "pg_catalog" || name.ends_with("tables") || name.ends_with("indexes");
        let added = if is_view { "" } else { &added };
        queries.push(format!(
            "\"{name}\" AS NOT MATERIALIZED (SELECT {columns}{added} FROM {schema}.{name} WHERE {condition})"
        ));
    }
    if queries.is_empty() {
        return None;
    }
    let (mut sql, mut copied) = match &words[..] {
        [with, next, ..] if with == "with" => {
            let end = place(&tokens[usize::from(next == "recursive")]).end;
            (format!("{} {}, ", text.get(..end)?, queries.join(", ")), end)
        }
        _ => (format!("WITH {} ", queries.join(", ")), 0),
    };
    for (at, three) in words.windows(3).enumerate() {
        if three[1] == "." && hidden.contains(&(&three[0][..], &three[2][..])) {
            sql.push_str(text.get(copied..place(&tokens[at]).start)?);
            copied = place(&tokens[at + 2]).start;
        } else if three[1..] == [".", "attoptions"]
            && words[..at].ends_with(&["array_to_string".into(), "(".into()])
        {
            // Some servers store this option for themselves. The pg_dump of another version would write it, and no server takes it.
            let column = place(&tokens[at]).start..place(&tokens[at + 2]).end;
            let parts = [
                "ARRAY(SELECT item FROM pg_catalog.unnest(",
                text.get(column.clone())?,
                ") AS item WHERE item !~ '^pg_attver=')",
            ];
            sql.extend([text.get(copied..column.start)?].into_iter().chain(parts));
            copied = column.end;
        }
    }
    Some(sql + text.get(copied..)?)
}

pub(crate) fn may_show_guards(bytes: &[u8]) -> bool {
    memchr::memmem::find(bytes, b"quartet").is_some()
}

/// Undoes `shared_time` in a value. Binary arrays and records, which have zero bytes, stay as they are.
pub(crate) fn as_written(value: Bytes) -> Bytes {
    let Some(mut rest) = std::str::from_utf8(&value).ok().filter(|text| !text.contains('\0')) else {
        return value;
    };
    let mut written = String::new();
    while let Some((before, after)) = rest.split_once("quartet") {
        let (before, after) = match before.strip_suffix('"').zip(after.strip_prefix('"')) {
            Some(unquoted) if clock_call(unquoted.1).is_some() => unquoted,
            _ => (before, after),
        };
        let is_own_word = !before.ends_with(|last: char| last.is_alphanumeric() || last == '_');
        let call = clock_call(after).filter(|_| is_own_word);
        // The name of a database needs a schema after it.
        let schema = if call.is_some() && before.ends_with('.') { "pg_catalog." } else { "" };
        let (name, after) = call.unwrap_or(("quartet".into(), after));
        written.extend([before, schema, &name]);
        rest = after;
    }
    (written + rest).into()
}

/// For the text after the schema's name: what the call has replaced, and the rest.
fn clock_call(text: &str) -> Option<(String, &str)> {
    let text = text.strip_prefix('.')?;
    let (name, rest) =
        text.split_at(text.find(|it: char| !it.is_alphanumeric() && !matches!(it, '_' | '"'))?);
    match &name.trim_matches('"').to_ascii_uppercase()[..] {
        "NOW" | "TRANSACTION_TIMESTAMP" => Some((name.into(), rest)),
        // PostgreSQL prints the function in quotes, and would print the key word in capitals.
        word @ ("CURRENT_TIMESTAMP" | "CURRENT_DATE" | "CURRENT_TIME" | "LOCALTIMESTAMP" | "LOCALTIME") => {
            Some((
                if name.starts_with('"') { word } else { name }.into(),
                rest.strip_prefix("()").unwrap_or(rest),
            ))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};
    use quartet_plan::shared_time;

    use super::*;

    proptest! {
        #![proptest_config(Config { cases: 300, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

        #[test]
        fn a_body_is_shown_as_it_was_written(
            body in "(((?i-u)now ?\\(\\)|current_date|localtime(\\(3\\))?|current_timestamp)[ ,;]|'now\\(\\)' |app\\.pg_catalog\\.now\\(\\) |quartet |é |my_quartet\\.now\\(\\) ){0,6}",
        ) {
            let stored = shared_time(&body, None).unwrap_or(body.clone());
            prop_assert_eq!(as_written(stored.into()), body);
        }
    }
}
