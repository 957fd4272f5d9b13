use quartet_test_support::installed::run;

use crate::database::Database;

#[test]
fn a_fetch_size_reads_more_than_the_router_would_buffer() {
    let [sharded, plain] = [Database::sharded("jdbc"), Database::plain("jdbc")]
        .map(|database| run(database.java("jdbc").arg("Fetch.java")));
    assert_eq!(sharded, plain);
}
