//! Expressions and conditions over the tables in scope. None of them fails for a row.

use super::values::{Key, Kind};
use super::{Grammar, Table};

/// The columns of each table, besides the key `k`, `seen` and `x`.
pub(super) const COLUMNS: [(&str, Kind); 7] = [
    ("v", Kind::Int),
    ("s", Kind::Text),
    ("u", Kind::Int),
    ("n", Kind::Numeric),
    ("at", Kind::Time),
    ("m", Kind::Mood),
    ("f", Kind::Float),
];
const COMPARISONS: [&str; 8] = ["=", "=", "<", ">", "<=", ">=", "<>", "IS DISTINCT FROM"];
/// A setting that was never set is NULL, and one that was reset is empty.
pub(super) const TENANT: &str = "coalesce(current_setting('app.tenant', true), '')";

impl<'a> Grammar<'a> {
    /// An expression of any type.
    pub(super) fn any_expression(&mut self, depth: usize) -> (String, Kind) {
        if !self.dice.chance(65) {
            let (key, table) = self.key();
            return (key, table.key_kind());
        }
        let kind = self.dice.pick(&COLUMNS).1;
        (self.expression(kind, depth), kind)
    }

    /// Contains a column, so that ORDER BY and GROUP BY accept it.
    pub(super) fn expression(&mut self, kind: Kind, depth: usize) -> String {
        if depth == 0 || !self.dice.chance(45) {
            return self.column(kind);
        }
        let inner = self.expression(kind, depth - 1);
        match (self.dice.below(10), kind) {
            (0, _) => format!("coalesce({inner}, {})", self.literal(kind)),
            (1, _) => format!("nullif({inner}, {})", self.literal(kind)),
            (2, _) => format!("CASE WHEN {} THEN {inner} ELSE {} END", self.condition(0), self.column(kind)),
            (3 | 4, Kind::Int) => {
                format!("({inner} {} {})", self.dice.pick(&["+", "-"]), self.constant(kind))
            }
            (5, Kind::Int) => format!("({inner} {})", self.dice.pick(&["% 3", "/ 2", "* 2", "& 6"])),
            (6, Kind::Int) => format!("({inner} + length({}))", self.expression(Kind::Text, depth - 1)),
            (7, Kind::Int) if self.dice.chance(30) => {
                format!("({inner}{})", " + 1".repeat(self.dice.pick(&[3, 30, 60, 200])))
            }
            (8, Kind::Int) => {
                format!("({inner} + extract(hour FROM nullif({}, 'infinity'))::int)", self.column(Kind::Time))
            }
            (3, Kind::Text) => format!("{}({inner})", self.dice.pick(&["upper", "lower", "reverse", "md5"])),
            (4, Kind::Text) => format!("({inner} || {})", self.constant(kind)),
            (5, Kind::Text) => format!("({inner} || {TENANT})"),
            (6.., Kind::Text) => format!("({inner} || {}::text)", self.any_expression(0).0),
            (3..6, Kind::Numeric) => format!("({inner} + {})", self.expression(Kind::Int, depth - 1)),
            (3..6, Kind::Time) => format!("date_trunc('day', {inner})"),
            (6..8, Kind::Time) => format!("({inner} + interval '1 day')"),
            _ => format!("{}({inner}, {})", self.dice.pick(&["greatest", "least"]), self.column(kind)),
        }
    }

    pub(super) fn column(&mut self, kind: Kind) -> String {
        let names: Vec<&str> =
            COLUMNS.iter().filter(|column| column.1 == kind).map(|column| column.0).collect();
        format!("{}{}", self.source().0, self.dice.pick(&names))
    }

    pub(super) fn key(&mut self) -> (String, &'a Table) {
        let (qualifier, table) = self.source();
        (format!("{qualifier}k"), table)
    }

    pub(super) fn source(&mut self) -> (String, &'a Table) {
        self.scope[self.dice.below(self.scope.len())].clone()
    }

    /// A WHERE clause, or an empty text.
    pub(super) fn filter(&mut self, percent: usize) -> String {
        self.optional(percent, |all| format!(" WHERE {}", all.condition(2)))
    }

    pub(super) fn condition(&mut self, depth: usize) -> String {
        match self.dice.below(if depth == 0 { 24 } else { 36 }) {
            0..13 => self.key_condition(),
            13..20 => {
                let kind = self.dice.pick(&COLUMNS).1;
                let left = self.expression(kind, depth.min(1));
                format!("{left} {} {}", self.dice.pick(&COMPARISONS), self.constant(kind))
            }
            20 => format!("{} IS {}NULL", self.any_expression(0).0, self.dice.maybe(50, "NOT ")),
            21 => format!(
                "{} {}",
                self.column(Kind::Text),
                self.dice.pick(&["LIKE 'a%'", "ILIKE 'b'", "~ '^[0-9]'"])
            ),
            22 if self.has_clock => self.clock_condition(),
            22 | 23 => format!("{} <> {TENANT}", self.column(Kind::Text)),
            24..28 => format!("({} AND {})", self.condition(depth - 1), self.condition(depth - 1)),
            28..32 => format!("({} OR {})", self.condition(depth - 1), self.condition(depth - 1)),
            32 | 33 => format!("NOT ({})", self.condition(depth - 1)),
            34 => format!(
                "({}) {}",
                self.condition(depth - 1),
                self.dice.pick(&["IS NOT TRUE", "= false", "IS NULL"])
            ),
            _ => self.subquery(),
        }
    }

    pub(super) fn clock_condition(&mut self) -> String {
        let (qualifier, operator) = (self.source().0, self.dice.pick(&["<", "=", ">", "<="]));
        format!("{qualifier}seen {operator} {}", self.clock())
    }

    pub(super) fn clock(&mut self) -> &'static str {
        self.dice.pick(&[
            "now()",
            "now()",
            "CURRENT_TIMESTAMP",
            "transaction_timestamp()",
            "pg_catalog.now()",
        ])
    }

    pub(super) fn key_equals(&mut self) -> String {
        let (key, table) = self.key();
        format!("{key} = {}", self.constant(table.key_kind()))
    }

    fn key_condition(&mut self) -> String {
        let (key, table) = self.key();
        let kind = table.key_kind();
        match self.dice.below(16) {
            0..5 => format!("{key} = {}", self.constant(kind)),
            5 => format!("{} {} {key}", self.constant(kind), self.dice.pick(&COMPARISONS)),
            6..9 => format!("{key} {} {}", self.dice.pick(&COMPARISONS), self.constant(kind)),
            9..12 => {
                let not = self.dice.maybe(25, "NOT ");
                format!("{key} {not}IN ({})", self.some(4, |all| all.constant(kind)).join(", "))
            }
            12 => {
                let between = self.dice.pick(&["BETWEEN", "BETWEEN", "NOT BETWEEN", "BETWEEN SYMMETRIC"]);
                format!("{key} {between} ({}) AND ({})", self.constant(kind), self.constant(kind))
            }
            13 | 14 => {
                let operator = self.dice.pick(&["= ANY", "= ANY", "= ANY", "<> ALL", "= ALL", "< ANY"]);
                format!("{key} {operator} ({})", self.array(kind))
            }
            _ if self.dice.chance(50) => {
                format!("({key}, {}) >= ({}, 1)", self.column(Kind::Int), self.constant(kind))
            }
            _ => format!("{key}::text = {}", self.literal(Kind::Key(Key::Text, table.place))),
        }
    }

    fn subquery(&mut self) -> String {
        let ((key, outer), int, table) = (self.key(), self.column(Kind::Int), self.table());
        let outside = std::mem::replace(&mut self.scope, vec![("q.".into(), table)]);
        let (name, condition) = (&table.name, self.condition(0));
        self.scope = outside;
        let (own, inner) = if outer.key.is_like(table.key) { (&key, "q.k") } else { (&int, "q.v") };
        let from = format!("FROM {name} q WHERE {condition}");
        match self.dice.below(3) {
            0 => format!("{own} {}IN (SELECT {inner} {from})", self.dice.maybe(30, "NOT ")),
            1 => format!("{}EXISTS (SELECT {from} AND {inner} = {own})", self.dice.maybe(30, "NOT ")),
            _ => format!("{int} < (SELECT {} {from})", self.dice.pick(&["count(*)", "max(q.v)"])),
        }
    }
}
