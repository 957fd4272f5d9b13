//! Gets rows from the oracle for a prepared statement that only the router still runs after a migration.
//!
//! A domain and its base type have the same description in the protocol. If a column changes from one to the other,
//! PostgreSQL rejects the statements that return it, and the router does not. The oracle then prepares the statement
//! again. If that changes its description, the error stands, and the router should have returned it too.

use std::collections::BTreeMap;

use crate::client::{Client, Reply, Type};
use crate::request::{Message, Request, Statement};
use crate::servers::{Oracle, Product};

/// How the oracle has described each named statement when it was prepared.
#[derive(Default)]
pub(crate) struct Descriptions(BTreeMap<&'static str, Vec<Reply>>);

impl Descriptions {
    /// Returns the oracle's replies to a request, which `send` sends for the first time.
    pub(crate) fn expected(
        &mut self,
        oracle: &mut Client,
        request: &Request,
        from_router: &[Reply],
        send: impl FnOnce(&mut Client) -> Vec<Reply>,
    ) -> Vec<Reply> {
        let Request::Extended(calls) = request else { return send(oracle) };
        let [(statement, messages)] = &calls[..] else { return send(oracle) };

        match messages[..] {
            [Message::CloseStatement(_), Message::Parse(name), ..] => {
                let replies = send(oracle);
                if replies.contains(&Reply::Parsed) {
                    self.0.insert(name, describe(oracle, name));
                }
                replies
            }
            [Message::Bind { statement: name, .. }, ..] if !is_rejected(from_router) => {
                let replies = undo_if_rejected(oracle, send);
                let runs_again = is_rejected(&replies) && self.prepare_again(oracle, name, statement);
                if runs_again { oracle.send(request) } else { replies }
            }
            _ => send(oracle),
        }
    }

    /// Keeps the types of the parameters. Returns whether the description is the same as before.
    fn prepare_again(&self, oracle: &mut Client, name: &'static str, statement: &Statement) -> bool {
        let before = &self.0[name];
        let Reply::Parameters(types) = &before[0] else { panic!("{name} was described as {before:?}") };

        let mut statement = statement.clone();
        for (parameter, of) in statement.parameters.iter_mut().zip(types) {
            if let Type::Oid(oid) = of {
                parameter.oid = *oid;
            }
        }

        let messages = vec![Message::CloseStatement(name), Message::Parse(name)];
        oracle.send(&Request::Extended(vec![(statement, messages)]));
        describe(oracle, name) == *before
    }
}

/// An open transaction goes on after a rejection, but not after other errors.
fn undo_if_rejected(oracle: &mut Client, send: impl FnOnce(&mut Client) -> Vec<Reply>) -> Vec<Reply> {
    if oracle.status != 'T' {
        return send(oracle);
    }

    oracle.rows("SAVEPOINT attempt");
    let replies = send(oracle);
    let has_failed = oracle.status == 'E';
    oracle.rows(if has_failed { "ROLLBACK TO attempt; RELEASE attempt" } else { "RELEASE attempt" });

    // The error must also undo the settings and locks from before the savepoint.
    if has_failed && !is_rejected(&replies) {
        oracle.try_rows("SELECT 1 / 0").unwrap_err();
    }
    replies
}

fn describe(oracle: &mut Client, name: &'static str) -> Vec<Reply> {
    oracle.send(&Request::Extended(vec![(Statement::default(), vec![Message::DescribeStatement(name)])]))
}

fn is_rejected(replies: &[Reply]) -> bool {
    let message = "cached plan must not change result type";
    replies.iter().any(|reply| matches!(reply, Reply::Error(error) if error.message == message))
}

#[test]
fn a_prepared_statement_runs_until_its_description_changes() {
    let (product, oracle) = (Product::start(2), Oracle::start());
    let (mut router, mut oracle) = (product.router.connect(), oracle.database("domain").0.connect());
    let select = Statement::new("", "SELECT v FROM range1 ORDER BY k");
    let request = |messages| Request::Extended(vec![(select.clone(), messages)]);
    let prepare = request(vec![Message::Parse("s"), Message::DescribeStatement("s")]);
    let bind = Message::Bind { portal: "", statement: "s", binary_rows: true };
    let execute = request(vec![bind, Message::Execute { portal: "", rows: 0 }]);

    for client in [&mut router, &mut oracle] {
        client.rows("CREATE DOMAIN d AS int; CREATE TABLE range1 (k int PRIMARY KEY, v d)");
        client.rows("INSERT INTO range1 VALUES (1, 5), (11, 6)");
        client.send(&prepare);
    }
    let rows = oracle.send(&execute);
    assert_eq!(rows.last(), Some(&Reply::Complete("SELECT 2".into())));
    assert_eq!(router.send(&execute), rows);

    for client in [&mut router, &mut oracle] {
        client.rows("ALTER TABLE range1 ALTER v TYPE int");
    }
    assert!(is_rejected(&oracle.send(&execute)));
    assert_eq!(router.send(&execute), rows);

    router.rows("ALTER TABLE range1 ALTER v TYPE bigint");
    assert!(is_rejected(&router.send(&execute)));
}
