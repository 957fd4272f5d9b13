//! Generated SQL sessions get the same answers from the router, over 1, 2 and 3 shards, as from one PostgreSQL.
//!
//! | variable | default | |
//! |---|---|---|
//! | `QUARTET_SQL_SEED` | 0 | another number gives other sessions |
//! | `QUARTET_SQL_SECONDS` | | runs each topic this long, instead of a fixed number of sessions |
//! | `QUARTET_SQL_TOPICS` | all | some of `grammar,migrations,examples,code,types,names,clients`. `migrations` is `grammar` beside DDL, the others are in `crossed` |
//! | `QUARTET_SQL_CROSS` | | if set, runs the whole cross products instead of samples. `code` takes hours |
//! | `QUARTET_SQL_CHOICES` | | narrows the cross products, such as `way=cast;way=operator;t=range1` |
//! | `QUARTET_SQL_SHARDS` | `2`; `1,2,3` with `--features long` | the numbers of shards. 0 checks the test itself: PostgreSQL against PostgreSQL with other plans |
//! | `QUARTET_SQL_DELAY_MS` | | delays each message between the router and a shard |
//! | `QUARTET_SQL_KEEP_GOING` | | if set, does not end at the first difference. `grammar` prints one example of each kind |
//! | `QUARTET_SQL_SHRINK_SECONDS` | 20 | time for shrinking one example. It does not count as running time |
//! | `QUARTET_SQL_ONLY` | | reports only the kinds of difference that contain this text |
//! | `QUARTET_POSTGRES_BIN` | | the folder with the programs of another version of PostgreSQL |
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test ends where its setting does not hold"
)]

mod batches;
mod capacity;
mod case;
mod client;
mod compare;
mod concurrent;
mod crossed;
mod grammar;
mod migrations;
mod pool;
mod prepared;
mod request;
mod round_trips;
mod servers;
mod session;
mod tables;
mod transfer;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngSeed, TestCaseError, TestRunner};
use quartet_test_support::sized;

use case::{Case, Shrinking};
use servers::{Oracle, Product};
use session::{Bench, Difference, Run};

const GRAMMAR: &str = "grammar";
const MIGRATIONS: &str = "migrations";
/// The number of sessions for each number of shards.
const SESSIONS: usize = 25;
const SESSIONS_WITH_MIGRATIONS: usize = 6;
/// A router that refuses everything never gives a wrong answer.
const REFUSED_PERCENT_MAX: usize = 3;
/// Neither does one that gets only invalid statements.
const FAILED_PERCENT_MAX: usize = 30;

#[test]
fn generated_sessions_get_the_answers_of_one_postgresql() {
    let (options, totals) = (Options::read(), Mutex::default());
    std::thread::scope(|scope| {
        for shards in &options.shards {
            scope.spawn(|| explore(*shards, &options, &totals));
        }
    });
    let totals: Totals = totals.into_inner().unwrap();
    totals.print();
    assert!(totals.kinds.is_empty(), "{} kinds of difference with seed {}", totals.kinds.len(), options.seed);
    for ((_, shards), count) in
        totals.counts.iter().filter(|((topic, _), _)| [GRAMMAR, MIGRATIONS].contains(topic))
    {
        let is_below = |part: usize, percent: usize| part * 100 <= count.statements * percent;
        assert!(is_below(count.refused, REFUSED_PERCENT_MAX), "too many refusals with {shards} shards");
        assert!(is_below(count.failed, FAILED_PERCENT_MAX), "too many errors with {shards} shards");
    }
}

#[test]
fn generated_statements_are_printed_as_they_were_parsed() {
    let rng_seed = RngSeed::Fixed(Options::read().seed);
    let mut runner = TestRunner::new(Config { rng_seed, failure_persistence: None, ..Config::default() });

    let mut count = 0;
    for _ in 0..sized(20, 1000) {
        let session = case::cases().new_tree(&mut runner).unwrap().current().session();
        let texts = session.requests.iter().flat_map(|(_, request)| request.statements()).map(|it| &it.text);
        let parsed = texts.flat_map(|text| quartet_plan::read(text).unwrap_or_default());
        for statement in parsed.filter(|it| it.action == quartet_plan::Action::Query) {
            assert!(statement.printed().is_ok(), "{}", statement.text);
            count += 1;
        }
    }
    assert!(count > 1000, "only {count} statements");
}

struct Options {
    seed: u64,
    duration: Option<Duration>,
    shards: Vec<usize>,
    delay: Option<Duration>,
    topics: Vec<&'static str>,
    crosses_all: bool,
    choices: Vec<String>,
    keep_going: bool,
    shrink_time: Duration,
    only: String,
}

impl Options {
    fn read() -> Self {
        let text = |name: &str| std::env::var(format!("QUARTET_SQL_{name}")).ok();
        let number = |name: &str| {
            text(name)
                .map(|text| text.parse().unwrap_or_else(|_| panic!("QUARTET_SQL_{name} must be a number")))
        };
        let shards = sized("2", "1,2,3");
        let shards = text("SHARDS").unwrap_or(shards.into());
        let topics = [&[GRAMMAR, MIGRATIONS][..], &crossed::TOPICS].concat();
        let topic = |name: &str| {
            let found = topics.iter().find(|topic| **topic == name);
            *found.unwrap_or_else(|| panic!("QUARTET_SQL_TOPICS must have some of {topics:?}"))
        };
        Self {
            seed: number("SEED").unwrap_or(0),
            duration: number("SECONDS").map(Duration::from_secs),
            shards: shards
                .split(',')
                .map(|one| one.parse().expect("QUARTET_SQL_SHARDS must be like 2,3"))
                .collect(),
            delay: number("DELAY_MS").map(Duration::from_millis),
            topics: text("TOPICS").unwrap_or(topics.join(",")).split(',').map(topic).collect(),
            crosses_all: text("CROSS").is_some(),
            choices: text("CHOICES").unwrap_or_default().split(';').map(String::from).collect(),
            keep_going: text("KEEP_GOING").is_some(),
            shrink_time: Duration::from_secs(number("SHRINK_SECONDS").unwrap_or(20)),
            only: text("ONLY").unwrap_or_default(),
        }
    }

    fn seed_for(&self, shards: usize) -> u64 {
        self.seed.wrapping_mul(100).wrapping_add(shards as u64)
    }
}

fn explore(shards: usize, options: &Options, totals: &Mutex<Totals>) {
    // Each product has its own oracle, because sessions change their role.
    let (mut product, oracle) = ((shards > 0).then(|| Product::start(shards)), Oracle::start());
    if let (Some(product), Some(delay)) = (&mut product, options.delay) {
        product.delay(delay);
    }
    if let Some(product) = product.as_ref().filter(|_| shards > 1 && options.topics.contains(&GRAMMAR)) {
        transfer::check(product, &oracle, options.seed);
    }
    let (mut bench, mut source) =
        (Bench::new(product.as_ref(), &oracle), oracle.database("source").0.connect());
    for topic in &options.topics {
        match (*topic, &product) {
            (GRAMMAR, _) => explore_grammar(GRAMMAR, shards, options, &mut bench, totals),
            (MIGRATIONS, None) => {}
            (MIGRATIONS, Some(product)) => {
                bench.start_migrations(product, options.seed_for(shards));
                explore_grammar(MIGRATIONS, shards, options, &mut bench, totals);

                let waits = bench.migrations.take().unwrap().waits;
                println!("With {shards} shards, {waits} requests have waited for a migration.");
                assert!(waits > 0 || !totals.lock().unwrap().kinds.is_empty());
            }
            _ => crossed::explore(topic, shards, options, &mut bench, &mut source, totals),
        }
    }
}

fn explore_grammar(
    topic: &'static str,
    shards: usize,
    options: &Options,
    bench: &mut Bench,
    totals: &Mutex<Totals>,
) {
    let sessions = if topic == MIGRATIONS { sized(SESSIONS_WITH_MIGRATIONS, SESSIONS) } else { SESSIONS };
    let rng_seed = RngSeed::Fixed(options.seed_for(shards));
    let mut runner = TestRunner::new(Config { rng_seed, failure_persistence: None, ..Config::default() });
    let (cases, mut spent) = (case::cases(), Duration::ZERO);
    for number in 0.. {
        let has_failed = !totals.lock().unwrap().kinds.is_empty();
        let is_over = options.duration.map_or(number >= sessions, |duration| spent >= duration);
        if is_over || (has_failed && !options.keep_going) {
            return;
        }
        let (case, began) = (cases.new_tree(&mut runner).unwrap().current(), Instant::now());
        let run = bench.run(&case.session(), true);
        spent += began.elapsed();
        totals.lock().unwrap().count(topic, shards, &run);
        for found in run.differences {
            if found.kind == compare::NOT_FLUSHED {
                // It is proven now. Waiting as long again would only cost time.
                bench.flush_timeout = Duration::from_millis(300);
            }
            if found.kind.contains(&options.only) && totals.lock().unwrap().is_new(&found.kind, shards) {
                // A shorter session would meet other migrations.
                let time = if topic == MIGRATIONS { Duration::ZERO } else { options.shrink_time };
                shrink(bench, &case, found, time).print(&format!("Seed {}, session {number}.", options.seed));
                if !options.keep_going {
                    return;
                }
            }
        }
    }
}

/// The smallest session found in time that has the same kind of difference.
fn shrink(bench: &mut Bench, case: &Case, found: Difference, time: Duration) -> Difference {
    if time.is_zero() {
        return found;
    }
    let tree = Shrinking::new(case.clone().until(found.step));
    let max_shrink_time = time.as_millis().try_into().unwrap();
    let config =
        Config { max_shrink_time, max_shrink_iters: 10_000, failure_persistence: None, ..Config::default() };
    let state = RefCell::new((bench, found));
    // The result repeats what `state` holds.
    let _ = TestRunner::new(config).run_one(tree, |case| {
        let (bench, smallest) = &mut *state.borrow_mut();
        let run = bench.run(&case.session(), smallest.step.is_none());
        let Some(same) = run.differences.into_iter().find(|one| one.kind == smallest.kind) else {
            return Ok(());
        };
        *smallest = same;
        Err(TestCaseError::fail("differs"))
    });
    state.into_inner().1
}

#[derive(Default)]
struct Totals {
    /// The counts, by topic and number of shards.
    counts: BTreeMap<(&'static str, usize), Count>,
    refusals: BTreeMap<String, usize>,
    /// How often each kind of difference was seen, by number of shards.
    kinds: BTreeMap<String, BTreeMap<usize, usize>>,
}

#[derive(Debug, Default)]
struct Count {
    sessions: usize,
    statements: usize,
    refused: usize,
    failed: usize,
}

impl Totals {
    fn count(&mut self, topic: &'static str, shards: usize, run: &Run) {
        let count = self.counts.entry((topic, shards)).or_default();
        count.sessions += 1;
        count.statements += run.statements;
        count.refused += run.refusals.len();
        count.failed += run.failures.len();
        for refusal in &run.refusals {
            *self.refusals.entry(format!("{topic}: {refusal}")).or_default() += 1;
        }
    }

    fn is_new(&mut self, kind: &str, shards: usize) -> bool {
        let is_new = !self.kinds.contains_key(kind);
        *self.kinds.entry(kind.into()).or_default().entry(shards).or_default() += 1;
        is_new
    }

    fn print(&self) {
        println!("| refused | message |\n|---|---|");
        for (times, message) in
            compare::sorted(self.refusals.iter().map(|(a, b)| (b, a)).collect()).iter().rev()
        {
            println!("| {times} | {message} |");
        }
        println!("\n| difference | times, by number of shards |\n|---|---|");
        for (kind, times) in &self.kinds {
            println!("| {kind} | {times:?} |");
        }
        println!(
            "\n| topic | shards | sessions | statements | refused | failed |\n|---|---|---|---|---|---|"
        );
        for ((topic, shards), Count { sessions, statements, refused, failed }) in &self.counts {
            println!("| {topic} | {shards} | {sessions} | {statements} | {refused} | {failed} |");
        }
    }
}
