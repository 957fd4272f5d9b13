//! DDL. In each table, the key stays the first column, and only the column `x` is dropped.

use super::expressions::{COLUMNS, TENANT};
use super::values::Kind;
use super::{Grammar, Table};
use crate::compare::INVOICE;
use crate::pool::{NUMBERS, Place, WORDS};
use crate::request::quoted;
use crate::tables::RENAMED;

/// Types are created only here, outside of transactions, so that another connection can look up their names.
pub(crate) const BASICS: [&str; 8] = [
    // It fails, and uses up OIDs on the shards that run it.
    "CREATE TABLE bad (k int PRIMARY KEY, CHECK (missing > 0))",
    "CREATE TYPE mood AS ENUM ('sad', 'ok', 'happy')",
    "CREATE DOMAIN small AS int CHECK (VALUE < 40)",
    "CREATE SEQUENCE invoices",
    "CREATE SEQUENCE counter",
    "CREATE SEQUENCE keys",
    "CREATE TABLE audit (what text, v int)",
    "CREATE SCHEMA other",
];

impl<'a> Grammar<'a> {
    pub(super) fn basic(&mut self, number: usize) -> Option<&'static str> {
        (number > 0 || self.dice.chance(30)).then_some(BASICS[number])
    }

    pub(super) fn create_table(&mut self, table: &Table, schema: &str) -> String {
        let listed = match table.place {
            Place::NumberList => NUMBERS.map(|number| number.to_string()).join(", "),
            Place::TextList => WORDS.map(quoted).join(", "),
            _ => String::new(),
        };
        let check = if listed.is_empty() { listed } else { format!(" CHECK (k IN ({listed}))") };
        let key =
            self.dice.pick(&["", " NOT NULL", " PRIMARY KEY", " PRIMARY KEY", " PRIMARY KEY", " UNIQUE"]);
        let key = if table.place.is_sharded() { key } else { " PRIMARY KEY" };
        let v = self.dice.pick(&["int", "int", "int DEFAULT 3", "small", "bigint", "int CHECK (v < 30)"]);
        let s = self.dice.pick(&["text", "text", "text DEFAULT 'a'", "varchar"]);
        let has_clock = self.world.has_clock_default && table.place != Place::Reference;
        let seen = if has_clock { self.dice.maybe(60, " DEFAULT now()") } else { "" };
        let invoice = invoice();
        let x = self.dice.pick(&[
            "int",
            "int DEFAULT 5",
            "text DEFAULT 'x'",
            &invoice,
            "int GENERATED ALWAYS AS (u * 2) STORED",
        ]);
        format!(
            "CREATE TABLE {schema}{} (k {}{key}{check}, v {v}, s {s}, u int, n numeric(8,2), at timestamptz, m mood, \
             f float8, seen timestamptz{seen}, x {x})",
            table.name,
            table.key.sql(),
        )
    }

    pub(super) fn routine(&mut self, number: usize) -> String {
        let (table, replace) = (self.any_table(), "CREATE OR REPLACE FUNCTION");
        let name = &table.name;
        let text = match (number, self.dice.below(4)) {
            (0, _) => format!("{replace} twice(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1 * 2'"),
            (1, 0..3) => format!(
                "{replace} counted() RETURNS bigint STABLE LANGUAGE sql AS 'SELECT count(*) FROM {name}'"
            ),
            (1, _) => format!(
                "{replace} counted() RETURNS bigint LANGUAGE plpgsql AS $$DECLARE c bigint; BEGIN \
                 EXECUTE 'SELECT count(*) FROM {}' || '{}' INTO c; RETURN c; END$$",
                &name[..2],
                &name[2..],
            ),
            (3, _) => {
                "CREATE OR REPLACE PROCEDURE noted(a int) LANGUAGE sql AS 'INSERT INTO audit (v) VALUES (a)'"
                    .into()
            }
            (_, choice) => {
                let body = match choice {
                    0 | 1 => format!("UPDATE {name} SET v = v + a"),
                    2 => format!("INSERT INTO {name} (k, v) VALUES ({}, a)", self.literal(table.key_kind())),
                    _ => format!("DELETE FROM {name} WHERE v = a"),
                };
                format!(
                    "{replace} changed(a int) RETURNS int LANGUAGE plpgsql AS $$BEGIN {body}; RETURN a; END$$"
                )
            }
        };
        self.labelled("create function", text)
    }

    pub(super) fn view(&mut self) -> String {
        let table = &self.world.tables[self.world.view.1];
        self.scope = vec![(String::new(), table)];
        let columns = COLUMNS.map(|column| column.0).join(", ");
        let filter = self.optional(50, |all| format!(" WHERE {}", all.condition(0)));
        let text =
            format!("CREATE OR REPLACE VIEW shown AS SELECT k, {columns}, seen FROM {}{filter}", table.name);
        self.labelled("create view", text)
    }

    pub(super) fn grouped_view(&mut self) -> String {
        let name = &self.table().name;
        let text =
            format!("CREATE OR REPLACE VIEW totals AS SELECT s, sum(u) AS total FROM {name} GROUP BY s");
        self.labelled("create view", text)
    }

    /// One change of the schema, which can take several statements.
    pub(super) fn definition(&mut self) -> (&'static str, Vec<String>) {
        let table = self.table();
        self.scope = vec![(String::new(), table)];
        let (label, templates) = match self.dice.below(38) {
            0..5 => ("column", self.column_change(table)),
            5..9 => ("constraint", vec![format!("ALTER TABLE # ADD {}", self.constraint(table))]),
            9..12 => ("index", vec![self.index()]),
            12..19 => ("trigger", self.trigger(table)),
            19..22 => ("policy", self.policy()),
            22..24 => ("change of a key", vec![self.key_change(table)]),
            24..26 => ("rename", self.rename(table)),
            26 => {
                let drop = format!("DROP TABLE IF EXISTS #{}", self.dice.maybe(70, " CASCADE"));
                ("drop table", vec![drop, self.create_table(table, ""), self.fill(table)])
            }
            27 => {
                let key = self.literal(table.key_kind());
                let insert = format!("INSERT INTO other.# (k) VALUES ({key})");
                ("table in another schema", vec![self.create_table(table, "other."), insert])
            }
            28..31 => ("temporary table", self.with_temporary_table()),
            31..34 if table.key.is_number() => ("generated key", self.generated_key()),
            _ => ("other DDL", vec![self.dice.pick(OTHER).into()]),
        };
        (label, templates.iter().map(|template| template.replace('#', &table.name)).collect())
    }

    /// An INSERT that fails may use up more values on shards, so each begins at a known one.
    fn generated_key(&mut self) -> Vec<String> {
        let define = self.dice.pick(&[
            "ALTER k SET DEFAULT nextval('keys')",
"ALTER k DROP IDENTITY IF EXISTS, ALTER k SET NOT NULL, ALTER k ADD GENERATED BY DEFAULT AS IDENTITY",
        ]);
        let rows = self.dice.pick(&[
            "DEFAULT VALUES",
            "(k, s) VALUES (DEFAULT, 'a'), (12, 'b'), (DEFAULT, NULL)",
            "(v) SELECT * FROM unnest('{3,1,2}'::int[])",
        ]);
        let start = self.dice.pick(&[1, 8, 18]);
        let all =
            "setval('keys', @), setval(pg_get_serial_sequence('#', 'k'), @)".replace('@', &start.to_string());
        vec![
            format!("ALTER TABLE # {define}"),
            format!("SELECT {all}"),
            format!("INSERT INTO # {rows} ON CONFLICT DO NOTHING RETURNING k, v"),
        ]
    }

    fn any_table(&mut self) -> &'a Table {
        &self.world.tables[self.dice.pick(&[3, 3, 4, 0, 2])]
    }

    fn column_change(&mut self, table: &Table) -> Vec<String> {
        let invoice = invoice();
        let added =
            self.dice.pick(&["text DEFAULT 'new'", "int", "mood DEFAULT 'ok'", "int NOT NULL", &invoice]);
        let name = self.dice.pick(&["x", "y"]);
        let changes = match self.dice.below(9) {
            0..3 => vec!["DROP COLUMN IF EXISTS x".into(), format!("ADD COLUMN {name} {added}")],
            3 => vec![format!("DROP COLUMN IF EXISTS x, ADD COLUMN IF NOT EXISTS {name} {added}")],
            4 => vec!["RENAME COLUMN x TO y".into()],
            5 => vec![format!("ALTER v TYPE bigint{}", self.dice.maybe(50, " USING v + 1"))],
            6 => vec![format!("ALTER {} SET NOT NULL", self.dice.pick(&["v", "s", "k"]))],
            7 => vec![format!("ALTER s SET DEFAULT {}", self.dice.pick(&["'b'", TENANT]))],
            _ => vec![format!("ALTER k SET DEFAULT {}", self.literal(table.key_kind()))],
        };
        let mut all: Vec<String> = changes.iter().map(|change| format!("ALTER TABLE # {change}")).collect();
        if all[0].contains("k SET DEFAULT") {
            all.push("INSERT INTO # (k, v) VALUES (DEFAULT, 1)".into());
        }
        all
    }

    fn constraint(&mut self, table: &Table) -> String {
        let deferred = self.dice.pick(&["", "", " DEFERRABLE", " DEFERRABLE INITIALLY DEFERRED"]);
        let not_valid = self.dice.maybe(70, " NOT VALID");
        match self.dice.below(8) {
            0 => format!("CHECK (v <> {}){not_valid}", self.literal(Kind::Int)),
            1..3 => format!("UNIQUE ({}){deferred}", self.dice.pick(&["k, u", "u, k", "k", "u"])),
            _ => {
                let target = &self.world.tables[self.dice.pick(&[1, 1, 3, 3, 4, 0, 2])];
                let column = if target.key.is_like(table.key) && !self.dice.chance(25) { "k" } else { "u" };
                let action =
                    self.dice.pick(&["", " ON DELETE CASCADE", " ON DELETE CASCADE ON UPDATE CASCADE"]);
                format!("FOREIGN KEY ({column}) REFERENCES {} (k){action}{deferred}{not_valid}", target.name)
            }
        }
    }

    fn index(&mut self) -> String {
        let (unique, concurrently) = (self.dice.maybe(60, "UNIQUE "), self.dice.maybe(35, "CONCURRENTLY "));
        let on =
            self.dice.pick(&["(k, u)", "(u)", "(k) WHERE u > 2", "(u) INCLUDE (k)", "(lower(k::text), u)"]);
        format!("CREATE {unique}INDEX {concurrently}ON # {on}")
    }

    fn trigger(&mut self, table: &Table) -> Vec<String> {
        const BEFORE: &str = "TRIGGER @ BEFORE INSERT OR UPDATE ON # FOR EACH ROW";
        const AFTER: &str = "TRIGGER @ AFTER INSERT OR UPDATE OR DELETE ON # FOR EACH ROW";
        const ONCE: &str = "TRIGGER @ AFTER INSERT OR UPDATE OR DELETE ON # FOR EACH STATEMENT";
        const DEFERRED: &str =
            "CONSTRAINT TRIGGER @ AFTER INSERT OR UPDATE ON # INITIALLY DEFERRED FOR EACH ROW";
        let tables = &self.world.tables;
        let choice = self.dice.below(10);
        let (when, body) = match choice {
            0 => (BEFORE, "NEW.s := upper(NEW.s)".into()),
            1 => (BEFORE, "IF NEW.v = 2 THEN RETURN NULL; END IF".into()),
            2 => (
                self.dice.pick(&[AFTER, DEFERRED]),
                "IF NEW.v IN (7, 11) THEN RAISE 'not this'; END IF".into(),
            ),
            3 => (self.dice.pick(&[AFTER, ONCE, DEFERRED]), "RAISE NOTICE 'fired by %', TG_LEVEL".into()),
            4 | 5 => {
                (BEFORE, format!("IF NEW.v > 1 THEN NEW.k := {}; END IF", self.literal(table.key_kind())))
            }
            6 if table.place.is_sharded() => (AFTER, format!("UPDATE {} SET v = v + 1", tables[3].name)),
            7 if table.name == tables[0].name => {
                let key = if self.dice.chance(40) { self.literal(table.key_kind()) } else { "NEW.k".into() };
                let insert =
                    format!("INSERT INTO {} (k) VALUES ({key}) ON CONFLICT DO NOTHING", tables[1].name);
                ("TRIGGER @ AFTER INSERT ON # FOR EACH ROW", insert)
            }
            _ => (
                self.dice.pick(&[AFTER, AFTER, ONCE, DEFERRED]),
                "INSERT INTO public.audit VALUES (TG_OP, NEW.v)".into(),
            ),
        };
        let name = format!("#_trigger{choice}");
        vec![
            format!(
                "CREATE OR REPLACE FUNCTION {name}() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN {body}; RETURN NEW; END$$"
            ),
            format!("CREATE {} EXECUTE FUNCTION {name}()", when.replace('@', &name)),
        ]
    }

    fn policy(&mut self) -> Vec<String> {
        let (operator, check) =
            (self.dice.pick(&["IS DISTINCT FROM", "=", ">="]), self.dice.maybe(70, " WITH CHECK (true)"));
        vec![
            format!("CREATE POLICY tenant ON # USING (s {operator} {TENANT}){check}"),
            "ALTER TABLE # ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY".into(),
        ]
    }

    fn key_change(&mut self, table: &Table) -> String {
        let change = match (table.key.is_number(), table.place) {
            (true, Place::Hash) => self.dice.pick(&["bigint", "bigint USING k + 100", "text", "numeric"]),
            (true, _) => self.dice.pick(&["bigint", "bigint USING k + 100", "int USING -k", "smallint"]),
            (false, _) => self.dice.pick(&["text", "text USING upper(k::text)", "char(40)", "varchar"]),
        };
        format!("ALTER TABLE # ALTER k TYPE {change}")
    }

    fn rename(&mut self, table: &'a Table) -> Vec<String> {
        let old = format!("#{RENAMED}");
        let (away, read) = (format!("ALTER TABLE # RENAME TO {old}"), format!("SELECT k, v FROM {old}"));
        match self.dice.below(8) {
            0 => vec![away, read],
            1..4 => {
                vec![away, read, format!("UPDATE {old} SET v = 1"), format!("ALTER TABLE {old} RENAME TO #")]
            }
            4 => vec![away, self.create_table(table, ""), self.fill(table)],
            5 => vec!["ALTER TABLE # RENAME k TO id".into(), "ALTER TABLE # RENAME id TO k".into()],
            6 => vec!["ALTER TABLE # SET SCHEMA other".into(), "SELECT k FROM other.#".into()],
            // Renames the table to a name in the spec, with a rule that does not fit the rows.
            _ => vec![format!("ALTER TABLE # RENAME TO {}", Place::Hash.name(4))],
        }
    }
}

fn invoice() -> String {
    format!("text DEFAULT '{INVOICE}' || nextval('invoices')")
}

const OTHER: &[&str] = &[
    "TRUNCATE #",
    "TRUNCATE # CASCADE",
    "ANALYZE #",
    "VACUUM #",
    "REINDEX TABLE #",
    "LOCK #",
    "DO $$BEGIN ALTER TABLE # ADD y int; EXCEPTION WHEN duplicate_column THEN NULL; END$$",
    "DROP INDEX CONCURRENTLY IF EXISTS #_k_u_idx",
    "COMMENT ON TABLE # IS 'a; b'",
    "GRANT SELECT ON # TO PUBLIC",
    "DROP TABLE IF EXISTS missing",
    "CREATE TABLE IF NOT EXISTS audit (what text, v int)",
    "ALTER TYPE mood ADD VALUE IF NOT EXISTS 'fine' BEFORE 'ok'",
    "ALTER DOMAIN small ADD CHECK (VALUE <> 12)",
    "ALTER SEQUENCE counter RESTART WITH 50",
    "ALTER TABLE # DISABLE TRIGGER USER",
    "ALTER TABLE # DROP CONSTRAINT IF EXISTS #_pkey CASCADE",
    "DROP POLICY IF EXISTS tenant ON #",
    "DROP VIEW IF EXISTS shown",
    "CREATE TABLE copied AS SELECT k, v FROM #",
];
