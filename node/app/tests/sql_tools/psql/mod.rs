use quartet_test_support::installed::run;

use crate::database::Database;

#[test]
fn a_script_prints_the_same_as_on_one_postgresql() {
    let [sharded, plain] = [Database::sharded("psql"), Database::plain("psql")]
        .map(|database| run(database.psql().args(["--file", "psql/script.sql"])));
    assert_eq!(sharded, plain);
}
