use quartet_test_support::installed::run;

use crate::database::Database;

#[test]
fn the_default_pool_works_as_on_one_postgresql() {
    let [sharded, plain] = [Database::sharded("asyncpg"), Database::plain("asyncpg")]
        .map(|database| run(database.python("asyncpg").arg("script.py")));
    assert_eq!(sharded, plain);
}
