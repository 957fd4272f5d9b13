//! Collects all names that a statement contains.
//!
//! The syntax tree is read as JSON, so that no kind of node is missed. The planner compares its own findings with this.

use std::collections::BTreeSet;
use std::sync::Arc;

use pg_query::NodeEnum;
use pg_query::protobuf::{CmdType, OverridingKind};
use serde_json::Value;

use super::effects::Effects;
use super::expression::{is_local_type, is_now, is_system_column};
use crate::catalog::read_block;

#[derive(Clone, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent findings")]
pub(crate) struct Scan {
    /// Schema (may be empty) and name of each reference to a relation, except WITH queries.
    pub(crate) relations: Vec<(String, String)>,
    pub(crate) functions: BTreeSet<String>,
    /// The parts of the names of its columns, operators, types and functions.
    pub(crate) words: Arc<BTreeSet<String>>,
    /// Each `name` in `(value).name`, which may be a call.
    pub(crate) fields: Vec<String>,
    /// Names of WITH queries.
    pub(crate) queries: BTreeSet<String>,
    /// The positions of the names that mean one of those.
    pub(crate) query_uses: Vec<i32>,
    /// Contains INSERT, UPDATE, DELETE, MERGE, a row lock or SELECT INTO.
    pub(crate) writes: bool,
    /// Number of INSERT, UPDATE, DELETE and MERGE.
    pub(crate) changes: usize,
    /// The tables of those, once for each.
    pub(crate) targets: Vec<String>,
    /// The table of each INSERT, also in MERGE, with the columns that it gives values for.
    pub(crate) inserts: Vec<(String, Given)>,
    /// Columns that SET assigns to.
    pub(crate) assigned: BTreeSet<String>,
    /// Has DEFAULT in the place of a value.
    pub(crate) says_default: bool,
    /// Has FOR UPDATE or FOR SHARE.
    pub(crate) locks: bool,
    /// Contains a SELECT, VALUES or a function in FROM.
    pub(crate) has_queries: bool,
    /// Uses a system column, or a type whose values refer to objects of one server.
    pub(crate) is_physical: bool,
    /// The highest parameter number.
    pub(crate) parameters: u16,
    /// The name of the temporary relation that it creates.
    pub(crate) temporary: Option<String>,
    /// It is a DO block, whose words count as names of functions.
    pub(crate) is_block: bool,
    /// Tables that it inserts into or updates.
    pub(crate) adds_to: BTreeSet<String>,
    /// Reads the time of the transaction or statement.
    pub(crate) timed: bool,
    /// Contains the literal `'now'`.
    pub(crate) says_now: bool,
    /// Constants that may be names of settings, and numbers of parameters that are.
    pub(crate) settings: BTreeSet<String>,
    pub(crate) setting_parameters: Vec<usize>,
    /// Calls `set_config` with a name that it computes.
    pub(crate) computes_setting: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum Given {
    Named(Vec<String>),
    /// At least this many of the table's first columns.
    First(usize),
}

impl Scan {
    pub(crate) fn of(statement: &NodeEnum) -> Self {
        let mut scan = Self::default();
        // Serializing to memory cannot fail. If it did, the statement would have no relations and be rejected.
        scan.visit(&serde_json::to_value(statement).unwrap_or_default(), &mut Vec::new());
        // Such as `set_config(name, …) FROM pg_settings WHERE name = 'bytea_output'`. The session reads those back.
        scan.computes_setting &= !scan.relations.iter().any(|(_, name)| name == "pg_settings");
        scan.computes_setting |= scan.adds_to.contains("pg_settings");
        scan
    }

    /// `scope`: the WITH queries that are visible there.
    fn visit<'a>(&mut self, value: &'a Value, scope: &mut Vec<&'a str>) {
        match value {
            Value::Array(items) => items.iter().for_each(|item| self.visit(item, scope)),
            Value::Object(fields) => {
                // The target of a change is no such node, and never means a WITH query.
                if let Some(table) = fields.get("RangeVar").filter(|table| table["schemaname"] == "")
                    && scope.iter().any(|name| table["relname"] == *name)
                {
                    return self
                        .query_uses
                        .extend(table["location"].as_i64().and_then(|at| i32::try_from(at).ok()));
                }
                let outer = scope.len();
                self.with(&value["with_clause"], scope);
                let text = |name: &str| fields.get(name).and_then(Value::as_str).map(str::to_owned);
                if let (Some(schema), Some(name)) = (text("schemaname"), text("relname")) {
                    if schema == "pg_temp" || text("relpersistence").is_some_and(|kind| kind == "t") {
                        self.temporary = Some(name.clone());
                    }
                    self.relations.push((schema, name));
                }
                if let Some(names) = fields.get("funcname") {
                    self.call(function(names), &value["args"][0]);
                }
                let literal = fields.get("Sval").and_then(|literal| literal["sval"].as_str());
                self.says_now |= literal.is_some_and(|text| super::is_now_input(text.as_bytes()));
                self.timed |= fields.contains_key("SqlvalueFunction");
                self.settings.extend(text("sval").filter(|text| is_custom_setting(text)));
                self.queries.extend(text("ctename"));
                let number = fields.get("ParamRef").and_then(|parameter| parameter["number"].as_u64());
                let number = number.and_then(|number| u16::try_from(number).ok()).unwrap_or(0);
                self.parameters = self.parameters.max(number);
                for (name, field) in fields {
                    self.note(name, field);
                    // FOR UPDATE OF names items of FROM, not relations.
                    if name != "locked_rels" && name != "with_clause" {
                        self.visit(field, scope);
                    }
                }
                scope.truncate(outer);
            }
            _ => {}
        }
    }

    /// A WITH query sees those before it, or all of them after RECURSIVE.
    fn with<'a>(&mut self, clause: &'a Value, scope: &mut Vec<&'a str>) {
        let name = |query: &'a Value| query["node"]["CommonTableExpr"]["ctename"].as_str();
        if clause["recursive"] == true {
            scope.extend(list(&clause["ctes"]).iter().filter_map(name));
        }
        for query in list(&clause["ctes"]) {
            self.visit(query, scope);
            scope.extend(name(query));
        }
    }

    /// `name` is that of a field, or the kind of a node.
    fn note(&mut self, name: &str, node: &Value) {
        let last = |names: &Value, is: fn(&str) -> bool| {
            list(names).last().and_then(|word| word["node"]["String"]["sval"].as_str()).is_some_and(is)
        };
        match name {
            "InsertStmt" | "UpdateStmt" | "DeleteStmt" | "MergeStmt" => self.change(name, node),
            "LockingClause" => (self.locks, self.writes) = (true, true),
            "into_clause" | "into" => self.writes |= !node.is_null(),
            "String" => Arc::make_mut(&mut self.words).extend(node["sval"].as_str().map(str::to_owned)),
            // They can compare without naming the operator.
            "CaseExpr" | "JoinExpr" | "SubLink" | "AExpr" => {
                Arc::make_mut(&mut self.words).extend(["=", "<", ">", "<=", ">="].map(str::to_owned));
            }
            "AIndirection" => {
                let parts =
                    list(&node["indirection"]).iter().filter_map(|it| it["node"]["String"]["sval"].as_str());
                self.fields.extend(parts.map(str::to_owned));
            }
            "DoStmt" => self.block(node),
            "SetToDefault" => self.says_default = true,
            "SelectStmt" | "RangeFunction" => self.has_queries = true,
            "ColumnRef" => self.is_physical |= last(&node["fields"], is_system_column),
            "type_name" => self.is_physical |= last(&node["names"], is_local_type),
            _ => {}
        }
    }

    fn block(&mut self, block: &Value) {
        let texts =
            list(&block["args"]).iter().map(|it| &it["node"]["DefElem"]["arg"]["node"]["String"]["sval"]);
        for body in texts.filter_map(Value::as_str) {
            let (words, settings, effects) = read_block(body);
            self.functions.extend(words);
            self.settings.extend(settings);
            self.computes_setting |= effects.has_any(Effects::UNNAMED_SETTING);
        }
        self.is_block = true;
    }

    fn change(&mut self, kind: &str, statement: &Value) {
        let table = statement["relation"]["relname"].as_str().unwrap_or_default().to_owned();
        let (mut assignments, mut inserts) = (vec![statement, &statement["on_conflict_clause"]], Vec::new());
        if kind == "InsertStmt" {
            let row = &statement["select_stmt"]["node"]["SelectStmt"]["values_lists"][0]["node"]["List"];
            inserts.push((statement, &statement["cols"], &row["items"]));
        }
        for clause in list(&statement["merge_when_clauses"]).iter().map(|it| &it["node"]["MergeWhenClause"]) {
            if clause["command_type"] == i32::from(CmdType::CmdInsert) {
                inserts.push((clause, &clause["target_list"], &clause["values"]));
            } else {
                assignments.push(clause);
            }
        }
        self.assigned.extend(assignments.into_iter().flat_map(|it| target_names(&it["target_list"])));
        for (insert, columns, values) in inserts {
            let given = match list(columns) {
                _ if insert["override"] == i32::from(OverridingKind::OverridingUserValue) => Given::First(0),
                [] => Given::First(list(values).len()),
                _ => Given::Named(target_names(columns).collect()),
            };
            self.inserts.push((table.clone(), given));
        }
        self.adds_to.extend((kind != "DeleteStmt").then(|| table.clone()));
        self.targets.push(table);
        (self.changes, self.writes) = (self.changes + 1, true);
    }

    fn call(&mut self, name: String, mut argument: &Value) {
        self.timed |= is_now(&name);
        if name == "set_config" {
            while let Some(inner) = argument.pointer("/node/TypeCast/arg") {
                argument = inner;
            }
            let constant = argument.pointer("/node/AConst/val/Sval/sval").and_then(Value::as_str);
            let parameter = argument.pointer("/node/ParamRef/number").and_then(Value::as_u64);
            self.settings.extend(constant.map(str::to_owned));
            self.setting_parameters.extend(parameter.and_then(|number| usize::try_from(number).ok()));
            self.computes_setting |= constant.is_none() && parameter.is_none();
        }
        self.functions.insert(name);
    }
}

/// Whether a text has the form of an application's own setting, such as `app.tenant`.
pub(crate) fn is_custom_setting(text: &str) -> bool {
    let is_word = |word: &str| {
        word.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && word.chars().all(|letter| letter.is_alphanumeric() || letter == '_' || letter == '$')
    };
    text.len() < 200 && text.contains('.') && text.split('.').all(is_word)
}

fn function(names: &Value) -> String {
    let words = names.as_array().into_iter().flatten();
    let words = words.filter_map(|word| word.pointer("/node/String/sval").and_then(Value::as_str));
    let words: Vec<&str> = words.collect();
    words.join(".").trim_start_matches("pg_catalog.").to_owned()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn target_names(targets: &Value) -> impl Iterator<Item = String> {
    list(targets).iter().filter_map(|target| target["node"]["ResTarget"]["name"].as_str().map(str::to_owned))
}
