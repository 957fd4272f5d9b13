//! What a client sends until it waits for ReadyForQuery, and its form for psql.

use std::fmt::{self, Display};

#[derive(Clone, Debug)]
pub(crate) enum Request {
    /// One Query message.
    Simple(Vec<Statement>),
    /// The messages of each statement, then Sync.
    Extended(Vec<(Statement, Vec<Message>)>),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Statement {
    pub(crate) text: String,
    /// The rule of the grammar. Differences are grouped by it.
    pub(crate) label: &'static str,
    pub(crate) parameters: Vec<Parameter>,
    /// For `COPY … FROM STDIN`, if it is the only statement of its request.
    pub(crate) data: Vec<u8>,
    pub(crate) order: Order,
    pub(crate) effect: Effect,
    /// Several rows can fail for different reasons. SQL does not define which is first.
    pub(crate) fails_in_any_order: bool,
    /// Writes NULL into a sharding column. No shard has to accept such a row.
    pub(crate) writes_null_key: bool,
}

/// The order of rows that SQL defines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Order {
    #[default]
    Open,
    /// Only that of the values in this column, counted from 0.
    Column(usize),
    Total,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Effect {
    Reads,
    #[default]
    Changes,
    EndsTransaction,
}

#[derive(Clone, Debug)]
pub(crate) struct Parameter {
    /// 0 lets the server infer the type.
    pub(crate) oid: u32,
    pub(crate) text: Option<String>,
    /// Sent instead of the text.
    pub(crate) binary: Option<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Message {
    Parse(&'static str),
    DescribeStatement(&'static str),
    CloseStatement(&'static str),
    Bind {
        portal: &'static str,
        statement: &'static str,
        binary_rows: bool,
    },
    DescribePortal(&'static str),
    Execute {
        portal: &'static str,
        rows: i32,
    },
    ClosePortal(&'static str),
    /// The client then waits for the replies to all earlier messages.
    Flush,
}

impl Statement {
    pub(crate) fn new(label: &'static str, text: impl Into<String>) -> Self {
        Self { label, text: text.into(), ..Self::default() }
    }

    /// With literals in place of the parameters.
    fn inlined(&self) -> String {
        self.parameters.iter().enumerate().rev().fold(self.text.clone(), |text, (at, parameter)| {
            text.replace(&format!("${}", at + 1), &parameter.text.as_deref().map_or("NULL".into(), quoted))
        })
    }
}

impl Request {
    pub(crate) fn one(label: &'static str, text: impl Into<String>) -> Self {
        Self::Simple(vec![Statement::new(label, text)])
    }

    pub(crate) fn statements(&self) -> Vec<&Statement> {
        match self {
            Self::Simple(statements) => statements.iter().collect(),
            Self::Extended(calls) => calls.iter().map(|(statement, _)| statement).collect(),
        }
    }
}

pub(crate) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// The text of one Query. A separator after a line comment needs a new line.
pub(crate) fn joined(statements: &[Statement], separator: &str) -> String {
    let ended = |statement: &Statement| format!("{}{separator}", closed(&statement.text));
    let (last, others) = statements.split_last().unwrap();
    others.iter().map(ended).chain([last.text.clone()]).collect()
}

fn closed(text: &str) -> String {
    let in_comment = text.lines().last().is_some_and(|line| line.contains("--"));
    format!("{text}{}", if in_comment { "\n" } else { "" })
}

/// psql has no extended protocol, so its messages are comments.
impl Display for Request {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        let calls = match self {
            Self::Simple(all) if !all[0].data.is_empty() => {
                return writeln!(out, "{};\n-- data: {}", all[0].text, all[0].data.escape_ascii());
            }
            Self::Simple(statements) => return writeln!(out, "{};", closed(&joined(statements, " \\; "))),
            Self::Extended(calls) => calls,
        };
        for (at, (statement, messages)) in calls.iter().enumerate() {
            writeln!(out, "-- {messages:?}{}", if at + 1 == calls.len() { ", Sync" } else { "" })?;
            let runs = messages.iter().any(|message| matches!(message, Message::Bind { .. }));
            if !runs || !statement.parameters.is_empty() {
                let form = |one: &Parameter| (one.oid, if one.binary.is_some() { "binary" } else { "text" });
                let forms: Vec<_> = statement.parameters.iter().map(form).collect();
                writeln!(out, "--   {} {forms:?}", statement.text.replace('\n', " "))?;
            }
            if runs {
                writeln!(out, "{};", closed(&statement.inlined()))?;
            }
        }
        Ok(())
    }
}
