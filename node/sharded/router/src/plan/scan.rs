//! Collects all names that a statement contains.
//!
//! The syntax tree is read as JSON, so that no kind of node is missed. The planner compares its own findings with this.

use std::collections::BTreeSet;

use pg_query::NodeEnum;
use serde_json::Value;

use super::expression::is_now;

#[derive(Clone, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent findings")]
pub(crate) struct Scan {
    /// Schema (may be empty) and name of each reference to a relation, except WITH queries.
    pub(crate) relations: Vec<(String, String)>,
    pub(crate) functions: BTreeSet<String>,
    /// Names of WITH queries.
    pub(crate) queries: BTreeSet<String>,
    /// Contains INSERT, UPDATE, DELETE, MERGE, a row lock or SELECT INTO.
    pub(crate) writes: bool,
    /// Number of INSERT, UPDATE, DELETE and MERGE.
    pub(crate) changes: usize,
    /// The highest parameter number.
    pub(crate) parameters: u16,
    pub(crate) temporary: bool,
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

impl Scan {
    pub(crate) fn of(statement: &NodeEnum) -> Self {
        let mut scan = Self::default();
        // Serializing to memory cannot fail. If it did, the statement would have no relations and be rejected.
        scan.visit(&serde_json::to_value(statement).unwrap_or_default());
        let queries = std::mem::take(&mut scan.queries);
        scan.relations.retain(|(schema, name)| !schema.is_empty() || !queries.contains(name));
        // Such as `set_config(name, …) FROM pg_settings WHERE name = 'bytea_output'`. The session reads those back.
        scan.computes_setting &= !scan.relations.iter().any(|(_, name)| name == "pg_settings");
        scan.computes_setting |= scan.adds_to.contains("pg_settings");
        Self { queries, ..scan }
    }

    fn visit(&mut self, value: &Value) {
        match value {
            Value::Array(items) => items.iter().for_each(|item| self.visit(item)),
            Value::Object(fields) => {
                let text = |name: &str| fields.get(name).and_then(Value::as_str).map(str::to_owned);
                if let (Some(schema), Some(name)) = (text("schemaname"), text("relname")) {
                    self.temporary |= text("relpersistence").is_some_and(|kind| kind == "t");
                    self.relations.push((schema, name));
                }
                if let Some(names) = fields.get("funcname") {
                    self.call(function(names), &value["args"][0]);
                }
                let literal = fields.get("Sval").and_then(|literal| literal["sval"].as_str());
                self.says_now |= literal.is_some_and(|text| super::is_now_input(text.as_bytes()));
                self.timed |= fields.contains_key("SqlvalueFunction");
                self.settings.extend(text("sval").filter(|text| is_custom_setting(text)));
                let adding =
                    ["InsertStmt", "UpdateStmt", "MergeStmt"].iter().filter_map(|kind| fields.get(*kind));
                let tables = adding.filter_map(|statement| statement["relation"]["relname"].as_str());
                self.adds_to.extend(tables.map(str::to_owned));
                self.queries.extend(text("ctename"));
                let number = fields.get("ParamRef").and_then(|parameter| parameter["number"].as_u64());
                let number = number.and_then(|number| u16::try_from(number).ok()).unwrap_or(0);
                self.parameters = self.parameters.max(number);
                let filled = |name: &str| match fields.get(name) {
                    Some(Value::Array(items)) => !items.is_empty(),
                    Some(Value::Null) | None => false,
                    Some(_) => true,
                };
                self.changes += ["InsertStmt", "UpdateStmt", "DeleteStmt", "MergeStmt"]
                    .into_iter()
                    .filter(|name| filled(name))
                    .count();
                self.writes |= self.changes > 0 || filled("locking_clause") || filled("into_clause");
                fields.values().for_each(|field| self.visit(field));
            }
            _ => {}
        }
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
