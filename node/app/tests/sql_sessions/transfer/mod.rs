//! Generated uses of what needs more than one request: COPY, cursors, PREPARE and LISTEN.

mod copy;
mod cursors;
mod listen;

use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngSeed, TestRunner};

use crate::client::Login;
use crate::servers::{Oracle, Product};

const TABLES: &str = "
    CREATE TABLE hash1 (a text, k int, b text DEFAULT 'none');
    CREATE TABLE hash2 (a text, k text, b text DEFAULT 'none');
    CREATE TABLE hash3 (a text, k uuid, b text DEFAULT 'none');
    CREATE TABLE hash4 (a text, k bigserial, b text DEFAULT 'none');
    CREATE TABLE range1 (a text, k smallint UNIQUE, b text DEFAULT 'none');
    CREATE TABLE ref (a text, k int, b text DEFAULT 'none');
    CREATE TABLE plain (a text, k int, b text DEFAULT 'none')";

pub(crate) fn check(product: &Product, oracle: &Oracle, seed: u64) {
    let shards = product.shards.len();
    let logins: [Login; 2] = [product.router.clone(), oracle.database(&format!("transfer{shards}")).0];
    let rng_seed = RngSeed::Fixed(seed.wrapping_mul(100).wrapping_add(shards as u64));
    let mut cases =
        Cases(TestRunner::new(Config { rng_seed, failure_persistence: None, ..Config::default() }));
    let mut clients = logins.each_ref().map(Login::connect);
    for client in &mut clients {
        client.rows(TABLES);
    }
    copy::check(&mut clients, &mut cases);
    cursors::check(&mut clients, &mut cases);
    listen::check(&logins, &mut cases);
}

struct Cases(TestRunner);

impl Cases {
    fn take<S: Strategy>(&mut self, count: usize, strategy: &S) -> Vec<S::Value> {
        (0..count).map(|_| strategy.new_tree(&mut self.0).unwrap().current()).collect()
    }
}
