use quartet_test_support::installed::run;

use crate::database::Database;

#[test]
fn executemany_and_binary_copy_give_the_results_of_one_postgresql() {
    let [sharded, plain] = [Database::sharded("psycopg"), Database::plain("psycopg")]
        .map(|database| run(database.python("psycopg").arg("script.py")));
    assert!(plain.ends_with("done\n"), "{plain}");
    assert_eq!(sharded.lines().collect::<Vec<_>>(), plain.lines().collect::<Vec<_>>());
}
