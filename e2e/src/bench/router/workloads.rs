//! What applications and their migrations send, besides single rows. Each workload gives the steps of one run.

use std::fmt::Write;

/// `sharded_accounts` and `sharded_history` are sharded by a hash of `id` and `account`.
const TABLES: &str = "CREATE TABLE sharded_accounts (id int PRIMARY KEY, balance int);
    CREATE TABLE sharded_history (number bigserial, account int, note text);
    INSERT INTO sharded_accounts SELECT generate_series(1, 100000), 0";
const ACCOUNTS: usize = 100_000;
/// The tables `small_0`, `small_1` and so on.
const SMALL_TABLES: usize = 200;
const WIDE_COLUMNS: usize = 100;
const DUMPED_TABLES: usize = 100;
pub(super) const SCRIPT_RUNS: &str = "500";

pub(super) enum Step {
    /// One message of the simple protocol.
    Text(String),
    /// An unnamed statement of the extended protocol, with an array of integers as its parameter.
    WithKeys(String, Vec<i32>),
    /// `pgbench` sends this script [`SCRIPT_RUNS`] times, as unnamed statements with parameters. Unlike the client of the
    /// other steps, and like most drivers, it does not ask for a description of the statement.
    Script(String),
    /// `psql` runs the output of `pg_dump` for [`dumped_schema`]. It cannot run twice.
    Restore,
}

pub(super) struct Workload {
    pub(super) name: &'static str,
    pub(super) steps: Vec<Step>,
    /// They take the steps in turn.
    pub(super) connections: usize,
}

impl Workload {
    fn new(name: &'static str, steps: Vec<Step>) -> Self {
        Self { name, steps, connections: 1 }
    }

    fn of_texts(name: &'static str, texts: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self::new(name, texts.into_iter().map(|text| Step::Text(text.into())).collect())
    }
}

pub(super) fn all() -> Vec<Workload> {
    let updates = (1..=500).map(|id| format!("UPDATE sharded_accounts SET balance = {id} WHERE id = {id}"));
    let selects = (1..=500).map(|id| format!("SELECT balance FROM sharded_accounts WHERE id = {id}"));
    vec![
        Workload::of_texts("ddl", USUAL_DDL),
        Workload::new("restore", vec![Step::Restore]),
        Workload::of_texts("foreign_keys", foreign_keys()),
        Workload::of_texts("disable_triggers", [for_triggers("DISABLE"), for_triggers("ENABLE")]),
        Workload::of_texts("serial_insert", [serial_insert(1000)]),
        Workload::new("wide_join", vec![Step::Script(wide_join())]),
        Workload::of_texts("long_in_list", [in_list(1000)]),
        Workload { connections: 500, ..Workload::of_texts("writers_in_turn", updates) },
        Workload { connections: 500, ..Workload::of_texts("readers_in_turn", selects) },
        Workload::of_texts("set_config", WITH_TENANT),
        Workload::of_texts("bulk_update_100", [bulk_update(100)]),
        Workload::of_texts("bulk_update_1000", [bulk_update(1000)]),
        Workload::new("array_of_1000_keys", vec![select_keys(1000)]),
        Workload::new("array_of_10000_keys", vec![select_keys(10_000)]),
        Workload::of_texts("upsert_100", [upsert(100)]),
        Workload::of_texts("upsert_1000", [upsert(1000)]),
    ]
}

/// The messages that create the tables of all workloads.
pub(super) fn schema() -> [String; 3] {
    let small = repeated(0..SMALL_TABLES, ";", |number| {
        format!("CREATE TABLE small_{number} (id int PRIMARY KEY, parent int)")
    });
    let columns = repeated(0..WIDE_COLUMNS, ", ", |number| format!("attribute_{number} int"));
    let wide = format!("CREATE TABLE wide (id int PRIMARY KEY, {columns}); INSERT INTO wide VALUES (1)");
    [TABLES.to_owned(), small, wide]
}

/// Tables with a sequence, an index and a foreign key each, in the schema `dumped`.
pub(super) fn dumped_schema() -> String {
    let mut sql = "CREATE SCHEMA dumped; SET LOCAL search_path = dumped;".to_owned();
    for number in 0..DUMPED_TABLES {
        // Writing to a String cannot fail.
        let _ = write!(
            sql,
            "CREATE TABLE part_{number} (id serial PRIMARY KEY, name text, parent int REFERENCES part_{});
             CREATE INDEX ON part_{number} (name); INSERT INTO part_{number} (name) VALUES ('a');",
            number.saturating_sub(1)
        );
    }
    sql
}

const USUAL_DDL: [&str; 5] = [
    "CREATE TABLE migrated (id int PRIMARY KEY, name text)",
    "ALTER TABLE migrated ADD note text",
    "CREATE INDEX ON migrated (name)",
    "ALTER TABLE migrated RENAME note TO remark",
    "DROP TABLE migrated",
];

/// As applications with row security tell the policies their tenant.
const WITH_TENANT: [&str; 4] = [
    "BEGIN",
    "SELECT set_config('app.tenant', '7', true)",
    "SELECT balance FROM sharded_accounts WHERE id = 7",
    "COMMIT",
];

fn foreign_keys() -> Vec<String> {
    let mut steps = vec!["BEGIN".to_owned()];
    for number in 1..=100 {
        steps.push(format!("ALTER TABLE small_{number} ADD FOREIGN KEY (parent) REFERENCES small_0"));
    }
    steps.push("ROLLBACK".to_owned());
    steps
}

/// Rails sends this before and after it loads fixtures.
fn for_triggers(verb: &str) -> String {
    repeated(0..SMALL_TABLES, ";", |number| format!("ALTER TABLE small_{number} {verb} TRIGGER ALL"))
}

fn serial_insert(rows: usize) -> String {
    let values = repeated(keys(rows), ", ", |key| format!("({key}, 'note {key}')"));
    format!("INSERT INTO sharded_history (account, note) VALUES {values}")
}

/// About 6 KiB, as an ORM writes it.
fn wide_join() -> String {
    let of_table =
        |table| repeated(0..WIDE_COLUMNS, ", ", |number| format!("{table}.\"attribute_{number}\""));
    let columns = ["a", "b", "c"].map(of_table).join(", ");
    format!(
        "\\set id 1\nSELECT {columns} FROM wide a JOIN wide b USING (id) JOIN wide c USING (id) WHERE id = :id"
    )
}

fn in_list(count: usize) -> String {
    let list = repeated(keys(count), ", ", |key| key.to_string());
    format!("SELECT balance FROM sharded_accounts WHERE id IN ({list})")
}

/// As Django's `bulk_update` writes it.
fn bulk_update(rows: usize) -> String {
    let cases = repeated(keys(rows), " ", |key| format!("WHEN (id = {key}) THEN {key}"));
    let list = repeated(keys(rows), ", ", |key| key.to_string());
    format!(
        "UPDATE sharded_accounts SET balance = (CASE {cases} ELSE NULL END)::integer WHERE id IN ({list})"
    )
}

/// As Ecto and sqlx load the rows of an association.
fn select_keys(count: usize) -> Step {
    let keys = keys(count).filter_map(|key| i32::try_from(key).ok()).collect();
    Step::WithKeys("SELECT id, balance FROM sharded_accounts WHERE id = ANY ($1)".to_owned(), keys)
}

/// As Rails' `upsert_all` writes it.
fn upsert(rows: usize) -> String {
    let values = repeated(keys(rows), ", ", |key| format!("({key}, 1)"));
    format!(
        "INSERT INTO sharded_accounts (id, balance) VALUES {values} \
         ON CONFLICT (id) DO UPDATE SET balance = excluded.balance RETURNING id"
    )
}

/// Keys from all parts of `sharded_accounts`.
fn keys(count: usize) -> impl Iterator<Item = usize> {
    (1..=ACCOUNTS).step_by(ACCOUNTS / count)
}

fn repeated(numbers: impl Iterator<Item = usize>, separator: &str, text: impl Fn(usize) -> String) -> String {
    numbers.map(text).collect::<Vec<_>>().join(separator)
}
