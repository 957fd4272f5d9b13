//! The steps of a session. They leave out the waits that the manual names: a transaction keeps to one tenant's shard.

use fastrand::Rng;

use crate::batches::call;
use crate::request::Request;

pub(super) const TABLES: [&str; 3] = ["range1", "range2", "plain"];
/// The keys 1 and 2 are on shard 0, and 11 and 12 on shard 1.
pub(super) const SCHEMA: &str = "CREATE TABLE range1 (k int PRIMARY KEY, v int); \
    CREATE TABLE range2 (id serial, k int, v int); CREATE TABLE plain (k int PRIMARY KEY, v int); \
    INSERT INTO range1 VALUES (1, 0), (2, 0), (11, 0), (12, 0); INSERT INTO plain TABLE range1";

/// `$1` is a key, and `@` a number that is used only once.
const FOR_ONE_KEY: [&str; 9] = [
    "SELECT v FROM range1 WHERE k = $1",
    "SELECT v FROM range1 WHERE k = $1 FOR UPDATE",
    "UPDATE range1 SET v = v + @ WHERE k = $1",
    "INSERT INTO range1 VALUES ($1, 0) ON CONFLICT (k) DO UPDATE SET v = range1.v + @",
    "SELECT count(*) FROM range2 WHERE k = $1",
    "INSERT INTO range2 (k, v) VALUES ($1, @)",
    "DELETE FROM range2 WHERE k = $1",
    "SELECT v FROM plain WHERE k = $1",
    "UPDATE plain SET v = v + @ WHERE k = $1",
];
const READS_OF_ALL: [&str; 3] = [
    "SELECT sum(v) FROM range1",
    "SELECT k, v FROM range2 ORDER BY k, v",
    "SELECT sum(range1.v + plain.v) FROM range1 JOIN plain USING (k)",
];
/// `#` is a table.
const MIGRATIONS: [&str; 6] = [
    "ALTER TABLE # ADD added@ int DEFAULT @",
    "ALTER TABLE # ALTER v SET DEFAULT @",
    "CREATE INDEX index@ ON # (v)",
    "REINDEX TABLE #",
    "LOCK # IN SHARE MODE",
    "LOCK #",
];
const TOO_SLOW: &str =
    "SET LOCAL statement_timeout = 200; SELECT FROM range1 WHERE k = $1 AND pg_sleep(600) IS NULL";

pub(super) struct Step {
    pub(super) request: Request,
    /// The same with a short `lock_timeout`, if it is to have one.
    pub(super) with_lock_timeout: Option<Request>,
    /// It fails after some time, whether it waits or not.
    pub(super) ends_itself: bool,
}

#[derive(Clone, Copy)]
pub(super) enum Role {
    Idle,
    /// A tenant's transaction, with the first of its two keys.
    Tenant(usize),
    Migration,
}

impl Step {
    pub(super) fn plain(sql: &str) -> Self {
        Self { request: Request::one("", sql), with_lock_timeout: None, ends_itself: false }
    }

    /// In any protocol, or with a timeout.
    fn varied(sql: &str, key: usize, random: &mut Rng) -> Self {
        let inlined = sql.replace("$1", &key.to_string());
        match random.usize(..6) {
            0 | 1 if sql.contains("$1") => {
                Self { request: Request::Extended(vec![call("", sql, &key.to_string())]), ..Self::plain("") }
            }
            2 => {
                let limited = |timeout| {
                    format!("SET LOCAL lock_timeout = {timeout}; {inlined}; SET LOCAL lock_timeout = 0")
                };
                Self { with_lock_timeout: Some(Request::one("", limited(50))), ..Self::plain(&limited(0)) }
            }
            _ => Self::plain(&inlined),
        }
    }
}

impl Role {
    pub(super) fn next(&mut self, random: &mut Rng, has_failed: bool, number: usize) -> Step {
        let tenant = if let Self::Tenant(first) = *self { first } else { 1 + 10 * random.usize(..2) };
        let key = tenant + random.usize(..2);
        let mut choose = |texts: &[&str]| {
            let sql = random.choice(texts).unwrap().replace('@', &number.to_string());
            sql.replace('#', random.choice(TABLES).unwrap())
        };
        let (for_key, read, migration) = (choose(&FOR_ONE_KEY), choose(&READS_OF_ALL), choose(&MIGRATIONS));

        let (role, sql) = match (*self, random.usize(..20)) {
            (Self::Idle, 0..=8) => (Self::Tenant(tenant), "BEGIN"),
            (Self::Idle, 9..=10) => (Self::Tenant(tenant), "BEGIN ISOLATION LEVEL REPEATABLE READ"),
            (Self::Idle, 11..=14) => (Self::Migration, "BEGIN"),
            (Self::Idle, 15..=16) => return Step::varied(&read, key, random),
            (Self::Idle, _) => return Step::varied(&for_key, key, random),

            (_, 0) => (Self::Idle, "ROLLBACK"),
            (_, 1..=3) | (Self::Migration, 4..=9) => (Self::Idle, "COMMIT"),
            _ if has_failed => (Self::Idle, "ROLLBACK"),
            (Self::Migration, _) => return Step::varied(&migration, key, random),
            (Self::Tenant(_), 4) => {
                return Step { ends_itself: true, ..Step::plain(&TOO_SLOW.replace("$1", &key.to_string())) };
            }
            (Self::Tenant(_), _) => return Step::varied(&for_key, key, random),
        };
        *self = role;
        Step::plain(sql)
    }
}
