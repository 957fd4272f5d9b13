//! The query that reads one source on a shard.

use std::collections::BTreeSet;

use super::first_rows::Cut;
use crate::build::transfer::{Carrier, weighted};

/// The rows for one mention of a table, or for a subquery.
///
/// Its query is kept in parts, so that restrictions can be added later: `SELECT {values} {from} WHERE {conditions} {end}`.
#[derive(Debug, Default)]
pub struct Source {
    /// False if the first of the statement's shards has all rows.
    pub is_sharded: bool,
    pub carriers: Vec<Carrier>,
    /// The statement reads the real table. Its rows are fetched only to restrict other sources.
    pub is_in_place: bool,
    /// The select list. For a table, it has NULL in the place of each column that is not needed.
    pub(super) values: Vec<String>,
    /// The text from FROM up to WHERE.
    pub(super) from: String,
    pub(super) conditions: Vec<String>,
    /// The text after the conditions, such as ORDER BY and LIMIT.
    pub(super) end: String,
    /// Further conditions. Each applies only after its drivers have been read.
    pub(super) restrictions: Vec<Restriction>,
    pub(super) guess: Guess,
    /// Set if only the table's first rows are fetched, which may be too few.
    pub(super) cut: Option<Cut>,
    /// Set only for the source that `target` adds: an expression for the version of a row.
    pub(super) version: Option<String>,
}

/// A condition that reads the rows of other sources from their parameters.
#[derive(Debug)]
pub(super) struct Restriction {
    /// The indexes of those sources. Empty if the condition needs only constants.
    pub(super) drivers: BTreeSet<usize>,
    pub(super) condition: String,
}

/// What the statement suggests about the number of a source's rows, the fewest first. `schedule` tries sources in this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Guess {
    /// It has a LIMIT, a single group, or a value for its primary key.
    Few,
    /// A few rows of a driver restrict it.
    LookedUp,
    /// It has a value for one of its columns.
    Equality,
    /// It has some other condition.
    Filtered,
    /// Many rows of a driver restrict it.
    Joined,
    /// Only its first rows are fetched. They are more likely to be enough after a driver has restricted it.
    Cut,
    #[default]
    WholeTable,
    /// A shard may have to compute all of the subquery to return its first row.
    WholeResult,
    /// The groups of a table that has no selective condition.
    PartialGroups,
}

impl Source {
    /// The text that EXPLAIN shows for this source. It omits the unneeded columns, and the restrictions that need a driver.
    /// `tables` also compares this text to find mentions that can share a source.
    pub fn shown(&self) -> String {
        let needed = self.values.iter().filter(|value| !value.starts_with("CAST(NULL"));
        self.select(&needed.cloned().collect::<Vec<_>>().join(", "))
    }

    /// The sources whose rows can restrict this one.
    pub fn drivers(&self) -> BTreeSet<usize> {
        self.restrictions.iter().flat_map(|restriction| &restriction.drivers).copied().collect()
    }

    /// The restrictions that need only these drivers.
    pub(super) fn restrictions_by<'a>(
        &'a self,
        drivers: &'a BTreeSet<usize>,
    ) -> impl Iterator<Item = &'a Restriction> {
        self.restrictions.iter().filter(|restriction| restriction.drivers.is_subset(drivers))
    }

    /// The query with the restrictions by these drivers. Each of its rows has the label, and one row of the source.
    pub(super) fn query(&self, label: usize, drivers: &BTreeSet<usize>) -> String {
        format!("(SELECT {label}, {} {})", self.record(), self.clauses(drivers))
    }

    /// An expression for one row in the binary format.
    pub(super) fn record(&self) -> String {
        format!("pg_catalog.record_send(ROW({}))", self.values.join(", "))
    }

    /// The query with this select list, and without drivers.
    pub(super) fn select(&self, list: &str) -> String {
        format!("SELECT {list} {}", self.clauses(&BTreeSet::new()))
    }

    /// The text after the select list.
    fn clauses(&self, drivers: &BTreeSet<usize>) -> String {
        let restrictions = self.restrictions_by(drivers).map(|restriction| &restriction.condition);
        let conditions: Vec<&str> = self.conditions.iter().chain(restrictions).map(String::as_str).collect();
        let condition = conditions.join(") AND (");

        if condition.is_empty() {
            format!("{}{}", self.from, self.end)
        } else {
            format!("{} WHERE ({condition}){}", self.from, self.end)
        }
    }
}

/// One query for several sources, so that their rows come from one snapshot. `None` if there are none.
pub(super) fn union(queries: impl Iterator<Item = String>) -> Option<String> {
    let query = queries.collect::<Vec<_>>().join(" UNION ALL ");
    (!query.is_empty()).then(|| format!("SELECT {}", weighted(&query)))
}
