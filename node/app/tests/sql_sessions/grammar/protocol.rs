//! Puts statements into requests, in both protocols.

use super::values::Slot;
use super::{Grammar, PREPARED, Part};
use crate::request::{Effect, Message, Order, Request, Statement};

impl Grammar<'_> {
    pub(super) fn requests(&mut self, part: Part) -> Vec<Request> {
        let tables = &self.world.tables;
        match part {
            Part::Nothing | Part::Options => Vec::new(),
            Part::Basic(at) => self.basic(at).map(|text| Request::one("create", text)).into_iter().collect(),
            Part::Table(at) => vec![Request::one("create table", self.create_table(&tables[at], ""))],
            Part::Fill(at) => vec![self.simple(|all| all.fill(&tables[at]))],
            Part::Routines => (0..4).map(|number| self.simple(|all| all.routine(number))).collect(),
            Part::View => vec![self.simple(Self::view), self.simple(Self::grouped_view)],
            Part::Definition => self.definitions(),
            Part::Prepare(at) => vec![self.prepare(at)],
            Part::Begin => vec![self.either(Self::begin)],
            Part::Savepoint => self.with_savepoint(),
            Part::End => vec![self.either(Self::end)],
            Part::Setting if self.dice.chance(50) => {
                vec![self.either(Self::setting), self.either(Self::show)]
            }
            Part::Setting => vec![self.either(Self::setting)],
            Part::Work => self.work(),
        }
    }

    fn work(&mut self) -> Vec<Request> {
        let request = match self.dice.below(64) {
            0..41 => self.either(Self::data),
            41..45 => self.batch(),
            45..49 => self.pipeline(),
            49..55 => {
                let at = self.dice.below(PREPARED.len());
                return self.execute(at).into_iter().collect();
            }
            55..59 => return self.definitions(),
            59 => return self.cursor(),
            60 if self.dice.chance(30) => return self.lock_and_unlock(),
            60 => return self.in_one_instant(),
            61 => {
                let at = self.dice.below(PREPARED.len());
                self.prepare(at)
            }
            62 if self.dice.chance(20) => {
                Request::one("discard", self.dice.pick(&["DISCARD ALL", "DEALLOCATE ALL"]))
            }
            62 => self.either(|all| {
                let text = all.dice.pick(&["", ";", " ", "/* nothing */"]);
                all.labelled("empty", text)
            }),
            _ => self.either(Self::mistake),
        };
        vec![request]
    }

    fn data(&mut self) -> String {
        match self.dice.below(32) {
            0..19 => self.read(),
            19..29 => self.write(),
            29..31 => self.call(),
            _ => self.show(),
        }
    }

    /// Runs a rule of the grammar. Returns the statement and the slots of its parameters.
    fn build(
        &mut self,
        with_parameters: bool,
        rule: impl FnOnce(&mut Self) -> String,
    ) -> (Statement, Vec<Slot>) {
        self.statement = Statement::default();
        self.slots = with_parameters.then(Vec::new);
        let text = rule(self);
        let text = match self.dice.below(32) {
            0..28 => text,
            28 => format!("/* é; /* 'nested */ */ {text}"),
            29 => format!("-- why; not\n{text}"),
            _ => format!("{text} -- why"),
        };
        (Statement { text, ..std::mem::take(&mut self.statement) }, self.slots.take().unwrap_or_default())
    }

    fn simple(&mut self, rule: impl FnOnce(&mut Self) -> String) -> Request {
        Request::Simple(vec![self.build(false, rule).0])
    }

    fn either(&mut self, rule: impl FnOnce(&mut Self) -> String) -> Request {
        if self.dice.chance(40) { Request::Extended(vec![self.unnamed(rule)]) } else { self.simple(rule) }
    }

    fn unnamed(&mut self, rule: impl FnOnce(&mut Self) -> String) -> (Statement, Vec<Message>) {
        let (statement, _) = self.build(true, rule);
        let mut messages = vec![Message::Parse("")];
        if self.dice.chance(30) {
            messages.push(Message::DescribeStatement(""));
            messages.extend(self.dice.chance(30).then_some(Message::Flush));
        }
        messages.extend(self.portal("", &statement));
        (statement, messages)
    }

    /// The messages from Bind to the last Execute.
    fn portal(&mut self, name: &'static str, statement: &Statement) -> Vec<Message> {
        let portal = "";
        // A binary array contains the OID of its items' type.
        let has_array = ["SELECT ARRAY", "array_agg"].iter().any(|word| statement.text.contains(word));
        let binary_rows = self.dice.chance(35) && !has_array;
        let mut messages = vec![Message::Bind { portal, statement: name, binary_rows }];
        // The comparison needs the names of the columns to find the one with `now()`.
        if statement.text.contains(" *") || !self.dice.chance(30) {
            messages.push(Message::DescribePortal(portal));
            messages.extend(self.dice.chance(8).then_some(Message::Flush));
        }
        let has_rows = statement.effect == Effect::Reads || statement.text.contains("RETURNING");
        // PostgreSQL refuses the second Execute of a write without rows.
        let is_update = statement.text.starts_with("UPDATE");
        if (has_rows || is_update) && self.dice.chance(20) {
            messages.push(Message::Execute { portal, rows: self.dice.pick(&[1, 2, 5]) });
            messages.extend(self.dice.chance(30).then_some(Message::Flush));
            if statement.order == Order::Total && self.dice.chance(40) {
                messages.push(Message::ClosePortal(portal));
                return messages;
            }
        }
        messages.push(Message::Execute { portal, rows: 0 });
        messages.extend(self.dice.chance(5).then_some(Message::Flush));
        messages
    }

    fn prepare(&mut self, at: usize) -> Request {
        self.has_local_times = false;
        let (statement, slots) = self.build(true, |all| if at == 0 { all.star() } else { all.data() });
        self.prepared[at] = Some((statement.clone(), slots));
        let name = PREPARED[at];
        let mut messages = vec![Message::CloseStatement(name), Message::Parse(name)];
        messages.extend(self.dice.chance(70).then_some(Message::DescribeStatement(name)));
        Request::Extended(vec![(statement, messages)])
    }

    fn execute(&mut self, at: usize) -> Option<Request> {
        let (statement, slots) = self.prepared[at].clone()?;
        self.statement = Statement { parameters: Vec::new(), ..statement };
        for slot in slots {
            self.bind(slot);
        }
        let statement = std::mem::take(&mut self.statement);
        let messages = self.portal(PREPARED[at], &statement);
        Some(Request::Extended(vec![(statement, messages)]))
    }

    /// Several statements in one Query.
    fn batch(&mut self) -> Request {
        Request::Simple(self.several(|all, rule| all.build(false, rule).0, |statement| statement))
    }

    /// Several statements before one Sync.
    fn pipeline(&mut self) -> Request {
        Request::Extended(self.several(|all, rule| all.unnamed(rule), |(statement, _)| statement))
    }

    fn several<T>(
        &mut self,
        item: impl Fn(&mut Self, fn(&mut Self) -> String) -> T,
        statement: impl Fn(&T) -> &Statement,
    ) -> Vec<T> {
        let mut items = Vec::new();
        let mut is_open = false;
        for _ in 0..2 + self.dice.below(3) {
            let rule: fn(&mut Self) -> String = match self.dice.below(20) {
                0..7 => Self::data,
                7..12 => Self::write,
                12..15 => Self::setting,
                15 => Self::mistake,
                16 | 17 => Self::begin,
                18 => Self::savepoint,
                _ => Self::end,
            };
            items.push(item(self, rule));
            let last = statement(&items[items.len() - 1]);
            is_open |= last.label == "begin";
            if last.effect == Effect::EndsTransaction {
                // In PostgreSQL, all transactions of one Query have the same `now()`. SQL does not require that.
                (self.has_clock, is_open) = (false, false);
                if self.world.has_clock_default {
                    break;
                }
            }
        }
        if is_open {
            items.push(item(self, Self::end));
        }
        items
    }

    fn definitions(&mut self) -> Vec<Request> {
        let (label, texts) = self.definition();
        let statement = |text| Statement { fails_in_any_order: true, ..Statement::new(label, text) };
        let statements = texts.into_iter().map(statement);
        match self.dice.below(8) {
            0..6 => statements.map(|statement| Request::Simple(vec![statement])).collect(),
            6 => vec![Request::Simple(statements.collect())],
            _ => {
                let call = |statement| {
                    let messages = [vec![Message::Parse("")], self.portal("", &statement)].concat();
                    Request::Extended(vec![(statement, messages)])
                };
                statements.map(call).collect()
            }
        }
    }

    fn with_savepoint(&mut self) -> Vec<Request> {
        if self.dice.chance(25) {
            return vec![self.either(Self::savepoint)];
        }
        let mut requests = vec![Request::one("savepoint", "SAVEPOINT a")];
        requests.extend(self.some(2, |all| match all.dice.below(4) {
            0 | 1 => all.either(Self::write),
            2 => all.either(Self::setting),
            _ => all.either(Self::mistake),
        }));
        requests.push(Request::one(
            "savepoint",
            self.dice.pick(&["ROLLBACK TO a", "ROLLBACK TO a", "RELEASE a"]),
        ));
        requests
    }

    /// A portal that is read in parts, while its transaction writes.
    fn cursor(&mut self) -> Vec<Request> {
        let portal = "cursor";
        let (statement, _) = self.build(true, |all| all.select(true));
        let fetch = |rows| Message::Execute { portal, rows };
        let bind = Message::Bind { portal, statement: "", binary_rows: self.dice.chance(30) };
        let with = |messages| Request::Extended(vec![(statement.clone(), messages)]);
        vec![
            Request::one("begin", "BEGIN"),
            with(vec![Message::Parse(""), bind, fetch(1)]),
            self.either(Self::write),
            with(vec![Message::DescribePortal(portal), fetch(2)]),
            with(vec![fetch(0), Message::ClosePortal(portal)]),
            self.either(Self::end),
        ]
    }

    /// A lock that was taken for a row is the same lock without the row.
    fn lock_and_unlock(&mut self) -> Vec<Request> {
        let (from, number) = (self.single(), self.dice.pick(&[1, 11]));
        let lock = format!("SELECT pg_try_advisory_lock({number}) FROM {from} WHERE {}", self.key_equals());
        let unlock = format!("SELECT pg_advisory_unlock({number})");
        [lock, unlock].map(|text| self.either(|all| all.labelled("advisory lock", text))).into()
    }

    /// A transaction has one `now()`, on all shards.
    fn in_one_instant(&mut self) -> Vec<Request> {
        let table = self.table();
        vec![
            self.either(Self::begin),
            self.either(|all| all.clock_write(table, true)),
            self.either(|all| if all.dice.chance(40) { all.times() } else { all.clock_write(table, false) }),
            self.either(Self::end),
        ]
    }
}
