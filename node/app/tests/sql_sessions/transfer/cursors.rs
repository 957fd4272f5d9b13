//! Cursors and prepared statements, inside and outside of transactions.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::Cases;
use crate::client::{Client, Reply};
use crate::request::{Message, Request, Statement};

const SESSIONS: usize = 12;
const ROWS: &str = "DELETE FROM hash1; DELETE FROM plain; \
    INSERT INTO hash1 SELECT 'same', n / 2, n FROM generate_series(1, 20) AS n; \
    INSERT INTO plain SELECT 'a', n FROM generate_series(1, 6) AS n";
/// Their rows have an order, or are all equal.
const QUERIES: [&str; 6] = [
    "SELECT a FROM hash1 WHERE k > 2",
    "SELECT k, b FROM hash1 ORDER BY b",
    "SELECT b FROM hash1 WHERE k = 3 ORDER BY b",
    "SELECT k FROM plain ORDER BY k",
    "SELECT k, rank() OVER (ORDER BY b) FROM hash1 ORDER BY 2",
    "SELECT count(*) FROM hash1",
];

fn statements() -> impl Strategy<Value = String> {
    let declare = ("DECLARE [cd] (BINARY )?(NO )?SCROLL CURSOR (WITH HOLD )?FOR ", select(&QUERIES[..]));
    prop_oneof![
        5 => declare.prop_map(|(start, query)| start + query),
        9 => "(FETCH|FETCH|MOVE) (NEXT|[1-9]|FORWARD 7|ALL) FROM [cd]",
        // Only `s` moves in other ways.
        1 => select(&QUERIES[..]).prop_map(|query| format!("DECLARE s SCROLL CURSOR WITH HOLD FOR {query}")),
        2 => "FETCH (PRIOR|LAST|ABSOLUTE 3|BACKWARD 2|0) FROM s",
        1 => "CLOSE (c|d|ALL)",
        4 => "BEGIN|BEGIN|COMMIT|ROLLBACK|SAVEPOINT p|ROLLBACK TO p",
        1 => "INSERT INTO hash1 VALUES \\('same', [3-9], 'new[a-z]{6}'\\)",
        2 => "PREPARE [pq] (\\((bigint|unknown|numeric\\(3, 1\\))\\) )?AS SELECT count\\(\\*\\), \\$1 \\+ 1 FROM hash1 WHERE k (=|>) \\$1",
        1 => "PREPARE [pq] \\(text, int\\) AS INSERT INTO hash1 VALUES \\('same', \\$2, \\$1\\) RETURNING k",
        4 => "EXECUTE [pq] \\((3|'4'|2 \\+ 3|4\\.6|NULL|true|abs\\(-7\\)|'new[a-z]{6}', [3-9])\\)",
        1 => "DEALLOCATE (p|ALL)",
    ]
}

pub(super) fn check(clients: &mut [Client; 2], cases: &mut Cases) {
    let mut rows = 0;
    for session in cases.take(SESSIONS, &vec((statements(), any::<bool>()), 50)) {
        for client in clients.iter_mut() {
            for reset in ["ROLLBACK", "DISCARD ALL", ROWS] {
                client.rows(reset);
            }
        }
        for (at, (sql, extended)) in session.iter().enumerate() {
            let [ours, theirs] = clients.each_mut().map(|client| answer(client, sql, *extended));
            assert_eq!(ours, theirs, "{:#?}", &session[..=at]);
            rows += ours.0.iter().filter(|reply| matches!(reply, Reply::Row(_))).count();
            // A failed transaction would reject most of the session.
            if ours.1 == 'E' {
                for client in clients.iter_mut() {
                    client.try_rows("ROLLBACK TO p").unwrap_or_else(|_| client.rows("ROLLBACK"));
                }
            }
        }
    }
    assert!(rows > 10 * SESSIONS, "only {rows} rows");
    for client in clients {
        client.rows("ROLLBACK");
    }
}

/// Runs a statement. If it fails, only the SQLSTATE is kept.
fn answer(client: &mut Client, sql: &str, extended: bool) -> (Vec<Reply>, char) {
    let messages = vec![
        Message::Parse(""),
        Message::Bind { portal: "", statement: "", binary_rows: sql.len().is_multiple_of(2) },
        Message::DescribePortal(""),
        Message::Execute { portal: "", rows: 0 },
    ];
    let statement = Statement::new("", sql);
    let request = if extended {
        Request::Extended(vec![(statement, messages)])
    } else {
        Request::Simple(vec![statement])
    };
    let mut replies = client.send(&request);
    if let Some(Reply::Error(error)) = replies.last() {
        replies = vec![Reply::Complete(error.code.clone())];
    }
    (replies, client.status)
}
