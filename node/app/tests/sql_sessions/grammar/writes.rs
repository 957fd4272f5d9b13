//! INSERT, UPDATE, DELETE, and calls of functions that change something.

use super::expressions::COLUMNS;
use super::values::Kind;
use super::{Grammar, Table};
use crate::pool::Place;

impl<'a> Grammar<'a> {
    pub(super) fn write(&mut self) -> String {
        let table = if self.dice.chance(2) { &self.world.view.0 } else { self.table() };
        self.scope = vec![(format!("{}.", table.name), table)];
        match self.dice.below(29) {
            0..11 => self.insert(table),
            11..19 => self.update(table),
            19..22 => self.delete(table),
            22 => self.update_key(table),
            23..27 => self.nested_write(),
            _ => self.write_from_query(table),
        }
    }

    /// Many rows, which seldom fail.
    pub(super) fn fill(&mut self, table: &'a Table) -> String {
        let rows = self.some(12, |all| {
            let key = all.literal(table.key_kind());
            format!("({key}, {})", COLUMNS.map(|(_, kind)| all.stored(kind)).join(", "))
        });
        self.statement.fails_in_any_order = true;
        let (name, columns) = (&table.name, COLUMNS.map(|column| column.0).join(", "));
        let text =
            format!("INSERT INTO {name} (k, {columns}) VALUES {} ON CONFLICT DO NOTHING", rows.join(", "));
        self.labelled("insert", text)
    }

    /// Writes the time of the transaction, or compares with it.
    pub(super) fn clock_write(&mut self, table: &'a Table, writes_time: bool) -> String {
        self.scope = vec![(String::new(), table)];
        self.statement.fails_in_any_order = true;
        let text = if writes_time {
            format!("UPDATE {} SET seen = {}{}", table.name, self.clock(), self.filter(30))
        } else {
            format!("DELETE FROM {} WHERE {}", table.name, self.clock_condition())
        };
        self.labelled("write with now()", text)
    }

    fn insert(&mut self, table: &'a Table) -> String {
        let mut columns = vec![("k", table.key_kind())];
        columns.extend(COLUMNS.into_iter().filter(|_| self.dice.chance(45)));
        let turn = self.dice.below(columns.len());
        columns.rotate_left(turn);
        // Without names, the values fill the first columns.
        let is_named = !self.dice.chance(12);
        if !is_named {
            columns = vec![("k", table.key_kind()), COLUMNS[0], COLUMNS[1]];
        }
        let clock = if is_named && self.has_clock && self.dice.chance(10) { self.clock() } else { "" };
        let most = self.dice.pick(&[1, 4]);
        let rows = self.some(most, |all| {
            let value = |&(name, kind)| {
                if name != "k" && all.dice.chance(5) { "DEFAULT".into() } else { all.stored(kind) }
            };
            let mut values: Vec<String> = columns.iter().map(value).collect();
            values.extend((!clock.is_empty()).then(|| clock.to_owned()));
            format!("({})", values.join(", "))
        });
        // The router may find a key outside of the list before PostgreSQL finds another fault of the row.
        let is_listed = matches!(table.place, Place::NumberList | Place::TextList);
        self.statement.fails_in_any_order = rows.len() > 1 || is_listed;
        let names = columns.iter().map(|column| column.0).chain((!clock.is_empty()).then_some("seen"));
        let names =
            if is_named { format!(" ({})", names.collect::<Vec<_>>().join(", ")) } else { String::new() };
        let conflict = match self.dice.below(20) {
            0..8 => String::new(),
            8..16 => " ON CONFLICT DO NOTHING".into(),
            16 if self.dice.chance(30) => {
                format!(" ON CONFLICT (k) DO UPDATE SET k = {}", self.stored(table.key_kind()))
            }
            _ => format!(
                " ON CONFLICT (k) DO UPDATE SET s = excluded.s, v = {}",
                self.expression(Kind::Int, 1)
            ),
        };
        let (rows, returning) = (rows.join(", "), self.returning());
        self.labelled(
            "insert",
            format!("INSERT INTO {}{names} VALUES {rows}{conflict}{returning}", table.name),
        )
    }

    fn update(&mut self, table: &'a Table) -> String {
        let first = self.dice.below(COLUMNS.len());
        let assignments: Vec<String> = (0..=self.dice.below(2))
            .map(|next| match COLUMNS[(first + next) % COLUMNS.len()] {
                (name, kind) if name != "u" && self.dice.chance(50) => {
                    format!("{name} = {}", self.expression(kind, 2))
                }
                (name, kind) => format!("{name} = {}", self.stored(kind)),
            })
            .collect();
        self.statement.fails_in_any_order = true;
        let (assignments, filter, returning) = (assignments.join(", "), self.filter(80), self.returning());
        self.labelled("update", format!("UPDATE {} SET {assignments}{filter}{returning}", table.name))
    }

    fn update_key(&mut self, table: &'a Table) -> String {
        let assignment = match self.dice.below(4) {
            0 => "k = k".into(),
            1 if table.key.is_number() => "k = k + 10".into(),
            2 => format!("(v, k) = (1, {})", self.stored(table.key_kind())),
            _ => format!("k = {}", self.stored(table.key_kind())),
        };
        self.statement.fails_in_any_order = true;
        let text = format!("UPDATE {} SET {assignment} WHERE {}", table.name, self.key_equals());
        self.labelled("update of a key", text)
    }

    fn delete(&mut self, table: &'a Table) -> String {
        self.statement.fails_in_any_order = true;
        let text = format!("DELETE FROM {}{}{}", table.name, self.filter(95), self.returning());
        self.labelled("delete", text)
    }

    fn write_from_query(&mut self, table: &'a Table) -> String {
        let (name, other) = (&table.name, self.table());
        let alike = table.key.is_like(other.key);
        let on = if alike { format!("{name}.k = o.k") } else { format!("{name}.v = o.v") };
        self.scope = vec![("o.".into(), other)];
        let (condition, other) = (self.condition(0), &other.name);
        let key = if alike { "o.k".into() } else { self.literal(table.key_kind()) };
        self.statement.fails_in_any_order = true;
        let text = match self.dice.below(5) {
            0 => format!("INSERT INTO {name} (k, v) SELECT {key}, o.v FROM {other} o WHERE {condition}"),
            1 => format!("UPDATE {name} SET s = 'b' FROM {other} o WHERE {on} AND {condition}"),
            2 => format!("DELETE FROM {name} USING {other} o WHERE {on} AND {condition}"),
            3 => format!(
                "WITH gone AS (DELETE FROM {other} o WHERE {condition} RETURNING v) SELECT sum(v) FROM gone"
            ),
            _ => format!(
                "MERGE INTO {name} USING {other} o ON {on} AND {condition} WHEN MATCHED THEN UPDATE SET v = 2"
            ),
        };
        self.labelled("write from a query", text)
    }

    fn returning(&mut self) -> String {
        self.optional(35, |all| {
            let list = if all.dice.chance(30) {
                vec!["*".into()]
            } else {
                all.some(2, |all| all.any_expression(1).0)
            };
            format!(" RETURNING {}", list.join(", "))
        })
    }

    /// A function is called once, or for some rows of a table.
    pub(super) fn call(&mut self) -> String {
        let table = self.table();
        self.scope = vec![(String::new(), table)];
        let for_rows = self.dice.chance(50);
        let number = match (for_rows && table.key.is_number(), self.dice.pick(&["11", "1"])) {
            (true, number) => (format!("k = {number}"), "k"),
            (false, number) => (
                if for_rows { format!("k = {}", self.literal(table.key_kind())) } else { String::new() },
                number,
            ),
        };
        let (label, call) = self.dice.pick(&[
            ("function", "twice(#::int)"),
            ("function that reads", "counted()"),
            ("function that writes", "changed(#::int)"),
            ("function that writes", "changed(#::int)"),
            ("sequence", "nextval('counter')"),
            ("sequence", "nextval('counter') - currval('counter')"),
            ("sequence", "setval('counter', #)"),
            ("advisory lock", "pg_try_advisory_lock(#)"),
            ("advisory lock", "pg_try_advisory_lock(#)"),
            ("advisory lock", "pg_advisory_unlock(#)"),
            ("advisory lock", "pg_advisory_unlock(#)"),
            ("advisory lock", "pg_try_advisory_xact_lock(#)"),
        ]);
        self.statement.fails_in_any_order = true;
        let from = match for_rows {
            true if number.1 != "k" && self.dice.chance(40) => format!(" FROM {}", table.name),
            true => format!(" FROM {} WHERE {}", table.name, number.0),
            false => String::new(),
        };
        self.labelled(label, format!("SELECT {}{from}", call.replace('#', number.1)))
    }
}
