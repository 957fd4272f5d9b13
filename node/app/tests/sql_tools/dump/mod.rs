//! The oracle is the dump of one PostgreSQL that got the same statements.

use quartet_test_support::installed::run;

use crate::database::Database;

#[test]
fn a_dump_is_that_of_one_postgresql_and_restores_anywhere() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let (sharded, plain) = (Database::sharded("dump"), Database::plain("dump"));
    for database in [&sharded, &plain] {
        run(database.psql().args(["--file", "dump/shop.sql"]));
    }
    for options in [&[][..], &["--inserts", "--clean", "--if-exists"], &["--quote-all-identifiers"]] {
        assert_same(&dump(&sharded, options), &dump(&plain, options));
    }
    for command in ["\\d+ customers", "\\d countries", "\\dn", "\\df touch", "\\sf touch", "\\dy"] {
        assert_eq!(sharded.sql(command), plain.sql(command));
    }
    let expected = dump(&plain, &["--no-owner", "--no-privileges"]);
    let check =
        |database: &Database| assert_same(&dump(database, &["--no-owner", "--no-privileges"]), &expected);
    let restore = |database: &Database, name: &str, options: &[&str]| {
        let always = ["--dbname=", "--exit-on-error", "--no-owner", "--no-privileges"];
        run(database.command("pg_restore").args(always).args(options).arg(file(name)));
        check(database);
    };

    run(sharded.command("pg_dump").args(["--format=custom", "--file", &file("sharded")]));
    restore(&Database::plain("dump_restored"), "sharded", &[]);
    let wider = Database::with_shards("dump", "dump_restored", 3);
    restore(&wider, "sharded", &["--jobs=3"]);

    run(plain.command("pg_dump").args(["--no-owner", "--no-privileges", "--file", &file("plain.sql")]));
    let restored = Database::sharded("dump_restored");
    run(restored.psql().arg("--file").arg(file("plain.sql")));
    check(&restored);
    restore(&restored, "sharded", &["--clean", "--single-transaction"]);
    for next in ["INSERT INTO customers (name) VALUES ('next') RETURNING id", "SELECT nextval('invoices')"] {
        assert_eq!(restored.sql(next), plain.sql(next));
    }

    let parallel = sharded
        .command("pg_dump")
        .args(["--format=directory", "--jobs=2", "--file", &file("parts")])
        .output();
    assert!(String::from_utf8_lossy(&parallel.unwrap().stderr).contains("without --jobs"));
}

/// Its lines, with the rows of each table sorted.
fn dump(database: &Database, options: &[&str]) -> Vec<String> {
    let text = run(database.command("pg_dump").args(options));
    // These two have a random key.
    let lines =
        text.lines().filter(|line| !line.starts_with("\\restrict") && !line.starts_with("\\unrestrict"));
    let lines: Vec<String> = lines.map(str::to_owned).collect();
    let sorted = |paragraph: &[String]| {
        let mut paragraph = paragraph.to_vec();
        if paragraph[0].starts_with("COPY") || paragraph[0].starts_with("INSERT") {
            paragraph.sort();
        }
        paragraph
    };
    lines.split_inclusive(String::is_empty).flat_map(sorted).collect()
}

fn assert_same(found: &[String], expected: &[String]) {
    let only = |one: &[String], other: &[String]| -> Vec<String> {
        one.iter().filter(|line| !other.contains(line)).take(20).cloned().collect()
    };
    assert!(found == expected, "added: {:#?}\nmissing: {:#?}", only(found, expected), only(expected, found));
}
