//! Each line of a script is a request. Lines that start with `--` are left out, and ` \; ` separates statements.
//!
//! | a line ends with | meaning |
//! |---|---|
//! | `\bind QUERY`, `\bind_binary QUERY` | the parameters are the row of this query |
//! | `\data COPY …` | the data is the output of this statement |
//! | `\binary` | rows are binary |
//! | `\parts` | the portal is read row by row |
//! | `\parse NAME`, `\run NAME` | prepares the statement in the protocol; runs the one with this name |
//!
//! A statement with `ORDER BY` must have a total order. Write `order by` for any other.

use crate::client::{Cell, Client};
use crate::compare::Outcome;
use crate::grammar::PREPARED;
use crate::request::{Effect, Message, Order, Parameter, Request, Statement};

/// `source` is a connection to an empty database of PostgreSQL.
pub(crate) fn requests(script: &str, source: &mut Client) -> Vec<Request> {
    let lines = script.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("--"));
    lines.map(|line| request(line, source)).collect()
}

fn request(line: &str, source: &mut Client) -> Request {
    let Some((text, ending)) = line.split_once(" \\").filter(|(_, ending)| !ending.starts_with(';')) else {
        return Request::Simple(line.split(" \\; ").map(statement).collect());
    };
    let (command, argument) = ending.split_once(' ').unwrap_or((ending, ""));
    let name = || PREPARED.into_iter().find(|name| *name == argument).expect(line);
    let mut statement = statement(text);
    let messages = match command {
        "data" => {
            let copied = source.copy(argument, false, &[], false);
            assert!(copied.message.is_empty(), "{line}: {}", copied.message);
            return Request::Simple(vec![Statement { data: copied.data, ..statement }]);
        }
        "bind" | "bind_binary" => {
            statement.parameters = parameters(argument, command == "bind_binary", source);
            call("", false, &[0])
        }
        "binary" => call("", true, &[0]),
        "parts" => call("", false, &[1, 1, 1, 0]),
        "parse" => vec![Message::Parse(name())],
        "run" => call(name(), false, &[0]).split_off(1),
        _ => panic!("{line}: unknown ending"),
    };
    Request::Extended(vec![(statement, messages)])
}

fn statement(text: &str) -> Statement {
    let effect = match text.split(' ').next() {
        Some("COMMIT") => Effect::EndsTransaction,
        Some("SELECT" | "SHOW") => Effect::Reads,
        _ => Effect::Changes,
    };
    let order = if text.contains("ORDER BY") { Order::Total } else { Order::Open };
    Statement { order, effect, ..Statement::new("script", text) }
}

fn call(statement: &'static str, binary_rows: bool, parts: &[i32]) -> Vec<Message> {
    let bind = Message::Bind { portal: "", statement, binary_rows };
    let parts = parts.iter().map(|rows| Message::Execute { portal: "", rows: *rows });
    [Message::Parse(statement), bind, Message::DescribePortal("")].into_iter().chain(parts).collect()
}

fn parameters(query: &str, is_binary: bool, source: &mut Client) -> Vec<Parameter> {
    let texts = source.rows(query).remove(0);
    let request = Request::Extended(vec![(statement(query), call("", is_binary, &[0]))]);
    let sent = Outcome(source.send(&request)).rows().pop().expect(query);
    let parameter = |(text, sent): (Cell, Cell)| Parameter {
        oid: 0,
        text: text.0.is_some().then(|| text.text()),
        binary: sent.0.filter(|_| is_binary).map(Vec::from),
    };
    texts.into_iter().zip(sent).map(parameter).collect()
}
