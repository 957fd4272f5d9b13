use quartet_test_support::installed::run;

use crate::database::Database;

#[test]
fn migrations_queries_and_the_admin_give_the_results_of_one_postgresql() {
    let (sharded, plain) = (Database::sharded("django"), Database::plain("django"));
    let [ours, theirs] = std::thread::scope(|scope| {
        [&sharded, &plain]
            .map(|database| scope.spawn(|| run(database.python("django").arg("main.py"))))
            .map(|thread| thread.join().unwrap())
    });
    assert!(theirs.ends_with("done\n"), "{theirs}");
    assert_eq!(ours.lines().collect::<Vec<_>>(), theirs.lines().collect::<Vec<_>>());
    assert!(sharded.sql("EXPLAIN TABLE shop_article").starts_with("Route: shards 0, 1"));
}
