//! How long the requests of cache libraries wait for distant members. All their keys get a TTL.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::super::rates::{median, rounded};
use super::super::settings;
use super::clients::BODY_BYTES;
use super::exchange::{BlockingClient, Exchange, OK};

const ROUNDS: usize = 3;
const REQUESTS_PER_ROUND: usize = 10;
const KEYS: usize = 100;
const NIL: &str = "$-1\r\n";
const ONE: &str = ":1\r\n";

/// Builds a request from the names of keys that do not exist, and a value.
type Request = fn(&[String], &str) -> Exchange;

const CASES: [(&str, Request); 4] = [
    ("single_get_ms", |keys, _| Exchange::of(&["GET", &keys[0]], NIL)),
    ("set_many_ms", set_many),
    ("cold_get_many_ms", get_many),
    ("mixed_pipeline_ms", mixed_pipeline),
];

pub(super) fn measure(address: SocketAddr) -> Result<Value> {
    let mut client = BlockingClient::log_in(address)?;
    let value = "x".repeat(BODY_BYTES);

    let mut row = json!({});
    for (name, request) in CASES {
        let mut times = Vec::new();
        for number in 0..REQUESTS_PER_ROUND * settings::rounds(ROUNDS)? {
            let keys: Vec<_> = (0..KEYS).map(|key| format!(":1:{name}:{number}:{key}")).collect();
            times.push(client.run(&request(&keys, &value)).context(name)?);
        }
        row[name] = json!(rounded(median(&times)));
    }
    Ok(row)
}

/// As Django sends it.
fn set_many(keys: &[String], value: &str) -> Exchange {
    Exchange::multi(std::iter::once(Exchange::mset(keys, value)).chain(keys.iter().map(|key| expire(key))))
}

fn get_many(keys: &[String], _: &str) -> Exchange {
    let words: Vec<_> = std::iter::once("MGET").chain(keys.iter().map(String::as_str)).collect();
    Exchange::of(&words, &format!("*{}\r\n{}", keys.len(), NIL.repeat(keys.len())))
}

/// 60 commands: ten times a cached page, a rate limit and a session.
fn mixed_pipeline(keys: &[String], value: &str) -> Exchange {
    Exchange::pipeline(keys.as_chunks().0.iter().take(10).flat_map(|[page, limit, session]| {
        [
            Exchange::of(&["GET", page], NIL),
            Exchange::of(&["SET", page, value, "EX", "300"], OK),
            Exchange::of(&["INCR", limit], ONE),
            expire(limit),
            Exchange::of(&["HSET", session, "cart", value], ONE),
            expire(session),
        ]
    }))
}

fn expire(key: &str) -> Exchange {
    Exchange::of(&["EXPIRE", key, "300"], ONE)
}
