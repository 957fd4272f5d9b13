//! Compares the replies of the router and of the oracle, as far as SQL and the protocol define them.

use std::fmt::Write;

use crate::client::{Cell, Reply, Report, Row, Type};
use crate::request::{Effect, Message, Order, Request, Statement};

/// Values of the sequence `invoices` start with this. Only their uniqueness is defined.
pub(crate) const INVOICE: &str = "INV-";
/// The column that `now()` is written to. Only comparisons of its values are defined.
const CLOCK_COLUMN: &str = "seen";

pub(crate) const NOT_FLUSHED: &str = "no reply after Flush";
pub(crate) const UNKNOWN_TYPE: &str = "an OID that is not in pg_type";

/// The replies to one statement.
#[derive(Debug)]
pub(crate) struct Outcome(pub(crate) Vec<Reply>);

/// Splits replies by statement. Replies to the final commit belong to the last statement.
pub(crate) fn outcomes(request: &Request, replies: &[Reply]) -> Vec<Outcome> {
    let mut awaited: Vec<usize> = match request {
        Request::Simple(statements) => vec![1; statements.len()],
        Request::Extended(calls) => calls.iter().map(|(_, messages)| answered(messages).count()).collect(),
    };
    let mut all = vec![Outcome(Vec::new())];
    for reply in replies {
        let at = all.len() - 1;
        all[at].0.push(reply.clone());
        if is_progress(request, reply) && at + 1 < awaited.len() {
            awaited[at] -= 1;
            if awaited[at] == 0 {
                all.push(Outcome(Vec::new()));
            }
        }
    }
    all
}

/// The request for the oracle if the router refused a part: all that succeeded, then an error.
pub(crate) fn failing_at_refusal(request: &Request, replies: &[Reply]) -> Request {
    let mut done = replies.iter().filter(|reply| is_progress(request, reply)).count();
    let failing = Statement::new("", "SELECT 1 / 0");
    match request {
        Request::Simple(all) => Request::Simple(all.iter().take(done).cloned().chain([failing]).collect()),
        Request::Extended(calls) => {
            let mut kept = Vec::new();
            for (statement, messages) in calls {
                let messages: Vec<Message> = answered(messages).take(done).collect();
                done -= messages.len();
                kept.push((statement.clone(), messages));
            }
            kept.push((failing, vec![Message::DescribePortal("missing")]));
            Request::Extended(kept)
        }
    }
}

fn answered(messages: &[Message]) -> impl Iterator<Item = Message> {
    messages.iter().copied().filter(|message| *message != Message::Flush)
}

fn is_progress(request: &Request, reply: &Reply) -> bool {
    match request {
        Request::Simple(_) => matches!(reply, Reply::Complete(_)),
        Request::Extended(_) => reply.ends_message(),
    }
}

/// The kind of difference, if there is one. `any_order`: the rows can fail in any order.
pub(crate) fn difference(
    statement: &Statement,
    any_order: bool,
    router: &Outcome,
    oracle: &Outcome,
) -> Option<String> {
    let label = statement.label;
    if router.0.contains(&Reply::NotFlushed) {
        return Some(NOT_FLUSHED.into());
    }
    if router.is_broken() {
        return Some(format!("connection broken: {label}"));
    }
    match (router.error(), oracle.error()) {
        (Some(_), _) if router.0.iter().skip_while(|reply| !matches!(reply, Reply::Error(_))).count() > 1 => {
            Some("messages after an error".into())
        }
        // A statement with two faults. PostgreSQL converts the parameters before it finds that the schema has changed.
        (Some(ours), Some(theirs))
            if ours.code.starts_with("42")
                && theirs.code.starts_with("22")
                && is_about_prepared(router, oracle) =>
        {
            None
        }
        (Some(ours), Some(theirs)) => errors_differ(any_order, ours, theirs),
        // A portal whose Bind has failed is left empty in PostgreSQL.
        (Some(ours), None) if ours.code == "25P02" && oracle.0.contains(&Reply::Empty) => None,
        (Some(ours), None) => Some(format!("only the router fails: {}", general(ours))),
        (None, Some(theirs)) => Some(format!("only PostgreSQL fails: {}", general(theirs))),
        (None, None) => results_differ(statement, router, oracle),
    }
}

/// Whether PostgreSQL has failed in the Bind of a statement that an earlier request had parsed.
fn is_about_prepared(router: &Outcome, oracle: &Outcome) -> bool {
    router.0.first() == Some(&Reply::Bound) && oracle.0.len() == 1
}

/// Whether both servers are still in the same state after a difference, as far as the replies show.
pub(crate) fn is_harmless(statement: &Statement, router: &Outcome, oracle: &Outcome) -> bool {
    let same = router.tags() == oracle.tags() && sorted(router.rows()) == sorted(oracle.rows());
    match (router.error(), oracle.error()) {
        _ if router.is_broken() => false,
        (None, None) => same || statement.effect == Effect::Reads,
        (ours, theirs) => ours.is_some() == theirs.is_some(),
    }
}

fn errors_differ(any_order: bool, ours: &Report, theirs: &Report) -> Option<String> {
    // Cardinality, data, constraints, check options, policies, RAISE.
    let of_a_row = |error: &Report| {
        ["21", "22", "23", "44", "42501", "P0"].iter().any(|class| error.code.starts_with(class))
    };
    // PostgreSQL converts the constants of all rows before it checks ON CONFLICT and READ ONLY.
    if any_order && (of_a_row(ours) || matches!(&ours.code[..], "42P10" | "25006")) && of_a_row(theirs) {
        return None;
    }
    // A portal that fails in Bind does not exist afterwards, but the router may report that error in Execute.
    if (&ours.code[..], &theirs.code[..]) == ("25P02", "34000") {
        return None;
    }
    if ours.code != theirs.code {
        return Some(format!("SQLSTATE: {} instead of {}", general(ours), theirs.code));
    }
    // The router may rewrite a statement, and then leave out the position of other errors.
    let is_required = theirs.message.starts_with("syntax error");
    match &ours.position {
        same if *same == theirs.position => None,
        none if none.is_empty() => is_required.then(|| "syntax error without a position".into()),
        _ => Some("wrong position of an error".into()),
    }
}

fn results_differ(statement: &Statement, router: &Outcome, oracle: &Outcome) -> Option<String> {
    let (ours, theirs) = (router.rows(), oracle.rows());
    let ordered = |rows: &[Row]| match statement.order {
        Order::Open => Vec::new(),
        Order::Column(at) => rows.iter().map(|row| row.get(at).cloned().into_iter().collect()).collect(),
        Order::Total => rows.to_vec(),
    };
    let (our_frame, their_frame) = (router.frame(), oracle.frame());
    let first =
        (0..our_frame.len().max(their_frame.len())).find(|at| our_frame.get(*at) != their_frame.get(*at));
    let what = match first.map(|at| (our_frame.get(at), their_frame.get(at))) {
        Some((Some(Reply::Columns(all)), _))
            if all.iter().any(|one| one.of == Type::Named(UNKNOWN_TYPE.into())) =>
        {
            return Some(format!("a column has {UNKNOWN_TYPE}"));
        }
        Some((Some(Reply::Columns(_)), Some(Reply::Columns(_)))) => "columns",
        Some((Some(Reply::Parameters(_)), Some(Reply::Parameters(_)))) => "types of parameters",
        _ if sorted(ours.clone()) != sorted(theirs.clone()) => "rows",
        Some((Some(Reply::Complete(_)), Some(Reply::Complete(_))))
            if oracle.0.contains(&Reply::Suspended) || oracle.tags().len() > 1 =>
        {
            return Some("command tag of a portal that is read in parts".into());
        }
        Some((Some(Reply::Complete(_)), Some(Reply::Complete(_)))) => "command tag",
        Some((ours, theirs)) => return Some(format!("message {} instead of {}", name(ours), name(theirs))),
        None if ordered(&ours) != ordered(&theirs) => "order",
        None => {
            let (ours, theirs) = (router.notices(), oracle.notices());
            let count = |notices: &[Report], one| notices.iter().filter(|notice| *notice == one).count();
            let odd = ours.iter().chain(&theirs).find(|one| count(&ours, *one) != count(&theirs, *one))?;
            let how = if count(&ours, odd) > count(&theirs, odd) { "extra" } else { "missing" };
            return Some(format!("{how} notice: {}", general(odd)));
        }
    };
    Some(format!("{what}: {}", statement.label))
}

fn name(reply: Option<&&Reply>) -> String {
    reply.map_or("none".into(), |reply| {
        format!("{reply:?}").chars().take_while(char::is_ascii_alphabetic).collect()
    })
}

/// The SQLSTATE and the message, without names and numbers.
pub(crate) fn general(report: &Report) -> String {
    let unquoted: Vec<&str> = report.message.split('"').step_by(2).collect();
    let unquoted = unquoted.join("_");
    let words =
        unquoted.split(' ').map(|word| if word.contains(|c: char| c.is_ascii_digit()) { "_" } else { word });
    format!("{} {}", report.code, words.take(16).collect::<Vec<_>>().join(" "))
}

pub(crate) fn sorted<T: Ord>(mut all: Vec<T>) -> Vec<T> {
    all.sort();
    all
}

impl Outcome {
    pub(crate) fn error(&self) -> Option<&Report> {
        self.0.iter().find_map(|reply| if let Reply::Error(report) = reply { Some(report) } else { None })
    }

    /// The rows, with a fixed text for values that differ between any two servers.
    pub(crate) fn rows(&self) -> Vec<Row> {
        let (mut clock, mut rows) = (None, Vec::new());
        for reply in &self.0 {
            match reply {
                Reply::Columns(columns) => {
                    clock = columns.iter().position(|column| column.name == CLOCK_COLUMN);
                }
                Reply::Row(row) => {
                    let masked = |(at, cell): (usize, &Cell)| match &cell.0 {
                        Some(_) if Some(at) == clock => Cell(Some("(now)".into())),
                        Some(bytes) if bytes.starts_with(INVOICE.as_bytes()) => Cell(Some(INVOICE.into())),
                        _ => cell.clone(),
                    };
                    rows.push(row.iter().enumerate().map(masked).collect());
                }
                _ => {}
            }
        }
        rows
    }

    /// Formats the outcome as SQL comments.
    pub(crate) fn shown(&self) -> String {
        let mut text = String::new();
        for reply in &self.0 {
            let _ = match reply {
                Reply::Columns(columns) => {
                    let columns = columns.iter().map(|column| format!("{} {:?}", column.name, column.of));
                    writeln!(text, "--   Columns: {}", columns.collect::<Vec<_>>().join(", "))
                }
                Reply::Row(row) => writeln!(text, "--   {row:?}"),
                other => writeln!(text, "--   {other:?}"),
            };
        }
        text
    }

    fn is_broken(&self) -> bool {
        self.0.iter().any(|reply| matches!(reply, Reply::Broken(_)))
    }

    fn frame(&self) -> Vec<&Reply> {
        self.0.iter().filter(|reply| !matches!(reply, Reply::Row(_) | Reply::Notice(_))).collect()
    }

    fn tags(&self) -> Vec<&Reply> {
        self.0.iter().filter(|reply| matches!(reply, Reply::Complete(_))).collect()
    }

    fn notices(&self) -> Vec<Report> {
        let notice = |reply: &Reply| match reply {
            Reply::Notice(report) => Some(Report { position: String::new(), ..report.clone() }),
            _ => None,
        };
        self.0.iter().filter_map(notice).collect()
    }
}
