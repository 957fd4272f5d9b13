//! Finds comparisons of `regclass` and similar types with numbers, such as a column of the type `oid`.
//!
//! An object has another OID on each shard. The router translates values of `regclass` that move, but cannot know what a
//! number means. Clients know the OIDs of shard 0, so only that shard can make such a comparison.
//!
//! A name, or the OID of a built-in object, is *portable*: it means the same on every shard.

use std::collections::{BTreeSet, HashMap};

use pg_query::protobuf::a_const::Val;
use pg_query::protobuf::{AExpr, AExprKind, SubLink, SubLinkType, TypeCast, UpdateStmt};
use pg_query::{Node, NodeEnum, NodeRef};
use quartet_client::sharding::bare;
use quartet_pgwire::{SqlError, Type};

use crate::bind::bound::{Bound, ColumnId, Origin, QueryId, References, RelationId};
use crate::parse::expression::{is_local_type, is_one_of, is_system_column};
use crate::parse::node::{function_name, items, names, parts};
use crate::parse::statement::Statement;
use crate::parse::tree::{Part, walk};
use crate::schema::key::Parameters;
use crate::schema::shape::Column;

/// Lower OIDs are the same on all shards.
pub(crate) const FIRST_OWN: u32 = 16_384;
/// PostgreSQL's functions that return an object, apart from those that are named after its type.
const OBJECT_FUNCTIONS: &str = "get_current_ts_config pg_typeof pg_partition_root";

impl Statement {
    /// The statement for one execution. Its plan must not be used with other parameters.
    #[must_use]
    pub fn with_portable_parameters(&self, Parameters { bind, types }: Parameters<'_>) -> Self {
        let is_text = |at: usize| {
            matches!(types.get(at).copied().and_then(Type::from_oid), Some(Type::TEXT | Type::VARCHAR))
        };
        let is_portable = |at: &usize| match &bind.values[*at] {
            None => true,
            // The router translates an object.
            Some(value) if bind.is_binary(*at) && !is_text(*at) => {
                types.get(*at).is_some_and(|oid| is_oid_of_object_type(*oid)) || is_low_integer(value)
            }
            Some(value) => is_portable_text(&String::from_utf8_lossy(value)),
        };

        let mut statement = self.depth.with_stack(|| self.clone());
        statement.scan.portable_parameters =
            (0..bind.values.len()).filter(is_portable).map(|at| at + 1).collect();
        statement
    }
}

pub(super) fn compares_object_with_number(bound: &Bound<'_>, statement: &Statement) -> bool {
    let mut shapes = (0..bound.relations.len()).filter_map(|relation| bound.table(relation)?.shape);
    shapes.any(|shape| shape.columns.iter().any(holds_objects)) && Finder::search(bound, statement).is_found
}

/// Whether it uses a system column or a type of one server, other than to name an object that it compares, assigns or
/// searches with.
pub(crate) fn uses_physical_values(bound: &Bound<'_>, statement: &Statement) -> bool {
    let harmless = Finder::search(bound, statement).harmless_casts;
    let mut is_found = false;
    walk(&statement.node, |part| match part {
        Part::Node(NodeRef::ColumnRef(column)) => is_found |= is_system_column(&last_name(&column.fields)),
        Part::Node(NodeRef::TypeName(name)) if !harmless.contains(&name.location) => {
            is_found |= is_local_type(&last_name(&name.names));
        }
        _ => {}
    });
    is_found
}

/// For a change that other shards would have to make.
pub(crate) fn refuse_comparison() -> SqlError {
    SqlError::unsupported(
        "a change on multiple shards cannot compare a value of regclass or a similar type with a number",
        "An object has another OID on each shard. Give both columns the type regclass, or compare the name as text.",
    )
}

/// The system column in `tableoid`, `tableoid::regclass` or `tableoid::regclass::text`.
pub(crate) fn table_oid<'a>(node: &'a Node, references: &References) -> Option<&'a Node> {
    let name = operand_of_cast(node, "text").unwrap_or(node);
    let column = operand_of_cast(name, "regclass").unwrap_or(node);
    let Some(NodeEnum::ColumnRef(reference)) = &column.node else { return None };
    (last_name(&reference.fields) == "tableoid" && references.column(column).is_none()).then_some(column)
}

fn operand_of_cast<'a>(node: &'a Node, to: &str) -> Option<&'a Node> {
    let Some(NodeEnum::TypeCast(cast)) = &node.node else { return None };
    let name = cast.type_name.as_ref()?;
    cast.arg.as_deref().filter(|_| last_name(&name.names) == to && name.array_bounds.is_empty())
}

pub(crate) fn holds_objects(column: &Column) -> bool {
    is_object_type(column.base.trim_end_matches("[]"))
}

/// Also for an array.
pub(crate) fn is_oid_of_object_type(oid: u32) -> bool {
    Type::from_oid(oid).is_some_and(|found| is_object_type(found.name().trim_start_matches('_')))
}

/// For the input of an object, a number, or an array of them. A name cannot begin with a digit unless it has quotes.
fn is_portable_text(text: &str) -> bool {
    let is_portable = |item: &str| {
        let digits = item.trim().trim_start_matches(['+', '-', '\\']);
        !digits.starts_with(|first: char| first.is_ascii_digit())
            || item.trim().parse::<u32>().is_ok_and(|oid| oid < FIRST_OWN)
    };
    let is_array = text.trim_start().starts_with(['{', '[']);
    if is_array { text.split(['{', '}', ',', '"']).all(is_portable) } else { is_portable(text) }
}

fn casts_to_whole_text(cast: &TypeCast) -> bool {
    cast.type_name
        .as_ref()
        .is_some_and(|name| name.typmods.is_empty() && is_one_of("text varchar", &last_name(&name.names)))
}

fn is_low_integer(binary: &[u8]) -> bool {
    binary.split_last_chunk().is_some_and(|(high, low)| {
        high.iter().all(|byte| *byte == 0) && u32::from(u16::from_be_bytes(*low)) < FIRST_OWN
    })
}

fn last_name(parts: &[Node]) -> String {
    names(parts).pop().unwrap_or_default()
}

fn is_object_type(name: &str) -> bool {
    name.starts_with("reg") && is_local_type(name)
}

/// What an expression is, if it is compared with an object. An expression has the highest kind of its parts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    /// NULL, or a constant or parameter with a portable value.
    Portable,
    Number,
    /// A variable of stored code, or what is computed from an object.
    Unknown,
    Object,
}

struct Finder<'a> {
    bound: &'a Bound<'a>,
    portable_parameters: &'a BTreeSet<usize>,
    /// The kinds that are known, by query and position.
    outputs: HashMap<(QueryId, usize), Kind>,
    function_items: HashMap<RelationId, Kind>,
    is_found: bool,
    /// The positions of the types in casts such as `object = 'name'::regclass`, whose results stay objects.
    harmless_casts: BTreeSet<i32>,
}

impl<'a> Finder<'a> {
    fn search(bound: &'a Bound<'a>, statement: &'a Statement) -> Self {
        let mut finder = Self {
            bound,
            portable_parameters: &statement.scan.portable_parameters,
            outputs: HashMap::new(),
            function_items: HashMap::new(),
            is_found: false,
            harmless_casts: BTreeSet::new(),
        };
        walk(&statement.node, |part| {
            if let Part::Node(node) = part {
                finder.visit(node);
            }
        });

        for relation in &bound.relations {
            let Origin::Join(join) = &relation.origin else { continue };
            for sides in &join.using {
                let kinds = sides.map(|side| finder.column(side));
                finder.note(kinds);
            }
        }
        finder
    }

    fn visit(&mut self, node: NodeRef<'_>) {
        match node {
            NodeRef::AExpr(test) => self.operation(test),
            NodeRef::UpdateStmt(update) => self.assignments(update),
            NodeRef::FuncCall(call) if self.bound.functions.is_of_text_search(&function_name(call)) => {
                if let Some(configuration) = call.args.first() {
                    self.note_casts(configuration);
                }
            }
            NodeRef::CaseExpr(case) => {
                for branch in &case.args {
                    if let Some(NodeEnum::CaseWhen(when)) = &branch.node
                        && let Some((left, right)) = case.arg.as_deref().zip(when.expr.as_deref())
                    {
                        self.compare(left, right, true);
                    }
                }
            }
            NodeRef::SubLink(link) => self.compare_with_query(link),
            _ => {}
        }
    }

    fn assignments(&mut self, update: &UpdateStmt) {
        let bound = self.bound;
        let target = update.relation.as_ref().and_then(|range| bound.references.table(range));
        let Some(shape) = target.and_then(|target| bound.table(target)?.shape) else { return };

        for assignment in &update.target_list {
            if let Some(NodeEnum::ResTarget(assignment)) = &assignment.node
                && let Some(value) = &assignment.val
                && shape.columns.iter().any(|column| column.name == assignment.name && holds_objects(column))
            {
                self.note_casts(value);
            }
        }
    }

    fn operation(&mut self, test: &AExpr) {
        let operator = last_name(&test.name);
        // The result of NULLIF is its first operand, not a truth value.
        let is_equality = is_one_of("= <> @> <@ &&", &operator) && test.kind() != AExprKind::AexprNullif;
        if let Some((left, right)) = test.lexpr.as_deref().zip(test.rexpr.as_deref())
            && (is_equality || is_one_of("= < > <= >=", &operator) || operator.contains("BETWEEN"))
        {
            self.compare(left, right, is_equality);
        }
    }

    fn compare(&mut self, left: &Node, right: &Node, is_equality: bool) {
        match (&left.node, &right.node) {
            (_, Some(NodeEnum::List(list))) => {
                list.items.iter().for_each(|item| self.compare(left, item, is_equality));
            }
            (Some(NodeEnum::RowExpr(left)), Some(NodeEnum::RowExpr(right))) => {
                left.args
                    .iter()
                    .zip(&right.args)
                    .for_each(|(left, right)| self.compare(left, right, is_equality));
            }
            _ => {
                let kinds = [left, right].map(|side| self.expression(side));
                self.note(kinds);
                if is_equality && kinds == [Kind::Object; 2] {
                    self.note_casts(left);
                    self.note_casts(right);
                }
            }
        }
    }

    /// `object` is an object or an array of them, and is used as such.
    fn note_casts(&mut self, object: &Node) {
        match &object.node {
            Some(NodeEnum::TypeCast(cast)) if self.highest_of_parts(object) == Kind::Portable => {
                self.harmless_casts.extend(cast.type_name.as_ref().map(|name| name.location));
            }
            Some(NodeEnum::AArrayExpr(_) | NodeEnum::CoalesceExpr(_)) => {
                let parts = parts(object).unwrap_or_default();
                if parts.iter().all(|part| matches!(self.expression(part), Kind::Object | Kind::Portable)) {
                    for part in parts {
                        self.note_casts(part);
                    }
                }
            }
            _ => {}
        }
    }

    /// IN, ANY and ALL.
    fn compare_with_query(&mut self, link: &SubLink) {
        let query = self.bound.query_of(link.subselect.as_deref());
        let Some((tested, query)) = link.testexpr.as_deref().zip(query) else { return };

        let tested = if items(tested).is_empty() { std::slice::from_ref(tested) } else { items(tested) };
        for (at, value) in tested.iter().enumerate() {
            let kinds = [self.expression(value), self.output(query, at)];
            self.note(kinds);
        }
    }

    fn note(&mut self, kinds: [Kind; 2]) {
        self.is_found |= kinds.contains(&Kind::Object) && kinds.contains(&Kind::Number);
    }

    fn expression(&mut self, node: &Node) -> Kind {
        let given = |is_portable| if is_portable { Kind::Portable } else { Kind::Number };
        match &node.node {
            Some(NodeEnum::AConst(constant)) => given(match &constant.val {
                Some(Val::Sval(text)) => is_portable_text(&text.sval),
                Some(Val::Ival(number)) => number.ival.cast_unsigned() < FIRST_OWN,
                _ => constant.isnull,
            }),
            Some(NodeEnum::ParamRef(parameter)) => {
                given(self.portable_parameters.contains(&(parameter.number.unsigned_abs() as usize)))
            }
            Some(NodeEnum::ColumnRef(_)) => self.column(self.bound.column(node)),
            Some(NodeEnum::SubLink(link)) => {
                let has_value =
                    matches!(link.sub_link_type(), SubLinkType::ExprSublink | SubLinkType::ArraySublink);
                let query = self.bound.query_of(link.subselect.as_deref()).filter(|_| has_value);
                query.map_or(Kind::Unknown, |query| self.output(query, 0))
            }
            Some(NodeEnum::CaseExpr(case)) => {
                let results = case.args.iter().chain(case.defresult.as_deref());
                results.map(|result| self.expression(result)).max().unwrap_or(Kind::Unknown)
            }
            Some(NodeEnum::CaseWhen(when)) => {
                when.result.as_deref().map_or(Kind::Unknown, |result| self.expression(result))
            }
            Some(NodeEnum::TypeCast(cast)) if self.casts_to_object(cast) => Kind::Object,
            Some(NodeEnum::TypeCast(cast)) if casts_to_whole_text(cast) => {
                self.highest_of_parts(node).min(Kind::Unknown)
            }
            Some(NodeEnum::FuncCall(call)) if self.returns_object(&function_name(call)) => Kind::Object,
            Some(NodeEnum::FuncCall(call)) if function_name(call) == "unnest" && call.args.len() == 1 => {
                self.highest_of_parts(node)
            }
            Some(
                NodeEnum::TypeCast(_) | NodeEnum::FuncCall(_) | NodeEnum::AExpr(_) | NodeEnum::NullTest(_),
            ) => self.highest_of_parts(node).clamp(Kind::Number, Kind::Unknown),
            _ => self.highest_of_parts(node),
        }
    }

    fn casts_to_object(&self, cast: &TypeCast) -> bool {
        let name = cast.type_name.as_ref().map_or_default(|name| last_name(&name.names));
        is_object_type(&name) || self.bound.functions.object_domains.contains(&name)
    }

    fn returns_object(&self, function: &str) -> bool {
        is_object_type(function.strip_prefix("to_").unwrap_or(function))
            || is_one_of(OBJECT_FUNCTIONS, function)
            || self.bound.functions.with_object_result.contains(bare(function))
    }

    fn highest_of_parts(&mut self, node: &Node) -> Kind {
        let Some(parts) = parts(node) else { return Kind::Unknown };
        parts.into_iter().map(|part| self.expression(part)).max().unwrap_or(Kind::Number)
    }

    fn column(&mut self, column: Option<ColumnId>) -> Kind {
        let (bound, Some(column)) = (self.bound, column) else { return Kind::Unknown };
        match &bound.relations[column.relation].origin {
            Origin::Table(_) if bound.definition(column).is_some_and(holds_objects) => Kind::Object,
            Origin::Other if column.at == 0 => self.function_item(column.relation),
            Origin::Table(_) | Origin::Other => Kind::Number,
            Origin::Subquery(query) | Origin::With(query) => self.output(*query, column.at),
            Origin::Join(join) => {
                join.using.get(column.at).map_or(Kind::Unknown, |[left, right]| match self.column(*left) {
                    Kind::Portable => self.column(*right),
                    kind => kind,
                })
            }
        }
    }

    /// The first column of a function in FROM.
    fn function_item(&mut self, relation: RelationId) -> Kind {
        let item = self.bound.function_items.iter().find(|(id, _)| *id == relation);
        let Some(NodeEnum::RangeFunction(range)) = item.and_then(|(_, item)| item.node.as_ref()) else {
            return Kind::Number;
        };
        if let Some(known) = self.function_items.get(&relation) {
            return *known;
        }

        let call = range.functions.iter().flat_map(items).next();
        let kind = call.map(|call| self.expression(call)).filter(|kind| *kind != Kind::Unknown);
        *self.function_items.entry(relation).or_insert(kind.unwrap_or(Kind::Number))
    }

    fn output(&mut self, id: QueryId, at: usize) -> Kind {
        if let Some(known) = self.outputs.get(&(id, at)) {
            return *known;
        }

        let query = &self.bound.queries[id];
        let rows = query.select().into_iter().flat_map(|select| &select.values_lists);
        let output = query.output(at);
        let values = rows.filter_map(|row| items(row).get(at)).chain(output.and_then(|output| output.value));
        let kind = match (&query.inputs[..], values.map(|value| self.expression(value)).max()) {
            ([left, right], _) => self.output(*left, at).max(self.output(*right, at)),
            (_, Some(kind)) => kind,
            _ => self.column(output.and_then(|output| output.field.column)),
        };
        self.outputs.insert((id, at), kind);
        kind
    }
}
