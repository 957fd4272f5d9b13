use quartet_test_support::installed::run;

use crate::database::Database;

#[test]
fn alembic_and_the_orm_give_the_results_of_one_postgresql() {
    let (sharded, plain) = (Database::sharded("sqlalchemy"), Database::plain("sqlalchemy"));
    let [ours, theirs] = std::thread::scope(|scope| {
        [&sharded, &plain]
            .map(|database| scope.spawn(|| run(database.python("sqlalchemy").arg("main.py"))))
            .map(|thread| thread.join().unwrap())
    });
    assert!(theirs.ends_with("done\n"), "{theirs}");
    assert_eq!(ours.lines().collect::<Vec<_>>(), theirs.lines().collect::<Vec<_>>());
}
