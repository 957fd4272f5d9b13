use quartet_test_support::installed::run;

use crate::database::Database;

#[test]
fn a_cursor_reads_more_than_the_router_would_buffer() {
    let [sharded, plain] = [Database::sharded("node_postgres"), Database::plain("node_postgres")]
        .map(|database| run(database.node("node_postgres").arg("script.js")));
    assert_eq!(sharded, plain);
}
