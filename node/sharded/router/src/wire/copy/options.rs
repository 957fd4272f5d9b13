//! The options of a COPY statement. Invalid ones are read somehow: PostgreSQL rejects them before any data is sent.

use pg_query::protobuf::DefElem;
use pg_query::{Node, NodeEnum};
use postgres_protocol::escape::{escape_identifier, escape_literal};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Text,
    Csv,
    Binary,
}

#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) format: Format,
    pub(super) delimiter: u8,
    pub(super) null: String,
    pub(super) quote: u8,
    pub(super) escape: u8,
    pub(crate) header: bool,
    given: Vec<(String, Value)>,
}

#[derive(Clone, Debug)]
enum Value {
    Missing,
    Text(String),
    Number(String),
    AllColumns,
    Columns(Vec<String>),
}

/// Those whose meaning does not change when each shard gets a part of the rows.
const SPLITTABLE: &str = "format freeze delimiter null default header quote escape force_quote force_not_null \
    force_null encoding on_error log_verbosity";

impl Options {
    pub(crate) fn read(nodes: &[Node]) -> Self {
        let option = |node: &Node| match &node.node {
            Some(NodeEnum::DefElem(option)) => Some((option.defname.clone(), Value::of(option))),
            _ => None,
        };
        let given: Vec<_> = nodes.iter().filter_map(option).collect();
        let text = |name: &str| find(&given, name).and_then(Value::text);
        let byte = |name: &str| text(name).and_then(|text| text.bytes().next());
        let (format, delimiter, null) = match text("format") {
            Some("csv") => (Format::Csv, b',', ""),
            Some("binary") => (Format::Binary, 0, ""),
            _ => (Format::Text, b'\t', "\\N"),
        };
        let quote = byte("quote").unwrap_or(b'"');
        let is_off = |word: &str| ["0", "false", "off"].iter().any(|off| word.eq_ignore_ascii_case(off));
        Self {
            format,
            delimiter: byte("delimiter").unwrap_or(delimiter),
            null: text("null").unwrap_or(null).to_owned(),
            quote,
            escape: byte("escape").unwrap_or(quote),
            header: find(&given, "header").is_some_and(|value| !value.text().is_some_and(is_off)),
            given,
        }
    }

    /// The list in parentheses. Empty if there are no options.
    pub(crate) fn sql(&self) -> String {
        let option = |(name, value): &(String, Value)| {
            let value = match value {
                Value::Missing => String::new(),
                Value::Text(text) => escape_literal(text),
                Value::Number(number) => number.clone(),
                Value::AllColumns => "*".into(),
                Value::Columns(names) => {
                    format!(
                        "({})",
                        names.iter().map(|it| escape_identifier(it)).collect::<Vec<_>>().join(", ")
                    )
                }
            };
            format!("{} {value}", escape_identifier(name))
        };
        let list = self.given.iter().map(option).collect::<Vec<_>>().join(", ");
        if list.is_empty() { list } else { format!("({list})") }
    }

    /// Whether the data can ask for the default of a column.
    pub(crate) fn has_default(&self) -> bool {
        find(&self.given, "default").is_some()
    }

    /// The first option that would count on each shard separately, or is unknown.
    pub(crate) fn not_splittable(&self) -> Option<&str> {
        let mut names = self.given.iter().map(|(name, _)| &name[..]);
        names.find(|name| !SPLITTABLE.split_whitespace().any(|known| known == *name))
    }

    /// The encoding as PostgreSQL compares its names. `None` for UTF8.
    pub(crate) fn encoding(&self) -> Option<String> {
        let name = find(&self.given, "encoding")?.text()?.to_ascii_lowercase();
        let name: String = name.chars().filter(char::is_ascii_alphanumeric).collect();
        (!matches!(&name[..], "utf8" | "unicode" | "sqlascii")).then_some(name)
    }

    /// Whether a byte of a longer character can look like a delimiter or a backslash.
    pub(crate) fn hides_ascii(&self) -> bool {
        let is_among = |name: String| {
            ["jis", "kanji", "big5", "gb", "uhc", "johab", "932", "936", "949", "950"]
                .iter()
                .any(|part| name.contains(part))
        };
        self.encoding().is_some_and(is_among)
    }

    /// Whether an option names the column.
    pub(crate) fn names(&self, column: &str) -> bool {
        self.given
            .iter()
            .any(|(_, value)| matches!(value, Value::Columns(names) if names.iter().any(|it| it == column)))
    }

    /// Whether an option such as `force_quote` applies to the column.
    pub(super) fn applies(&self, option: &str, column: &str) -> bool {
        match find(&self.given, option) {
            Some(Value::AllColumns) => true,
            Some(Value::Columns(names)) => names.iter().any(|name| name == column),
            _ => false,
        }
    }
}

fn find<'a>(given: &'a [(String, Value)], name: &str) -> Option<&'a Value> {
    given.iter().find(|(known, _)| known == name).map(|(_, value)| value)
}

impl Value {
    fn of(option: &DefElem) -> Self {
        let word = |node: &Node| match &node.node {
            Some(NodeEnum::String(word)) => word.sval.clone(),
            _ => String::new(),
        };
        match option.arg.as_ref().and_then(|node| node.node.as_ref()) {
            Some(NodeEnum::String(text)) => Self::Text(text.sval.clone()),
            Some(NodeEnum::Boolean(value)) => Self::Text(value.boolval.to_string()),
            Some(NodeEnum::Integer(number)) => Self::Number(number.ival.to_string()),
            Some(NodeEnum::Float(number)) => Self::Number(number.fval.clone()),
            Some(NodeEnum::AStar(_)) => Self::AllColumns,
            Some(NodeEnum::List(list)) => Self::Columns(list.items.iter().map(word).collect()),
            _ => Self::Missing,
        }
    }

    fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) | Self::Number(text) => Some(text),
            _ => None,
        }
    }
}
