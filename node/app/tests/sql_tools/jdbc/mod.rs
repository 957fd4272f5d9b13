use crate::database::Database;
use crate::installed::run;

#[test]
fn a_fetch_size_reads_more_than_the_router_would_buffer() {
    let [sharded, plain] = [Database::sharded("jdbc"), Database::plain("jdbc")]
        .map(|database| run(database.java("jdbc").arg("Fetch.java")));
    assert_eq!(sharded, plain);
}
