//! Collects all names that a statement contains. The planner compares its own findings with this.

use std::collections::BTreeSet;
use std::sync::Arc;

use pg_query::protobuf::a_const::Val;
use pg_query::protobuf::{
    AConst, CmdType, DoStmt, FuncCall, InsertStmt, MergeStmt, OverridingKind, RangeVar,
};
use pg_query::{Node, NodeEnum, NodeRef};

use crate::parse::clock::is_now_input;
use crate::parse::effects::Effects;
use crate::parse::expression::{is_local_type, is_now, is_system_column};
use crate::parse::node::{function_name, items, names};
use crate::parse::tree::{Part, walk};
use crate::parse::words::{is_custom_setting, own_effects, words};

#[derive(Clone, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent findings")]
pub struct Scan {
    /// Schema (may be empty) and name of each reference to a relation, except WITH queries.
    pub relations: Vec<(String, String)>,
    pub functions: BTreeSet<String>,
    /// The parts of the names of its columns, operators, types and functions.
    pub words: Arc<BTreeSet<String>>,
    /// Each `name` in `(value).name`, which may be a call.
    pub fields: Vec<String>,
    /// Names of WITH queries.
    pub queries: BTreeSet<String>,
    /// The positions of the names that mean one of those.
    pub query_uses: Vec<i32>,
    /// Contains INSERT, UPDATE, DELETE, MERGE, a row lock or SELECT INTO.
    pub writes: bool,
    /// Number of INSERT, UPDATE, DELETE and MERGE.
    pub changes: usize,
    /// The tables of those, once for each.
    pub targets: Vec<String>,
    /// The table of each INSERT, also in MERGE, with the columns that it gives values for.
    pub inserts: Vec<(String, Given)>,
    /// Columns that SET assigns to.
    pub assigned: BTreeSet<String>,
    /// Has DEFAULT in the place of a value.
    pub says_default: bool,
    /// Has FOR UPDATE or FOR SHARE.
    pub locks: bool,
    /// Contains a SELECT, VALUES or a function in FROM.
    pub has_queries: bool,
    /// Uses a system column, or a type whose values refer to objects of one server.
    pub is_physical: bool,
    /// The highest parameter number.
    pub parameters: u16,
    /// For one execution: the numbers of the parameters that are known not to be OIDs of shard 0.
    pub portable_parameters: BTreeSet<usize>,
    /// The name of the temporary relation that it creates.
    pub temporary: Option<String>,
    /// It is a DO block, whose words count as names of functions.
    pub is_block: bool,
    /// Tables that it inserts into or updates.
    pub adds_to: BTreeSet<String>,
    /// Reads the time of the transaction or statement.
    pub timed: bool,
    /// Contains the literal `'now'`.
    pub says_now: bool,
    /// Constants that may be names of settings, and numbers of parameters that are.
    pub settings: BTreeSet<String>,
    pub setting_parameters: Vec<usize>,
    /// Calls `set_config` with a name that it computes.
    pub computes_setting: bool,
}

#[derive(Clone, Debug)]
pub enum Given {
    Named(Vec<String>),
    /// At least this many of the table's first columns.
    First(usize),
}

impl Scan {
    pub fn of(statement: &NodeEnum) -> Self {
        let mut scan = Self::default();
        walk(statement, |part| match part {
            Part::Node(node) => scan.note(node),
            Part::QueryUse(name) => scan.query_uses.push(name.location),
            Part::Listed(_) => {}
        });
        // Such as `set_config(name, …) FROM pg_settings WHERE name = 'bytea_output'`. The session reads those back.
        scan.computes_setting &= !scan.relations.iter().any(|(_, name)| name == "pg_settings");
        scan.computes_setting |= scan.adds_to.contains("pg_settings");
        scan
    }

    /// A prefix for names that the router adds to the statement. No name that it refers to begins with it.
    pub(crate) fn unused_prefix(&self) -> String {
        let taken: BTreeSet<&str> =
            self.words.iter().filter_map(|it| it.split_inclusive('_').next()).collect();
        let numbered = (1..=taken.len()).map(|number| format!("quartet{number}_"));
        let mut prefixes = std::iter::once("quartet_".to_owned()).chain(numbered);
        prefixes.find(|it| !taken.contains(&it[..])).unwrap_or_default()
    }

    fn note(&mut self, node: NodeRef<'_>) {
        let last = |parts: &[Node], is: fn(&str) -> bool| names(parts).last().is_some_and(|name| is(name));
        match node {
            NodeRef::RangeVar(table) => {
                if table.schemaname == "pg_temp" || table.relpersistence == "t" {
                    self.temporary = Some(table.relname.clone());
                }
                self.relations.push((table.schemaname.clone(), table.relname.clone()));
            }
            NodeRef::InsertStmt(insert) => self.insert(insert),
            NodeRef::UpdateStmt(update) => {
                self.change(update.relation.as_ref(), true);
                self.assigned.extend(target_names(&update.target_list));
            }
            NodeRef::DeleteStmt(delete) => drop(self.change(delete.relation.as_ref(), false)),
            NodeRef::MergeStmt(merge) => self.merge(merge),
            NodeRef::OnConflictClause(conflict) => self.assigned.extend(target_names(&conflict.target_list)),
            NodeRef::FuncCall(call) => self.call(call),
            NodeRef::CreateTrigStmt(trigger) => self.functions.extend([names(&trigger.funcname).join(".")]),
            NodeRef::DoStmt(block) => self.block(block),
            NodeRef::AConst(constant) => {
                if let Some(Val::Sval(text)) = &constant.val {
                    self.says_now |= is_now_input(text.sval.as_bytes());
                    self.settings.extend(is_custom_setting(&text.sval).then(|| text.sval.clone()));
                }
            }
            NodeRef::String(word) => Arc::make_mut(&mut self.words).extend([word.sval.clone()]),
            NodeRef::CommonTableExpr(query) => self.queries.extend([query.ctename.clone()]),
            NodeRef::ParamRef(parameter) => {
                self.parameters = self.parameters.max(u16::try_from(parameter.number).unwrap_or(0));
            }
            NodeRef::SqlvalueFunction(_) => self.timed = true,
            NodeRef::LockingClause(_) => (self.locks, self.writes) = (true, true),
            NodeRef::IntoClause(_) => self.writes = true,
            // They can compare without naming the operator.
            NodeRef::CaseExpr(_) | NodeRef::JoinExpr(_) | NodeRef::SubLink(_) | NodeRef::AExpr(_) => {
                Arc::make_mut(&mut self.words).extend(["=", "<", ">", "<=", ">="].map(str::to_owned));
            }
            NodeRef::AIndirection(access) => {
                self.fields.extend(names(&access.indirection));
            }
            NodeRef::SetToDefault(_) => self.says_default = true,
            NodeRef::SelectStmt(_) | NodeRef::RangeFunction(_) => self.has_queries = true,
            NodeRef::ColumnRef(column) => self.is_physical |= last(&column.fields, is_system_column),
            NodeRef::TypeName(name) => self.is_physical |= last(&name.names, is_local_type),
            _ => {}
        }
    }

    fn block(&mut self, block: &DoStmt) {
        for argument in &block.args {
            if let Some(NodeEnum::DefElem(argument)) = &argument.node
                && let Some(Node { node: Some(NodeEnum::String(body)) }) = argument.arg.as_deref()
            {
                self.functions.extend(words(&body.sval));
                self.computes_setting |=
                    own_effects(&body.sval, &mut self.settings).has_any(Effects::UNNAMED_SETTING);
            }
        }
        self.is_block = true;
    }

    /// Returns the name of the table.
    fn change(&mut self, table: Option<&RangeVar>, adds: bool) -> String {
        let table = table.map_or_default(|table| table.relname.clone());
        self.adds_to.extend(adds.then(|| table.clone()));
        self.targets.push(table.clone());
        (self.changes, self.writes) = (self.changes + 1, true);
        table
    }

    fn insert(&mut self, insert: &InsertStmt) {
        let table = self.change(insert.relation.as_ref(), true);
        let first_row = match insert.select_stmt.as_ref().and_then(|source| source.node.as_ref()) {
            Some(NodeEnum::SelectStmt(source)) => source.values_lists.first().map(items),
            _ => None,
        };
        self.inserts
            .push((table, Given::of(&insert.cols, first_row.unwrap_or_default(), insert.r#override())));
    }

    fn merge(&mut self, merge: &MergeStmt) {
        let table = self.change(merge.relation.as_ref(), true);
        for clause in &merge.merge_when_clauses {
            let Some(NodeEnum::MergeWhenClause(clause)) = &clause.node else { continue };
            if clause.command_type() == CmdType::CmdInsert {
                self.inserts.push((
                    table.clone(),
                    Given::of(&clause.target_list, &clause.values, clause.r#override()),
                ));
            } else {
                self.assigned.extend(target_names(&clause.target_list));
            }
        }
    }

    fn call(&mut self, call: &FuncCall) {
        let name = function_name(call);
        self.timed |= is_now(&name);
        if name == "set_config" {
            self.setting(call.args.first());
        }
        self.functions.insert(name);
    }

    fn setting(&mut self, name: Option<&Node>) {
        match name.and_then(|name| name.node.as_ref()) {
            Some(NodeEnum::TypeCast(cast)) => self.setting(cast.arg.as_deref()),
            Some(NodeEnum::AConst(AConst { val: Some(Val::Sval(text)), .. })) => {
                self.settings.extend([text.sval.clone()]);
            }
            Some(NodeEnum::ParamRef(parameter)) => {
                self.setting_parameters.extend(usize::try_from(parameter.number));
            }
            _ => self.computes_setting = true,
        }
    }
}

impl Given {
    fn of(columns: &[Node], values: &[Node], overriding: OverridingKind) -> Self {
        match columns {
            _ if overriding == OverridingKind::OverridingUserValue => Self::First(0),
            [] => Self::First(values.len()),
            _ => Self::Named(target_names(columns).collect()),
        }
    }
}

pub(crate) fn target_names(targets: &[Node]) -> impl Iterator<Item = String> {
    targets.iter().filter_map(|target| match &target.node {
        Some(NodeEnum::ResTarget(target)) => Some(target.name.clone()),
        _ => None,
    })
}
