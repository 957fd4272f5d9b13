//! Settings and the control of transactions.

use super::Grammar;
use super::expressions::TENANT;
use crate::request::{Effect, quoted};

const SETTINGS: [(&str, &[&str]); 10] = [
    ("app.tenant", &["a", "b", "B"]),
    ("app.tenant", &["a", "b", "it's"]),
    ("TimeZone", &["Asia/Tokyo", "America/New_York", "UTC", "Nowhere"]),
    ("timezone", &["Asia/Kolkata", "Europe/Dublin"]),
    ("DateStyle", &["SQL, DMY", "German", "ISO, DMY", "Postgres, MDY"]),
    ("extra_float_digits", &["0", "-3", "3"]),
    ("search_path", &["other, public", "public", "public, other"]),
    ("application_name", &["shop"]),
    ("client_min_messages", &["warning", "notice"]),
    ("standard_conforming_strings", &["on", "on", "off"]),
];
const MODES: [&str; 6] = [
    "ISOLATION LEVEL REPEATABLE READ",
    "ISOLATION LEVEL SERIALIZABLE",
    "ISOLATION LEVEL READ COMMITTED",
    "READ WRITE",
    "READ ONLY",
    "NOT DEFERRABLE",
];

impl Grammar<'_> {
    pub(super) fn startup_options(&mut self) -> &'static str {
        let options = [
            "-c TimeZone=Asia/Tokyo",
            "-c app.tenant=a --extra_float_digits=0",
            "-c DateStyle=SQL,DMY",
            "-c standard_conforming_strings=off",
            "-c default_transaction_isolation=serializable",
        ];
        if self.dice.chance(25) { self.dice.pick(&options) } else { "" }
    }

    pub(super) fn setting(&mut self) -> String {
        let (name, values) = self.dice.pick(&SETTINGS);
        let value = self.dice.pick(values);
        let written = if name == "search_path" { value.to_owned() } else { quoted(value) };
        let (label, text) = match self.dice.below(24) {
            0..6 => ("set", format!("SET {}{name} = {written}", self.dice.maybe(20, "SESSION "))),
            6..10 => ("set local", format!("SET LOCAL {name} TO {written}")),
            10..15 => {
                let call = format!("set_config('{name}', {}, {})", quoted(value), self.dice.chance(40));
                let from = self
                    .optional(20, |all| format!(" FROM {} WHERE {} LIMIT 1", all.single(), all.key_equals()));
                ("set_config", format!("SELECT {call}{from}"))
            }
            15 => ("reset", format!("RESET {name}")),
            16 => (
                "reset",
                self.dice.pick(&["RESET ALL", "SET TIME ZONE DEFAULT", "SET app.tenant TO DEFAULT"]).into(),
            ),
            17 => ("set", format!("SET TIME ZONE {}", self.dice.pick(&["'Asia/Tokyo'", "-7", "LOCAL"]))),
            18..21 => (
                "characteristics",
                format!("SET SESSION CHARACTERISTICS AS TRANSACTION {}", self.dice.pick(&MODES)),
            ),
            21 => ("set transaction", format!("SET TRANSACTION {}", self.dice.pick(&MODES))),
            22 => (
                "set constraints",
                format!("SET CONSTRAINTS ALL {}", self.dice.pick(&["DEFERRED", "IMMEDIATE"])),
            ),
            _ => (
                "deallocate",
                self.dice.pick(&["DEALLOCATE s1", "DISCARD PLANS", "DISCARD SEQUENCES"]).into(),
            ),
        };
        self.statement.fails_in_any_order = label == "set constraints";
        self.labelled(label, text)
    }

    /// Asks the session, or the shards of a table.
    pub(super) fn show(&mut self) -> String {
        self.statement.effect = Effect::Reads;
        let names =
            ["TimeZone", "DateStyle", "search_path", "transaction_isolation", "transaction_read_only"];
        let name = self.dice.pick(&names);
        let text = match self.dice.below(4) {
            0 => format!("SHOW {name}"),
            1 => format!("SELECT {TENANT}, current_setting('{name}')"),
            _ => format!("SELECT k, {TENANT}, current_setting('{name}') FROM {}", self.single()),
        };
        self.labelled("show", text)
    }

    pub(super) fn begin(&mut self) -> String {
        let word = self.dice.pick(&["BEGIN", "BEGIN", "begin work", "START TRANSACTION"]);
        let mode = self.optional(25, |all| format!(" {}", all.dice.pick(&MODES)));
        self.labelled("begin", format!("{word}{mode}"))
    }

    pub(super) fn savepoint(&mut self) -> String {
        let verb = self.dice.pick(&["SAVEPOINT", "SAVEPOINT", "SAVEPOINT", "ROLLBACK TO", "RELEASE"]);
        let name = self.dice.pick(&["a", "a", "a", "\"B b\""]);
        self.labelled("savepoint", format!("{verb} {name}"))
    }

    pub(super) fn end(&mut self) -> String {
        self.statement.effect = Effect::EndsTransaction;
        self.statement.fails_in_any_order = true;
        let word = self.dice.pick(&["COMMIT", "COMMIT", "COMMIT", "END", "ROLLBACK", "ABORT"]);
        let chain = self.dice.maybe(3, " AND CHAIN");
        self.labelled("end of transaction", format!("{word}{chain}"))
    }

    pub(super) fn mistake(&mut self) -> String {
        let mistakes = [
            "SELECT 1 / 0",
            "SELEC 1",
            "SELECT 'é', k FROM # WHERE AND",
            "SELECT missing FROM # ORDER BY k",
            "SELECT k FROM missing",
            "SELECT k, count(*) FROM #",
            "SELECT k FROM # ORDER BY 2",
            "SELECT k FROM # WHERE v = 'x'",
            "SELECT DISTINCT v FROM # ORDER BY k",
            "SELECT count(*) FROM # HAVING v > 1",
            "SELECT k FROM # ORDER BY k LIMIT -1",
            "INSERT INTO # (k, v) VALUES (@)",
            "UPDATE # SET missing = 1",
        ];
        let (mistake, table) = (self.dice.pick(&mistakes), self.table());
        let text = mistake.replace('#', &table.name).replace('@', &self.literal(table.key_kind()));
        self.labelled("mistake", text)
    }
}
