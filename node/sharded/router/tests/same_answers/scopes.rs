//! Generated queries whose names are unqualified, shadowed and renamed, in nested joins of every form.
//!
//! The generator knows the rules of scope only roughly. PostgreSQL decides which of its statements are valid.

use crate::nested::{compare_generated, seeded};

/// `customer` is the key of the first two, `id` that of the next two. Then come a reference table and an unsharded one.
const TABLES: [(&str, [&str; 2]); 6] = [
    ("orders", ["customer", "a"]),
    ("items", ["b", "customer"]),
    ("tickets", ["id", "c0"]),
    ("data", ["id", "b"]),
    ("countries", ["id", "customer"]),
    ("plain", ["a", "id"]),
];
const COLUMNS: [&str; 8] = ["id", "customer", "id", "customer", "a", "b", "c0", "quartet_0"];
const ALIASES: [&str; 9] = ["p", "q", "r", "s", "t", "u", "a", "orders", "tickets"];
const JOINS: [&str; 6] = ["JOIN", "JOIN", "JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"];
const VALUES: [&str; 7] =
    ["#", "#", "#", "#::int8", "12 - #", "CASE WHEN # < 3 THEN 11 ELSE # END", "#::text"];

/// Columns with the aliases of their relations.
type Names = Vec<(&'static str, &'static str)>;

struct Generator(fastrand::Rng);

impl Generator {
    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.0.usize(..items.len())]
    }

    /// A column of `from`, mostly a key. It is mostly unqualified if only one of `visible` has its name.
    fn column(&mut self, from: &Names, visible: &Names) -> String {
        let first = self.pick(from);
        let (alias, name) = if COLUMNS[..2].contains(&first.1) { first } else { self.pick(from) };
        let is_unique = visible.iter().filter(|it| it.1 == name).count() <= 1;
        if self.0.u8(..10) < if is_unique { 8 } else { 1 } { name.into() } else { format!("{alias}.{name}") }
    }

    fn item(&mut self, depth: u8, before: &Names, outer: &Names) -> (String, Names) {
        let ((table, columns), alias) =
            (TABLES[self.pick(&[0, 0, 1, 2, 2, 3, 4, 4, 5])], self.pick(&ALIASES));
        let (new, all) = ([self.pick(&COLUMNS), self.pick(&COLUMNS)], [&before[..], outer].concat());
        let (text, alias, columns) = match self.0.u8(..if depth == 0 { 10 } else { 22 }) {
            0..3 => (table.into(), table, columns),
            3 => (format!("{table} {alias} ({}, {})", columns[1], columns[0]), alias, columns),
            4 if self.0.bool() => {
                (format!("(VALUES (2, 9), (2, 10)) {alias} ({})", new.join(", ")), alias, new)
            }
            4 => (format!("unnest(ARRAY[2, 9]) WITH ORDINALITY {alias} ({})", new.join(", ")), alias, new),
            5..10 => (format!("{table} {alias}"), alias, columns),
            10 => (format!("({}) {alias}", self.query(depth - 1, outer, Some(new))), alias, new),
            11 => (format!("LATERAL ({}) {alias}", self.query(depth - 1, &all, Some(new))), alias, new),
            12 => {
                let (inner, names) = self.item(depth - 1, &Names::new(), outer);
                (
                    format!("(SELECT * FROM {inner}) {alias}"),
                    alias,
                    [self.pick(&names).1, self.pick(&names).1],
                )
            }
            _ => return self.join(depth - 1, before, outer),
        };
        (text, columns.map(|name| (alias, name)).into())
    }

    fn join(&mut self, depth: u8, before: &Names, outer: &Names) -> (String, Names) {
        let (left, first) = self.item(depth, before, outer);
        let (right, second) = self.item(depth, &[&before[..], &first].concat(), outer);
        let (join, alias, mut names) =
            (self.pick(&JOINS), self.pick(&ALIASES), [&first[..], &second].concat());
        let common = first.iter().map(|it| it.1).find(|name| second.iter().any(|it| it.1 == *name));
        let text = match (self.0.u8(..12), common) {
            (0, _) => format!("{left} CROSS JOIN {right}"),
            (form @ 1..6, Some(name)) => {
                let kept = if form == 1 { alias } else { names.iter().find(|it| it.1 == name).unwrap().0 };
                names.retain(|it| it.1 != name);
                names.insert(0, (kept, name));
                match form {
                    1 => format!("{left} {join} {right} USING ({name}) AS {alias}"),
                    2 => format!("{left} NATURAL {join} {right}"),
                    _ => format!("{left} {join} {right} USING ({name})"),
                }
            }
            (form, _) => {
                let more = if form > 8 { self.condition(0, &names, outer) } else { "true".into() };
                format!(
                    "{left} {join} {right} ON {} = {} AND {more}",
                    self.column(&first, &names),
                    self.column(&second, &names)
                )
            }
        };
        let renamed = match self.0.u8(..10) {
            0 => String::new(),
            1 => {
                names[0].1 = self.pick(&COLUMNS);
                format!("({})", names[0].1)
            }
            _ => return (format!("({text})"), names),
        };
        (format!("({text}) {alias} {renamed}"), names.iter().map(|it| (alias, it.1)).collect())
    }

    fn condition(&mut self, depth: u8, own: &Names, outer: &Names) -> String {
        let (column, key, all) =
            (self.column(own, own), self.pick(&[1, 2, 9, 10]), [&own[..], outer].concat());
        match self.0.u8(..if depth == 0 { 9 } else { 12 }) {
            0..3 if !outer.is_empty() => format!("{column} = {}", self.column(outer, &all)),
            0..5 => format!("{column} = {key}"),
            5 => format!("{column} = {}", self.column(own, own)),
            6 => format!("({column} = {key} OR {} IS NULL)", self.column(own, own)),
            7 | 8 => "true".into(),
            9 => format!("{} EXISTS ({})", self.pick(&["", "NOT"]), self.query(depth - 1, &all, None)),
            10 => {
                format!("{column} IN (SELECT a FROM ({}) q)", self.query(depth - 1, &all, Some(["a", "b"])))
            }
            _ => format!("{column} = {}", self.scalar(&all)),
        }
    }

    fn scalar(&mut self, outer: &Names) -> String {
        let (from, own) = self.item(0, &Names::new(), outer);
        format!(
            "(SELECT max({}) FROM {from} WHERE {})",
            self.column(&own, &own),
            self.condition(0, &own, outer)
        )
    }

    /// A query with two outputs. Without `names` for them, they can be texts, and the rows are in a total order.
    fn query(&mut self, depth: u8, outer: &Names, names: Option<[&str; 2]>) -> String {
        let (mut from, mut own) = (Vec::new(), Names::new());
        for at in (0..self.pick(&[1, 1, 2])).rev() {
            let (item, more) = self.item(depth.saturating_sub(at), &own, outer);
            from.push(item);
            own.extend(more);
        }
        let from = format!("FROM {} WHERE {}", from.join(", "), self.condition(depth, &own, outer));
        let first = if self.0.u8(..10) == 0 { self.scalar(&own) } else { self.column(&own, &own) };
        let (second, value) = (
            self.column(&own, &own),
            self.pick(&VALUES[..VALUES.len() - usize::from(names.is_some())]).replace('#', &first),
        );
        let chosen = names.unwrap_or([self.pick(&COLUMNS), self.pick(&COLUMNS)]);
        let [one, other] = chosen.map(|name| {
            if names.is_some() || self.0.u8(..3) > 0 { format!("AS {name}") } else { String::new() }
        });
        let by = self.pick(&[&first[..], &first, &value, chosen[0], "1"]);
        let query = match self.0.u8(..8) {
            0 => format!("SELECT DISTINCT {value} {one}, {second} {other} {from}"),
            1 => {
                return format!(
                    "SELECT DISTINCT ON ({by}) {value} {one}, {second} {other} {from} ORDER BY {by}, 1, 2"
                );
            }
            2 => return format!("SELECT count(*) {one}, min({second}) {other} {from}"),
            3..6 => format!(
                "SELECT {value} {one}, count(*) {other} {from} GROUP BY {}",
                self.pick(&[&first[..], by])
            ),
            _ => format!("SELECT {value} {one}, {second} {other} {from}"),
        };
        if names.is_some() && self.0.u8(..3) > 0 {
            return query;
        }
        format!("{query} ORDER BY {by} {}, 1, 2 {}", self.pick(&["", "DESC"]), self.pick(&["", "LIMIT 3"]))
    }

    fn statement(&mut self) -> String {
        let (depth, none, (table, columns)) =
            (self.pick(&[0, 1, 1, 1, 1, 2]), Names::new(), self.pick(&TABLES));
        match self.0.u8(..12) {
            0 => {
                let ((from, own), target) = (self.item(depth, &none, &none), columns.map(|it| (table, it)));
                let own = [&target[..], &own].concat();
                let link = format!("{} = {}", self.column(&target.into(), &own), self.column(&own, &own));
                format!(
                    "DELETE FROM {table} USING {from} WHERE {link} AND {}; TABLE {table} ORDER BY 1, 2",
                    self.condition(1, &own, &none)
                )
            }
            1 => format!(
                "WITH {table} AS ({}) {}",
                self.query(0, &none, Some(columns)),
                self.query(depth, &none, None)
            ),
            // All groups of a table, so that a wrong order shows.
            2 => {
                let (from, own) = self.item(0, &none, &none);
                let (column, name) = (self.column(&own, &own), self.pick(&COLUMNS));
                let value = self.pick(&VALUES[3..]).replace('#', &column);
                format!(
                    "SELECT {value} AS {name}, count(*) FROM {from} GROUP BY {column} ORDER BY {column}, 2"
                )
            }
            _ => self.query(depth, &none, None),
        }
    }
}

#[test]
fn generated_names_mean_what_they_mean_on_one_server() {
    let mut generator = Generator(seeded());
    let tables = TABLES.map(|(name, [first, second])| {
        let rows = [1, 2, 3, 7, 9, 10, 2]
            .map(|key| format!("({key}, {})", generator.pick(&["1", "2", "7", "9", "10", "NULL"])));
        format!(
            "CREATE TABLE {name} ({first} int, {second} int); INSERT INTO {name} VALUES {};",
            rows.join(", ")
        )
    });
    compare_generated(&tables.concat(), true, || generator.statement());
}
