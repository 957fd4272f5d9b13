//! All objects of a connection's database, as `SHOW CREATE` prints them. It reads the source and the copy in the same way.

use std::collections::BTreeMap;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Row};

use super::text::Statement;
use crate::schema::statement::identifier;

const TABLES: &str = "SELECT TABLE_NAME, TABLE_TYPE, IFNULL(ENGINE, 'unknown') FROM information_schema.TABLES \
    WHERE TABLE_SCHEMA = DATABASE()";
const TRIGGERS: &str = "SELECT TRIGGER_NAME, EVENT_OBJECT_TABLE, ACTION_ORDER FROM information_schema.TRIGGERS \
    WHERE EVENT_OBJECT_SCHEMA = DATABASE()";
const OTHERS: &str = "SELECT BINARY ROUTINE_TYPE, BINARY ROUTINE_NAME FROM information_schema.ROUTINES \
    WHERE ROUTINE_SCHEMA = DATABASE() \
    UNION ALL SELECT 'EVENT', BINARY EVENT_NAME FROM information_schema.EVENTS WHERE EVENT_SCHEMA = DATABASE() \
    UNION ALL SELECT 'DATABASE', BINARY DATABASE()";

/// The kinds of objects, in the order in which they can be created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Database,
    Table,
    Package,
    PackageBody,
    Function,
    Procedure,
    View,
    Trigger,
    Event,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Object {
    pub(super) kind: Kind,
    pub(super) name: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Definition {
    /// In the character set `character_set_client` of the settings, else in UTF-8. Or why it cannot be read.
    pub(super) text: Result<Vec<u8>, String>,
    /// The other columns of `SHOW CREATE`, such as `sql_mode`.
    pub(super) settings: BTreeMap<String, String>,
    pub(super) details: Details,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Details {
    None,
    /// `form`: `BASE TABLE`, `SEQUENCE` or `SYSTEM VERSIONED`.
    Table {
        form: String,
        engine: String,
    },
    /// `order`: among the triggers that fire at the same moment.
    Trigger {
        table: String,
        order: u64,
    },
}

pub(super) type Catalog = BTreeMap<Object, Definition>;

/// The session needs [`SESSION`](super::source::SESSION).
pub(super) async fn read(connection: &mut Conn) -> Result<Catalog, Error> {
    let mut listed = Vec::new();
    for (name, form, engine) in connection.query::<(String, String, String), _>(TABLES).await? {
        if form == "VIEW" {
            listed.push((Object { kind: Kind::View, name }, Details::None));
        } else {
            listed.push((Object::table(&name), Details::Table { form, engine }));
        }
    }
    for (name, table, order) in connection.query(TRIGGERS).await? {
        listed.push((Object { kind: Kind::Trigger, name }, Details::Trigger { table, order }));
    }
    for (keyword, name) in connection.query::<(String, String), _>(OTHERS).await? {
        let kinds =
            [Kind::Database, Kind::Package, Kind::PackageBody, Kind::Function, Kind::Procedure, Kind::Event];
        let kind = kinds.into_iter().find(|kind| kind.keyword() == keyword);
        let kind =
            kind.ok_or_else(|| Error::Other(format!("{name} has the unknown type {keyword}").into()))?;
        listed.push((Object { kind, name }, Details::None));
    }

    let mut catalog = Catalog::new();
    for (object, details) in listed {
        let definition = define(connection, &object, details).await?;
        catalog.insert(object, definition);
    }
    Ok(catalog)
}

async fn define(connection: &mut Conn, object: &Object, details: Details) -> Result<Definition, Error> {
    let unreadable = "the import's user needs SELECT on mysql.proc".to_owned();
    let mut definition = Definition { text: Err(unreadable), settings: BTreeMap::new(), details };

    let mode = object.kind.sql_mode();
    if !mode.is_empty() {
        connection.query_drop(format!("SET sql_mode = '{mode}'")).await?;
    }
    let shown = connection.query_first::<Row, _>(format!("SHOW CREATE {}", object.sql())).await;
    if !mode.is_empty() {
        connection.query_drop("SET sql_mode = ''").await?;
    }
    let row = match shown {
        Ok(Some(row)) => row,
        Ok(None) => return Ok(definition),
        Err(Error::Server(error)) => return Ok(Definition { text: Err(error.message), ..definition }),
        Err(error) => return Err(error),
    };

    // The first column is the name.
    for (at, column) in row.columns_ref().iter().enumerate().skip(1) {
        let Some(Ok(value)) = row.get_opt::<Vec<u8>, _>(at) else { continue };
        let title = column.name_str();
        if title.starts_with("Create ") || title == "SQL Original Statement" {
            let is_table = object.kind == Kind::Table;
            definition.text = Ok(if is_table { Statement::new(&value, "").without_counter() } else { value });
        } else if title != "Created" {
            definition.settings.insert(title.into_owned(), String::from_utf8_lossy(&value).into_owned());
        }
    }
    Ok(definition)
}

impl Kind {
    pub(super) fn keyword(self) -> &'static str {
        match self {
            Self::Database => "DATABASE",
            Self::Table => "TABLE",
            Self::Package => "PACKAGE",
            Self::PackageBody => "PACKAGE BODY",
            Self::Function => "FUNCTION",
            Self::Procedure => "PROCEDURE",
            Self::View => "VIEW",
            Self::Trigger => "TRIGGER",
            Self::Event => "EVENT",
        }
    }

    /// The mode in which the server knows the keyword.
    pub(super) fn sql_mode(self) -> &'static str {
        if matches!(self, Self::Package | Self::PackageBody) { "ORACLE" } else { "" }
    }

    pub(super) fn is_code(self) -> bool {
        !matches!(self, Self::Database | Self::Table)
    }
}

impl Object {
    pub(super) fn table(name: &str) -> Self {
        Self { kind: Kind::Table, name: name.to_owned() }
    }

    /// ``VIEW `name` ``
    pub(super) fn sql(&self) -> String {
        format!("{} {}", self.kind.keyword(), identifier(&self.name))
    }
}

impl Definition {
    pub(super) fn setting(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str)
    }

    /// A text of this object, read with the object's `sql_mode`.
    pub(super) fn parse<'a>(&self, text: &'a [u8]) -> Statement<'a> {
        Statement::new(text, self.setting("sql_mode").unwrap_or_default())
    }

    pub(super) fn statement(&self) -> Option<Statement<'_>> {
        Some(self.parse(self.text.as_ref().ok()?))
    }

    /// The engine of a table that has no snapshots, and whose readers block its writers.
    pub(super) fn other_engine(&self) -> Option<&str> {
        match &self.details {
            Details::Table { engine, .. } if engine != "InnoDB" => Some(engine),
            _ => None,
        }
    }

    /// The table of a trigger, and its place there.
    pub(super) fn trigger(&self) -> Option<(&str, u64)> {
        match &self.details {
            Details::Trigger { table, order } => Some((table, *order)),
            _ => None,
        }
    }
}
