//! Sessions that are cross products of tables, with one YAML file for each topic.
//!
//! A refusal is a difference, unless the script has the line `-- may be refused` or the message contains one of the
//! topic's `limits`. So is an error on both servers without `-- may fail`: such a script would test nothing.

mod lines;
mod rules;

use std::fmt::Write;
use std::sync::Mutex;

use crate::client::Client;
use crate::request::quoted;
use crate::session::{Bench, Run, Session};
use crate::{Options, Totals, pool};
use rules::{Rules, Script};

pub(crate) const TOPICS: [&str; 5] = ["examples", "code", "types", "names", "clients"];
const CLIENTS: usize = pool::PLACES + 8;
const STEPS_PER_CLIENT: usize = 2;

/// `source` is a connection to an empty database of PostgreSQL.
pub(crate) fn explore(
    topic: &'static str,
    shards: usize,
    options: &Options,
    bench: &mut Bench,
    source: &mut Client,
    totals: &Mutex<Totals>,
) {
    let read = || Rules::read(topic, &options.choices, options.seed_for(shards));
    let (rules, mut drawn, mut steps) = (read(), read(), read());
    if topic == "types" {
        assert_all_types_are_listed(&rules, source);
    }
    let scripts: Box<dyn Iterator<Item = Script>> = match rules.sample().filter(|_| !options.crosses_all) {
        Some(count) => {
            let count = if options.duration.is_some() { usize::MAX } else { count };
            Box::new(std::iter::repeat_with(|| drawn.draw("<script>")).take(count))
        }
        None => Box::new(rules.every("<script>")),
    };
    let began = std::time::Instant::now();
    for script in scripts.take_while(|_| options.duration.is_none_or(|duration| began.elapsed() < duration)) {
        let requests = lines::requests(&script.text, source).into_iter().enumerate().collect();
        let mut run = bench.run(&Session { options: "", requests }, true);
        if topic == "clients" {
            take_turns(&mut steps, bench, source, &mut run);
        }
        judge(&rules, &script, &mut run);
        let mut totals = totals.lock().unwrap();
        totals.count(topic, shards, &run);
        for found in run.differences.iter().filter(|found| found.kind.contains(&options.only)) {
            totals.is_new(&format!("{topic}: {}", found.kind), shards);
            found.print(&format!("QUARTET_SQL_TOPICS={topic} QUARTET_SQL_CHOICES=\"{}\"", script.name()));
            if !options.keep_going {
                return;
            }
        }
    }
}

fn judge(rules: &Rules, script: &Script, run: &mut Run) {
    let is_limit = |refusal: &str| rules.names("limits").iter().any(|limit| refusal.contains(limit));
    let (mark, kind) = match (run.refusals.iter().find(|one| !is_limit(one)), run.failures.first()) {
        (Some(refusal), _) => ("-- may be refused", format!("needless refusal: {refusal}")),
        (None, Some(error)) if run.refusals.is_empty() && run.differences.is_empty() => {
            ("-- may fail", format!("the script fails on both servers: {error}"))
        }
        _ => return,
    };
    if !script.text.contains(mark) {
        run.add(kind, None, String::new());
    }
}

/// More clients than the pool has places run `<login>`, and then `<step>`s in a random order. Some connect again.
/// `#` stands for the number of the client.
fn take_turns(rules: &mut Rules, bench: &mut Bench, source: &mut Client, run: &mut Run) {
    let mut clients: Vec<Option<(Client, Client)>> = (0..CLIENTS).map(|_| None).collect();
    for turn in 0..CLIENTS * (1 + STEPS_PER_CLIENT) {
        let number = if turn < CLIENTS { turn } else { rules.random.usize(..CLIENTS) };
        clients[number].take_if(|_| rules.random.usize(..CLIENTS) == 0);
        let rule = if clients[number].is_some() { "<step>" } else { "<login>" };
        let (router, oracle) = clients[number].get_or_insert_with(|| bench.connect());
        let _ = writeln!(run.script, "-- client {number}: {rule}");
        let requests = lines::requests(&rules.draw(rule).text.replace('#', &number.to_string()), source);
        if !requests.iter().all(|request| bench.exchange(run, turn, request, router, oracle)) {
            break;
        }
    }
    drop(clients);
    let (mut router, mut oracle) = bench.connect();
    for request in lines::requests(&rules.draw("<end>").text, source) {
        bench.exchange(run, 0, &request, &mut router, &mut oracle);
    }
}

fn assert_all_types_are_listed(rules: &Rules, source: &mut Client) {
    let listed: Vec<String> =
        ["type", "without_input"].iter().flat_map(|rule| rules.names(rule)).map(quoted).collect();
    let missing = source.rows(&format!(
        "SELECT typname FROM pg_type t WHERE typnamespace = 'pg_catalog'::regnamespace AND typtype NOT IN ('c', 'p') \
         AND oid NOT IN (SELECT typarray FROM pg_type) AND NOT EXISTS (SELECT FROM unnest(ARRAY[{}]) name \
         WHERE to_regtype(name) = t.oid AND (typmodin = 0 OR name LIKE '%(%'))",
        listed.join(", ")
    ));
    assert!(missing.is_empty(), "types.yaml lacks these types or their modifiers: {missing:?}");
}
