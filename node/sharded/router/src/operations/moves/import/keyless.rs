//! Names the tables whose changes cannot be followed. The user accepts each, or all that lack a key at once.

use quartet_client::import::{Accepted, Difference};
use serde::Deserialize;

use super::Import;
use crate::operations::moves::run::Stop;
use crate::operations::moves::supervisor::name_some;

/// A row of `keyless.sql`.
#[derive(Deserialize)]
struct Unfollowed {
    path: String,
    why: String,
    bytes: u64,
    /// False if it has a primary key, but another replica identity.
    lacks_key: bool,
}

impl Import<'_> {
    /// Which of them are blocking depends on `import.accept`.
    pub(super) async fn unfollowed_tables(&mut self) -> Result<Vec<Difference>, Stop> {
        let tables: Vec<Unfollowed> = self.ask_typed(&self.sql(include_str!("keyless.sql"))).await?;
        Ok(differences(&tables, &self.mover.import_accepted()))
    }
}

/// Either way of accepting the tables without a key makes the names of the other way harmless.
fn differences(tables: &[Unfollowed], accepted: &Accepted) -> Vec<Difference> {
    let is_accepted = |difference: Difference| accepted.pending(&[difference]).is_empty();
    let keyless: Vec<_> = tables.iter().filter(|table| table.lacks_key).collect();
    let accepts_all = is_accepted(of_all(&keyless, true));

    let mut found = Vec::new();
    if !keyless.is_empty() {
        let accepts_each = keyless.iter().all(|table| is_accepted(table.difference(true)));
        found.push(of_all(&keyless, accepts_all || !accepts_each));
    }
    found.extend(tables.iter().map(|table| table.difference(!(table.lacks_key && accepts_all))));
    found
}

fn of_all(keyless: &[&Unfollowed], blocking: bool) -> Difference {
    let message = format!(
        "Tables without a key are copied after finish, while the writers are stopped. The source has {}, with {} in all: {}. \
         This name accepts all of them, so that their own names are not needed.",
        keyless.len(),
        size(keyless.iter().map(|table| table.bytes).sum()),
        name_some(keyless.iter().map(|table| table.path.clone()).collect())
    );
    Difference::new("tables", "without-key", &message, blocking)
}

impl Unfollowed {
    fn difference(&self, blocking: bool) -> Difference {
        let Self { path, why, bytes, .. } = self;
        let message = format!(
            "The changes of table {path} cannot be followed. {why}. If you accept this, its {} are copied after finish, while the \
             writers are stopped. A table is followed if it has a primary key, or comparable columns and REPLICA IDENTITY FULL.",
            size(*bytes)
        );
        Difference::new("table", path, &message, blocking)
    }
}

fn size(bytes: u64) -> String {
    bytesize::ByteSize(bytes).display().iec().to_string()
}
