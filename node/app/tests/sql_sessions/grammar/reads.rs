//! SELECT.

use super::Grammar;
use super::values::{Key, Kind};
use crate::request::{Effect, Order};

const MAX: &str = "9223372036854775807";

impl Grammar<'_> {
    pub(super) fn read(&mut self) -> String {
        self.statement.effect = Effect::Reads;
        match self.dice.below(38) {
            0..11 => self.select(false),
            11..15 => self.star(),
            15..26 => self.grouped(),
            26..28 => self.sorted_by_source(),
            28 => self.failing_for_some_rows(),
            29 if self.has_clock => self.times(),
            30..34 => self.nested(),
            _ => self.compound(),
        }
    }

    pub(super) fn select(&mut self, in_total_order: bool) -> String {
        let from = self.from();
        let outputs =
            self.some(3, |all| if all.dice.chance(6) { all.condition(0) } else { all.any_expression(2).0 });
        let is_distinct = self.dice.chance(15);
        let (filter, list) = (self.filter(60), self.aliased(&outputs));
        let order = self.order(&list, in_total_order, |all| {
            (!is_distinct).then(|| all.any_expression(1)).map(|(text, kind)| all.collated(text, kind))
        });
        let (label, distinct) = match (is_distinct, self.scope.len()) {
            (true, _) => ("distinct", "DISTINCT "),
            (_, 1) => ("select", ""),
            _ => ("join", ""),
        };
        self.labelled(label, format!("SELECT {distinct}{} FROM {from}{filter}{order}", shown(&list)))
    }

    pub(super) fn star(&mut self) -> String {
        let (from, filter) = (self.single(), self.filter(60));
        let order = self.optional(50, |all| {
            all.statement.order = Order::Column(0);
            format!(" ORDER BY {}{}", all.dice.pick(&["k", "1"]), all.direction())
        });
        self.labelled("select *", format!("SELECT * FROM {from}{filter}{order}"))
    }

    /// Puts one table in scope, and returns it with its alias.
    pub(super) fn single(&mut self) -> String {
        let table = if self.dice.chance(4) { &self.world.view.0 } else { self.table() };
        let name = &table.name;
        let (from, qualifier) = match self.dice.below(12) {
            0..7 => (name.clone(), String::new()),
            7 => (name.clone(), format!("{name}.")),
            8 => (format!("public.{name}"), String::new()),
            9 => (format!("ONLY {}", name.to_uppercase()), String::new()),
            _ => (format!("\"{name}\" AS a"), "a.".into()),
        };
        self.scope = vec![(qualifier, table)];
        from
    }

    fn from(&mut self) -> String {
        if !self.dice.chance(25) {
            return self.single();
        }
        let tables = &self.world.tables;
        let pairs = [(0, 1), (0, 1), (1, 0), (0, 0), (0, 3), (2, 3), (3, 0), (3, 4), (0, 2), (0, 4)];
        let (left, right) = self.dice.pick(&pairs);
        let (left, right) = (&tables[left], &tables[right]);
        self.scope = vec![("a.".into(), left), ("b.".into(), right)];
        let join =
            self.dice.pick(&["JOIN", "JOIN", "JOIN", "LEFT JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"]);
        let on = match (left.key.is_like(right.key) && !self.dice.chance(12), right.key.is_number()) {
            (true, _) if self.dice.chance(20) => "USING (k)".into(),
            (true, _) => {
                format!("ON a.k = b.k{}", self.optional(30, |all| format!(" AND {}", all.condition(0))))
            }
            (false, true) => "ON a.v = b.k".into(),
            (false, false) => "ON a.v = b.v".into(),
        };
        let mut from = format!("{} a {join} {} b {on}", left.name, right.name);
        if self.dice.chance(15) {
            self.scope.push(("c.".into(), &tables[3]));
            from = format!("{from} {}JOIN {} c ON c.k = b.v", self.dice.maybe(50, "LEFT "), tables[3].name);
        }
        from
    }

    fn grouped(&mut self) -> String {
        let from = self.from();
        let groups =
            if self.dice.chance(60) { self.some(2, |all| all.any_expression(1).0) } else { Vec::new() };
        let is_shown = !self.dice.chance(15);
        let mut outputs = if is_shown { groups.clone() } else { Vec::new() };
        outputs.extend(self.some(3, Self::aggregate));
        let (list, filter) = (self.aliased(&outputs), self.filter(40));
        let by_position = is_shown && self.dice.chance(30);
        let item =
            |(at, group): (usize, &String)| if by_position { (at + 1).to_string() } else { group.clone() };
        let by = groups.iter().enumerate().map(item).collect::<Vec<_>>().join(", ");
        let by = match () {
            () if by.is_empty() => by,
            () if self.dice.chance(3) => format!(" GROUP BY ROLLUP ({by})"),
            () => format!(" GROUP BY {by}"),
        };
        let having = self.optional(25, |all| {
            format!(
                " HAVING {} {} {}",
                all.counting(),
                all.dice.pick(&[">", "<=", "="]),
                all.constant(Kind::Int)
            )
        });
        let order = self.order(&list, false, |all| Some(all.aggregate()));
        let label = if groups.is_empty() { "aggregate" } else { "group by" };
        self.labelled(label, format!("SELECT {} FROM {from}{filter}{by}{having}{order}", shown(&list)))
    }

    /// An aggregate that gives a whole number.
    fn counting(&mut self) -> String {
        let call = match self.dice.below(16) {
            0..5 => "count(*)".into(),
            5..7 => format!("count({})", self.any_expression(1).0),
            7 if self.dice.chance(50) => format!("count(DISTINCT {})", self.any_expression(0).0),
            _ => {
                let name = self.dice.pick(&["sum", "sum", "sum", "min", "max", "bit_and", "bit_or"]);
                format!("{name}({})", self.expression(Kind::Int, 1))
            }
        };
        call + &self.optional(15, |all| format!(" FILTER (WHERE {})", all.condition(0)))
    }

    fn aggregate(&mut self) -> String {
        match self.dice.below(24) {
            0..9 => self.counting(),
            9..14 => match self.any_expression(1) {
                (text, Kind::Key(Key::Uuid, _)) => format!("max({text}::text)"),
                (text, kind) => format!("{}({})", self.dice.pick(&["min", "max"]), self.collated(text, kind)),
            },
            14..18 => {
                let (name, kind) =
                    (self.dice.pick(&["avg", "sum"]), self.dice.pick(&[Kind::Int, Kind::Numeric]));
                format!("{name}({})", self.expression(kind, 1))
            }
            18 => match self.key() {
                (key, table) if table.key.is_number() => {
                    format!("{}({key})", self.dice.pick(&["sum", "avg"]))
                }
                (key, _) => format!("count({key})"),
            },
            19 | 20 => {
                format!("{}({})", self.dice.pick(&["bool_and", "bool_or", "every"]), self.condition(0))
            }
            21 | 22 => format!(
                "coalesce({}, 0) {} {}",
                self.counting(),
                self.dice.pick(&["+", "-", "*"]),
                self.counting()
            ),
            _ => format!("array_agg({0} ORDER BY {0})", self.any_expression(0).0),
        }
    }

    /// The only output depends on the sorted column, and has its name.
    fn sorted_by_source(&mut self) -> String {
        let table = self.table();
        self.scope = vec![(format!("{}.", table.name), table)];
        let (column, _) = self.any_expression(0);
        let bare = column.rsplit('.').next().unwrap();
        let output = self
            .dice
            .pick(&["#::text", "#", "md5(#::text) AS #", "# IS NULL", "ARRAY[#]"])
            .replace('#', bare);
        let (filter, by) = (self.filter(25), self.dice.pick(&[&column[..], bare]));
        self.statement.order = Order::Total;
        let order = format!(" ORDER BY {by}{}{}", self.direction(), self.limit());
        self.labelled(
            "order by a source column",
            format!("SELECT {output} FROM {}{filter}{order}", table.name),
        )
    }

    fn failing_for_some_rows(&mut self) -> String {
        let (from, filter) = (self.single(), self.filter(50));
        let output = self.dice.pick(&["10 / v", "s::int", "sum(10 / (v - 11))", "v + 2147483640"]);
        self.labelled("select that can fail", format!("SELECT {output} FROM {from}{filter}"))
    }

    pub(super) fn times(&mut self) -> String {
        let (from, condition) = (self.single(), self.clock_condition());
        let text = match self.dice.below(3) {
            0 => format!("SELECT k, {condition} FROM {from}"),
            1 => format!("SELECT count(*) FROM {from} GROUP BY seen"),
            _ => format!("SELECT count(*) FROM {from} GROUP BY {}", self.clock()),
        };
        self.labelled("select with now()", text)
    }

    fn compound(&mut self) -> String {
        let from = self.single();
        let filter =
            if self.dice.chance(50) { format!(" WHERE {}", self.key_equals()) } else { self.filter(50) };
        let inner = format!("SELECT v, s FROM {from}{filter}");
        let text = match self.dice.below(9) {
            7 => {
                format!("SELECT k, ARRAY[v, u]::text FROM {from}{filter} ORDER BY k, v, u LIMIT 3 FOR SHARE")
            }
            0 => format!("SELECT count(*), max(s) FROM ({inner}) d"),
            1 => format!("WITH d AS ({inner}) SELECT s, sum(v) FROM d GROUP BY s"),
            2 => format!("SELECT v FROM ({inner} ORDER BY 1, 2 LIMIT 2) d"),
            3 => format!(
                "SELECT v, rank() OVER (ORDER BY v), count(*) OVER (PARTITION BY k) FROM {from}{filter}"
            ),
            4 => format!("SELECT DISTINCT ON (v) v, s FROM {from}{filter} ORDER BY v, s"),
            5 => format!("{inner} FOR UPDATE"),
            6 => format!("{inner} ORDER BY v FETCH FIRST 2 ROWS WITH TIES"),
            _ => {
                let operator = self.dice.pick(&["UNION ALL", "UNION", "EXCEPT", "INTERSECT"]);
                format!("{inner} {operator} SELECT v, s FROM {}{}", self.single(), self.filter(80))
            }
        };
        self.labelled("compound select", text)
    }

    /// Some aliases hide a column, or are a keyword.
    fn aliased(&mut self, outputs: &[String]) -> Vec<(String, Option<&'static str>)> {
        const ALIASES: [[&str; 2]; 5] =
            [["o1", "k"], ["o2", "v"], ["\"O 3\"", "s"], ["o4", "\"order\""], ["o5", "count"]];
        let alias = |(output, names): (&String, [&'static str; 2])| {
            (output.clone(), self.dice.chance(30).then(|| self.dice.pick(&names)))
        };
        outputs.iter().zip(ALIASES).map(alias).collect()
    }

    /// ORDER BY with LIMIT, or an empty text. `hidden` gives an expression that need not be an output.
    fn order(
        &mut self,
        list: &[(String, Option<&str>)],
        is_required: bool,
        hidden: impl Fn(&mut Self) -> Option<String>,
    ) -> String {
        if !is_required && !self.dice.chance(65) {
            return String::new();
        }
        let output = |all: &mut Self, at: usize| {
            // A bare name means an output first: one with that alias, or a CASE that ends with that column.
            let (text, own_alias) = &list[at];
            let is_bare = text.chars().all(char::is_alphabetic);
            let is_hidden =
                is_bare && (own_alias.is_some() || list.iter().any(|(_, alias)| *alias == Some(text)));
            let name = match (all.dice.below(3), list[at].1) {
                (1, Some(alias)) => alias.to_owned(),
                (1 | 2, _) if !is_hidden => text.clone(),
                _ => (at + 1).to_string(),
            };
            name + &all.direction()
        };
        let first = self.dice.below(list.len());
        if !is_required && self.dice.chance(20) {
            self.statement.order = Order::Column(first);
            return format!(" ORDER BY {}", output(self, first));
        }
        let mut items = Vec::new();
        if self.dice.chance(40) {
            items.extend(hidden(self).map(|text| text + &self.direction()));
        }
        items.extend((0..list.len()).map(|at| output(self, (first + at) % list.len())));
        self.statement.order = Order::Total;
        format!(" ORDER BY {}{}", items.join(", "), self.limit())
    }

    fn collated(&mut self, text: String, kind: Kind) -> String {
        if kind == Kind::Text && self.dice.chance(25) { format!("{text} COLLATE \"en-x-icu\"") } else { text }
    }

    fn direction(&mut self) -> String {
        let direction = self.dice.pick(&["", "", " DESC", " DESC", " ASC"]);
        format!("{direction}{}", self.dice.pick(&["", "", "", " NULLS FIRST", " NULLS LAST"]))
    }

    fn limit(&mut self) -> String {
        let count = |all: &mut Self| match all.dice.below(10) {
            0..5 => all.dice.pick(&["1", "2", "3", "5"]).to_owned(),
            5 | 6 => all.constant(Kind::Int),
            _ => all.dice.pick(&["0", MAX, MAX, "NULL", "2147483648", "1 + 1", "'2'", "1.5"]).to_owned(),
        };
        let limit = self.optional(45, |all| match all.dice.below(10) {
            0..8 => format!(" LIMIT {}", count(all)),
            8 => format!(" FETCH FIRST ({}) ROWS ONLY", count(all)),
            _ => " LIMIT ALL".into(),
        });
        limit + &self.optional(25, |all| format!(" OFFSET {}", count(all)))
    }
}

fn shown(list: &[(String, Option<&str>)]) -> String {
    let item = |(text, alias): &(String, Option<&str>)| {
        alias.map_or(text.clone(), |name| format!("{text} AS {name}"))
    };
    list.iter().map(item).collect::<Vec<_>>().join(", ")
}
