//! The SQL that reads rows which the router has brought from other shards.
//!
//! Few rows are array parameters. Many are stored in batches before the statement, see `transfer.sql`; the parameters then
//! only give their types.

use postgres_protocol::escape::escape_identifier;

use crate::schema::shape::Shape;

/// Creates the functions that store and read batches.
pub const MOVED_SQL: &str = include_str!("transfer.sql");
pub const WEIGHT_BYTES: usize = 512;
/// The rows that PostgreSQL expects in an array that it cannot see.
const ASSUMED_ROWS: usize = 10;

/// A result column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    pub oid: u32,
    /// Such as the length of a `varchar`.
    pub modifier: u32,
}

/// One array parameter. It has whole rows of a table, or one column of a result.
#[derive(Clone, Debug)]
pub enum Carrier {
    /// The rows of a table, with the quoted name of the table.
    Rows(String),
    Column {
        element: u32,
        array: u32,
    },
}

/// The rows of one source.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stored {
    /// Part of the names of the batches.
    pub id: u64,
    /// 0 if the parameters have the rows.
    pub batches: usize,
    pub rows: usize,
}

impl Stored {
    /// The start of the names of the cursors that have the batches of one array. Their number follows, from 1.
    pub fn prefix(self, array: usize) -> String {
        format!("quartet_{}_{array}_", self.id)
    }

    /// An item of FROM with the rows of the table `path`.
    pub(crate) fn table(self, path: &str, parameter: usize) -> String {
        match self.batches {
            0 => format!("pg_catalog.unnest(${parameter}::{path}[])"),
            batches => format!(
                "quartet.moved(${parameter}::{path}[], '{}', {batches}, {})",
                self.prefix(0),
                self.steps()
            ),
        }
    }

    /// A query with `count` columns, whose parameters begin with `first`.
    pub(crate) fn columns(self, first: usize, count: usize) -> String {
        let column = |at: usize| match self.batches {
            0 => format!("pg_catalog.unnest(${})", first + at),
            batches => format!(
                "pg_catalog.unnest(CASE WHEN step <= {batches} THEN quartet.batch(${}, '{}', step) END)",
                first + at,
                self.prefix(at)
            ),
        };
        let list = (0..count).map(column).collect::<Vec<_>>().join(", ");
        match self.batches {
            0 => format!("SELECT {list}"),
            _ => format!("SELECT {list} FROM pg_catalog.generate_series(1, {}) AS step", self.steps()),
        }
    }

    /// Those after the last batch are empty. They make PostgreSQL plan for the true number of rows.
    fn steps(self) -> usize {
        self.batches.max(self.rows / ASSUMED_ROWS)
    }
}

/// What follows SELECT for a query that returns a label and a row. A long row is followed by NULLs, one for each
/// [`WEIGHT_BYTES`] of it. A request for a number of rows is then also one for a number of bytes.
pub(crate) fn weighted(query: &str) -> String {
    format!(
        "label, CASE step WHEN 0 THEN content END FROM (SELECT *, \
         pg_catalog.generate_series(0, pg_catalog.length(content) / {WEIGHT_BYTES}) AS step \
         FROM (SELECT * FROM ({query}) AS made OFFSET 0) AS made (label, content)) AS weighted"
    )
}

impl Shape {
    /// An item of FROM with the rows in the array `$parameter`. The names follow the positions that the rows were made
    /// with, also if the table has changed since.
    pub(crate) fn rows_in(&self, parameter: usize, stored: Stored) -> String {
        self.named(&stored.table(&self.path, parameter))
    }

    pub(crate) fn named(&self, rows: &str) -> String {
        let names: Vec<String> = self.columns.iter().map(|column| escape_identifier(&column.name)).collect();
        let names = if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) };
        format!("{rows} AS quartet_rows{names}")
    }
}
