//! The databases that an owner can connect to.

use quartet_test_support::installed::run;

use crate::database::Database;

#[test]
fn an_owner_enters_the_database_of_another_only_with_a_grant() {
    let shop = Database::with_shards("owners", "shop", 2);
    let as_user = |user: &str, database: &str, sql: &str| {
        let mut psql = shop.psql();
        psql.env("PGUSER", user).env("PGPASSWORD", user).args(["--dbname", database, "--command", sql]);
        psql
    };
    let is_refused = || {
        let errors = as_user("shop", "payroll", "SELECT salary()").output().unwrap().stderr;
        String::from_utf8(errors).unwrap().contains("permission denied for database \"payroll\"")
    };
    let tables = "CREATE TABLE salaries AS SELECT 9000 AS amount; \
        CREATE FUNCTION salary() RETURNS int SECURITY DEFINER LANGUAGE sql AS 'TABLE salaries'";
    run(&mut as_user("payroll", "payroll", tables));
    assert!(is_refused());

    for privilege in ["CONNECT ON DATABASE payroll", "EXECUTE ON FUNCTION salary"] {
        run(&mut as_user("payroll", "payroll", &format!("GRANT {privilege} TO shop")));
        assert_eq!(run(&mut as_user("shop", "payroll", "SELECT salary()")), "9000\n");

        // The pool still has the connection.
        run(&mut as_user("payroll", "payroll", &format!("REVOKE {privilege} FROM shop")));
        assert!(is_refused(), "{privilege}");
    }

    shop.sql("CREATE TABLE products (id int)");
    assert!(run(shop.psql().args(["--list", "--dbname=postgres"])).contains("payroll"));
    let dump = run(shop.command("pg_dumpall").args(["--no-role-passwords", "--exclude-database=payroll"]));
    assert!(dump.contains("CREATE TABLE public.products"), "{dump}");
}
