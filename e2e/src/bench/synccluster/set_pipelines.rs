//! Pipelines of SETs with a TTL, between distant members: their time, and how long other clients wait.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use serde_json::{Value, json};

use super::super::rates::{median, rounded};
use super::super::settings;
use super::clients::BODY_BYTES;
use super::exchange::{BlockingClient, Exchange, OK};
use crate::progress::Progress;

const ROUNDS: usize = 3;
/// For each round, a client sends at least one pipeline, and goes on for at least this time.
const ROUND: Duration = Duration::from_secs(1);
const KEYS: usize = 1000;
/// Paces a reader, so that it leaves the cores to the pipelines.
const READ_PAUSE: Duration = Duration::from_millis(1);

#[derive(Clone, Copy)]
enum Form {
    /// A pipeline with this number of commands.
    Plain(usize),
    /// One MULTI with all keys, as redis-py sends a pipeline.
    Multi,
}

/// Who else uses the cluster meanwhile.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Others {
    Nobody,
    /// One client reads the same keys, and one reads other keys.
    Readers,
    /// A second client sends the same pipelines.
    Writer,
}

const CASES: [(&str, Form, Others); 8] = [
    ("pipeline_of_16", Form::Plain(16), Others::Nobody),
    ("pipeline_of_63", Form::Plain(63), Others::Nobody),
    ("pipeline_of_1000", Form::Plain(KEYS), Others::Nobody),
    ("multi_of_1000", Form::Multi, Others::Nobody),
    ("pipeline_with_readers", Form::Plain(KEYS), Others::Readers),
    ("multi_with_readers", Form::Multi, Others::Readers),
    ("two_pipelines", Form::Plain(KEYS), Others::Writer),
    ("two_multis", Form::Multi, Others::Writer),
];

pub(super) fn measure(system: &str, address: SocketAddr, progress: &Progress) -> Result<Value> {
    let rounds = settings::rounds(ROUNDS)?;
    // Most keys have their home on another member, so the median is one round trip.
    let mut row = json!({"single_get": summary(&repeat(address, &gets_of_missing_keys(), 1)?)});
    progress.note(&format!("{system} single_get: {}", row["single_get"]));

    for (name, form, others) in CASES {
        // Each case has its own keys, so that it meets no lines or locks of an earlier one.
        let keys: Vec<_> = (0..KEYS).map(|number| format!("{name}:{number}")).collect();
        let figures = measure_case(address, &keys, form, others, rounds);
        // A client that waits too long for a lock gets an error. That is a result too, and the other cases still count.
        row[name] = figures.unwrap_or_else(|error| json!({"failed": format!("{error:#}")}));
        progress.note(&format!("{system} {name}: {}", row[name]));
    }
    Ok(row)
}

fn measure_case(
    address: SocketAddr,
    keys: &[String],
    form: Form,
    others: Others,
    rounds: usize,
) -> Result<Value> {
    let value = "x".repeat(BODY_BYTES);
    BlockingClient::log_in(address)?.run(&Exchange::pipeline(sets(keys, &value)))?;

    let pipelines = pipelines(keys, &value, form);
    let same_keys: Vec<_> = keys.iter().map(|key| Exchange::get(key, &value)).collect();
    let other_keys = gets_of_missing_keys();
    let is_done = AtomicBool::new(false);
    let write = || repeat(address, &pipelines, rounds);

    thread::scope(|scope| match others {
        Others::Nobody => Ok(summary(&write()?)),
        Others::Writer => {
            let second = scope.spawn(write);
            Ok(summary(&[write()?, join(second)?].concat()))
        }
        Others::Readers => {
            let same = scope.spawn(|| read_until(address, &same_keys, &is_done));
            let other = scope.spawn(|| read_until(address, &other_keys, &is_done));
            let written = write();
            is_done.store(true, Ordering::Relaxed);

            let mut figures = summary(&written?);
            figures["reader_of_same_keys"] = summary(&join(same)?);
            figures["reader_of_other_keys"] = summary(&join(other)?);
            Ok(figures)
        }
    })
}

/// Short pipelines take turns through all keys, because their time depends on where their keys' homes are.
fn pipelines(keys: &[String], value: &str, form: Form) -> Vec<Exchange> {
    match form {
        Form::Plain(length) => {
            keys.chunks_exact(length).map(|some| Exchange::pipeline(sets(some, value))).collect()
        }
        Form::Multi => vec![Exchange::multi(sets(keys, value))],
    }
}

fn sets(keys: &[String], value: &str) -> impl Iterator<Item = Exchange> {
    keys.iter().map(move |key| Exchange::of(&["SET", key, value, "EX", "3600"], OK))
}

/// A member has no line of a missing key, so each of these reads goes to the key's home.
fn gets_of_missing_keys() -> Vec<Exchange> {
    (0..KEYS).map(|number| Exchange::of(&["GET", &format!("missing:{number}")], "$-1\r\n")).collect()
}

/// Returns the time of each exchange, in milliseconds.
fn repeat(address: SocketAddr, exchanges: &[Exchange], rounds: usize) -> Result<Vec<f64>> {
    let mut client = BlockingClient::log_in(address)?;
    let until = Instant::now() + ROUND * u32::try_from(rounds)?;

    let mut times = Vec::new();
    while times.len() < rounds || Instant::now() < until {
        times.push(client.run(&exchanges[times.len() % exchanges.len()])?);
    }
    Ok(times)
}

/// Returns the time of each read, in milliseconds.
fn read_until(address: SocketAddr, gets: &[Exchange], is_done: &AtomicBool) -> Result<Vec<f64>> {
    let mut client = BlockingClient::log_in(address)?;

    let mut times = Vec::new();
    while !is_done.load(Ordering::Relaxed) {
        times.push(client.run(&gets[times.len() % gets.len()])?);
        thread::sleep(READ_PAUSE);
    }
    Ok(times)
}

fn join(client: ScopedJoinHandle<'_, Result<Vec<f64>>>) -> Result<Vec<f64>> {
    client.join().map_err(|_| anyhow!("the thread of a client panicked"))?
}

fn summary(times_ms: &[f64]) -> Value {
    let longest = times_ms.iter().copied().fold(f64::NAN, f64::max);
    json!({"median_ms": rounded(median(times_ms)), "longest_ms": rounded(longest), "count": times_ms.len()})
}
