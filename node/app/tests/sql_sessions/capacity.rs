//! A busy shard takes no room from the others, and a full pool can be looked into.

use std::thread::scope;

use crate::client::Client;
use crate::pool::PLACES;
use crate::servers::Product;

/// The keys 1 and 11 are on shards 0 and 1.
const SCHEMA: &str =
    "CREATE TABLE range1 (k int PRIMARY KEY, v int); INSERT INTO range1 VALUES (1, 0), (11, 0)";
const BLOCKED: &str = "FROM quartet.activity WHERE wait_event_type = 'Lock'";

/// No session bypasses the router, because the router and the manager may need every connection of a shard.
#[test]
fn each_shard_has_its_own_capacity_and_a_full_pool_shows_its_activity() {
    let product = Product::start(2);
    let [mut holder, mut observer] = [(); 2].map(|()| product.router.connect());
    holder.rows(SCHEMA);
    let update = |key| format!("UPDATE range1 SET v = v + 1 WHERE k = {key}");
    let blocked = format!("SELECT count(*) {BLOCKED}");
    // Logins are slow, so they are done before the first statement waits.
    let connect = |count: usize| -> Vec<Client> { (0..count).map(|_| product.router.connect()).collect() };

    // Transactions count on all shards, and still leave room on each. The holder's is one of them.
    let transactions = PLACES - 1;
    let mut clients = connect(transactions);
    holder.rows(&format!("BEGIN; {}", update(11)));
    scope(|scope| {
        for client in &mut clients {
            scope.spawn(move || client.rows(&format!("BEGIN; {}; COMMIT", update(11))));
        }
        observer.until(&format!("count(*) = {transactions} {BLOCKED}"));

        let mut client = product.router.connect();
        assert_eq!(client.rows("SELECT v FROM range1 WHERE k = 1")[0][0].text(), "0");
        assert_eq!(client.rows(&blocked)[0][0].text(), transactions.to_string());
        holder.rows("ROLLBACK");
    });

    // Single statements count on their own shard, up to all connections but the holder's and the reserve.
    drop(clients);
    let per_shard = PLACES + 1;
    let mut clients = [11, 1].map(|key| (key, connect(per_shard)));
    holder.rows(&format!("BEGIN; {}; {}", update(1), update(11)));
    scope(|scope| {
        for (key, clients) in &mut clients {
            for client in clients {
                let sql = update(*key);
                scope.spawn(move || client.rows(&sql));
            }
        }
        observer.until(&format!("count(*) = {} {BLOCKED}", 2 * per_shard));

        for _ in 0..2 {
            assert_eq!(product.router.connect().rows(&blocked)[0][0].text(), (2 * per_shard).to_string());
        }
        holder.rows("ROLLBACK");
    });

    let sum = holder.rows("SELECT sum(v) FROM range1");
    assert_eq!(sum[0][0].text(), (transactions + 2 * per_shard).to_string());
}
