//! After a session: the tables have the oracle's rows, and each row is where it belongs.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::client::{Cell, Client, Reply, Row, Type, WAIT_TIMEOUT};
use crate::compare::{INVOICE, Outcome, difference, sorted};
use crate::pool::Place;
use crate::request::{Request, Statement, quoted};
use crate::session::{Side, answers};

/// Added to the name of a renamed table.
pub(crate) const RENAMED: &str = "_old";
const TABLES: &str = "SELECT schemaname, tablename FROM pg_tables WHERE schemaname IN ('public', 'other') \
                      AND tablename NOT LIKE 'quartet\\_%' ORDER BY 1, 2";
const CHAR_OID: u32 = 1042;

/// The kind of a difference, and its details as SQL comments.
type Checked = Result<(), (String, String)>;

pub(crate) fn check(router: &mut Side, oracle: &mut Side) -> Checked {
    let tables = oracle.servers[0].rows(TABLES);
    for (shard, server) in router.servers.iter_mut().enumerate() {
        nothing_stays_prepared(server)?;
        let found = server.rows(TABLES);
        if found != tables {
            let details = format!("-- shard {shard}: {found:?}\n-- PostgreSQL: {tables:?}\n");
            return Err(("a shard has other tables".into(), details));
        }
    }
    for table in &tables {
        let name = table[1].text();
        let select = format!("SELECT * FROM {}.{name}", table[0].text());
        let expected = read(&mut oracle.servers[0], &select);
        let shards: Vec<Outcome> = router.servers.iter_mut().map(|server| read(server, &select)).collect();
        if let Some(kind) = misplaced(&name, &shards, &expected) {
            let shards =
                shards.iter().enumerate().map(|(at, rows)| format!("-- shard {at}:\n{}", rows.shown()));
            let shards = shards.collect::<Vec<_>>().concat();
            return Err((kind.into(), format!("{select};\n{shards}-- PostgreSQL:\n{}", expected.shown())));
        }
        same_answer("whole table after the session", &select, router, oracle)?;
        if Place::of(&name) == Place::Hash
            && let Reply::Columns(columns) = &expected.0[0]
        {
            let mut keys = sorted(expected.rows().iter().map(|row| row[0].clone()).collect());
            keys.dedup();
            for key in keys.iter().filter(|key| key.0.is_some()) {
                let select = format!("{select} WHERE {} = {}", columns[0].name, quoted(&key.text()));
                same_answer("by key after the session", &select, router, oracle)?;
            }
        }
    }
    Ok(())
}

fn nothing_stays_prepared(server: &mut Client) -> Checked {
    let began = Instant::now();
    loop {
        let prepared = server.rows("SELECT gid FROM pg_prepared_xacts");
        if prepared.is_empty() {
            return Ok(());
        }
        if began.elapsed() > WAIT_TIMEOUT {
            // They would block all later sessions.
            for row in &prepared {
                let _ = server.try_rows(&format!("ROLLBACK PREPARED {}", quoted(&row[0].text())));
            }
            return Err(("a prepared transaction is left".into(), format!("-- {prepared:?}\n")));
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn misplaced(name: &str, shards: &[Outcome], expected: &Outcome) -> Option<&'static str> {
    if shards.iter().any(|shard| !same_names(shard, &shards[0])) {
        return Some("shards have different columns");
    }
    let rows: Vec<Vec<Row>> = shards.iter().map(|shard| sorted(shard.rows())).collect();
    let place = Place::of(name);
    // A renamed table may keep its distribution, or be moved to shard 0.
    let is_spread = place.is_sharded() || Place::of(name.trim_end_matches(RENAMED)).is_sharded();
    let stored = if is_spread { sorted(rows.concat()) } else { rows[0].clone() };
    let is_plain = place == Place::FirstShard && !name.ends_with(RENAMED);
    if place == Place::Reference && shards.iter().any(|copy| unmasked(copy) != unmasked(&shards[0])) {
        Some("copies of a reference table differ")
    } else if is_plain && rows[1..].iter().any(|rows| !rows.is_empty()) {
        Some("an unsharded table has rows outside of shard 0")
    } else if stored != sorted(expected.rows()) {
        Some("the shards store other rows")
    } else if repeats_an_invoice(if is_spread { shards } else { &shards[..1] }) {
        Some("a value of a sequence is used twice")
    } else if place.is_sharded() && !keys_are_at_home(place, shards) {
        Some("a row is on the wrong shard")
    } else {
        None
    }
}

/// The OIDs of the user's types may differ between shards.
fn same_names(one: &Outcome, other: &Outcome) -> bool {
    let (Reply::Columns(one), Reply::Columns(other)) = (&one.0[0], &other.0[0]) else { return false };
    one.iter().map(|column| &column.name).eq(other.iter().map(|column| &column.name))
}

fn unmasked(outcome: &Outcome) -> Vec<&Row> {
    sorted(
        outcome
            .0
            .iter()
            .filter_map(|reply| if let Reply::Row(row) = reply { Some(row) } else { None })
            .collect(),
    )
}

fn repeats_an_invoice(shards: &[Outcome]) -> bool {
    let cells = shards.iter().flat_map(unmasked).flatten();
    let invoices = sorted(cells.map(Cell::text).filter(|text| text.starts_with(INVOICE)).collect());
    invoices.windows(2).any(|pair| pair[0] == pair[1])
}

/// The key is the first column.
fn keys_are_at_home(place: Place, shards: &[Outcome]) -> bool {
    let mut homes = BTreeMap::new();
    shards.iter().enumerate().all(|(shard, outcome)| {
        let is_padded = matches!(&outcome.0[0], Reply::Columns(all) if all[0].of == Type::Oid(CHAR_OID));
        outcome.rows().iter().filter(|row| row[0].0.is_some()).all(|row| {
            let key = row[0].text();
            let key = if is_padded { key.trim_end_matches(' ') } else { &key };
            match place {
                Place::Hash => *homes.entry(key.to_owned()).or_insert(shard) == shard,
                _ => shards.len() == 1 || place.shard(key, shards.len()) == Some(shard),
            }
        })
    })
}

/// A refusal is a difference here: a session must not make a table unusable.
fn same_answer(label: &'static str, select: &str, router: &mut Side, oracle: &mut Side) -> Checked {
    let [ours, theirs] = [router, oracle].map(|side| {
        let replies = read(&mut side.observer, select).0;
        Outcome(side.named(replies))
    });
    let Some(kind) = difference(&Statement::new(label, select), false, &ours, &theirs) else { return Ok(()) };
    Err((kind, format!("-- in another connection:\n{select};\n{}", answers(&ours, &theirs))))
}

fn read(client: &mut Client, select: &str) -> Outcome {
    Outcome(client.send(&Request::one("", select)))
}
