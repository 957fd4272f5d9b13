//! pgbench's TPC-B adds each amount to an account, a teller and a branch, and records it. They are on different shards.

use std::process::Stdio;

use quartet_test_support::installed::run;

use crate::database::Database;

/// Each table, and the position of its amount.
const AMOUNTS: [(&str, usize); 4] = [("accounts", 2), ("tellers", 2), ("branches", 1), ("history", 3)];
/// Dumps between which transactions have committed.
const DUMPS: usize = 4;

#[test]
fn dumps_are_consistent_while_transfers_run() {
    let database = Database::sharded("pgbench");
    run(database.command("pgbench").args(["--initialize", "--quiet"]));
    assert_eq!(database.sql("SELECT count(*) FROM pgbench_accounts"), "100000");
    let mut transfers = database.command("pgbench");
    let mut transfers = transfers.args(["--client=3", "--time=280"]).stdout(Stdio::null()).spawn().unwrap();
    let mut seen = Vec::new();
    while seen.len() < DUMPS && transfers.try_wait().unwrap().is_none() {
        let dump = run(database.command("pg_dump").arg("--data-only"));
        let sums = AMOUNTS.map(|(table, column)| sum(&dump, table, column));
        if sums != [0; 4] && !seen.contains(&sums) {
            seen.push(sums);
        }
    }
    assert_eq!(seen.len(), DUMPS, "pgbench has ended");
    run(std::process::Command::new("kill").arg(transfers.id().to_string()));
    transfers.wait().unwrap();
    assert!(seen.iter().all(|sums| *sums == [sums[0]; 4]), "{seen:?}");
    let report =
        run(database.command("pgbench").args(["--no-vacuum", "--protocol=prepared", "--transactions=20"]));
    assert!(report.contains("actually processed: 20/20"), "{report}");
}

fn sum(dump: &str, table: &str, column: usize) -> i64 {
    let rows = dump.split_once(&format!("COPY public.pgbench_{table} ")).unwrap().1.lines().skip(1);
    let amount = |row: &str| row.split('\t').nth(column).unwrap().parse::<i64>().unwrap();
    rows.take_while(|row| *row != "\\.").map(amount).sum()
}
