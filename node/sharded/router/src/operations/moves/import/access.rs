//! Compares what each user may do on both sides, and which rows it sees.
//!
//! PostgreSQL itself answers that, so the cause does not matter: a level in `spec.users`, an attribute or predefined role
//! that nobody gets here, or a grant that has failed. The owners of views count too, because they lend their rights,
//! and so do the roles that a user can set.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use quartet_client::import::Difference;
use serde::{Deserialize, Serialize};

use super::Import;
use super::names::{Names, Side};
use crate::operations::moves::run::{Stop, typed_rows};

const EXAMPLES: usize = 5;
/// The kind of object whose rights are the policies that apply.
const ROWS: &str = "rows";

/// A row of `access.sql`.
#[derive(Deserialize)]
struct Rights {
    #[serde(flatten)]
    subject: Subject,
    rights: BTreeSet<String>,
}

#[derive(Deserialize, PartialEq, Eq, Hash)]
struct Subject {
    actor: String,
    kind: String,
    object: String,
    /// These rights can show or change rows.
    guards_rows: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    MoreAccess,
    OtherRows,
    /// A statement fails on one side, but no row is shown or lost by that.
    Harmless,
}

/// A row of `barriers.sql`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Barrier {
    role: String,
    cause: String,
}

impl Import<'_> {
    pub(super) async fn barriers(&mut self) -> Result<Vec<Barrier>, Stop> {
        self.ask_typed(include_str!("barriers.sql")).await
    }

    /// People stop the source's writers with barriers. So only those count that were there before the first copy.
    pub(super) async fn differences_of_logins(&mut self, names: &Names) -> Result<Vec<Difference>, Stop> {
        let mut lasting = self.barriers().await?;
        lasting.retain(|Barrier { role, .. }| names.is_user(role) && *role != names.owner);
        lasting.retain(|barrier| self.record.barriers.contains(barrier));

        let difference = |Barrier { role, cause }: Barrier| {
            let message = format!(
                "{role} {cause} on the source. Here it is in spec.users, and can use all its privileges."
            );
            Difference::new("login", &role, &message, true)
        };
        Ok(lasting.into_iter().map(difference).collect())
    }

    pub(super) async fn differences_of_access(&mut self, names: &Names) -> Result<Vec<Difference>, Stop> {
        let query = |side| names.prelude(side) + include_str!("access.sql");
        let theirs: Vec<Rights> = self.ask_typed(&query(Side::Source)).await?;
        let ours: Vec<Rights> = typed_rows(&mut self.admin, &query(Side::Here)).await?;
        Ok(compare(&theirs, &ours, names))
    }
}

/// Objects that only one side has are named elsewhere. Of two merged roles, each is compared with the one that we have.
fn compare(theirs: &[Rights], ours: &[Rights], names: &Names) -> Vec<Difference> {
    let ours: HashMap<_, _> = ours.iter().map(|row| (&row.subject, &row.rights)).collect();
    let mut found: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();

    for Rights { subject, rights: there } in theirs {
        let Some(here) = ours.get(subject).copied().filter(|here| *here != there) else { continue };
        let Subject { actor, kind, object, guards_rows } = subject;
        let mut note = |effect, example| found.entry((actor, effect)).or_default().insert(example);

        if kind == ROWS {
            note(Effect::OtherRows, format!("{object} ({} there, {} here)", joined(there), joined(here)));
            continue;
        }
        if !here.is_subset(there) {
            let effect = if *guards_rows { Effect::MoreAccess } else { Effect::Harmless };
            note(effect, format!("gains {} of {kind} {object}", joined(here.difference(there))));
        }
        if !there.is_subset(here) {
            note(Effect::Harmless, format!("loses {} of {kind} {object}", joined(there.difference(here))));
        }
    }
    found.into_iter().map(|((actor, effect), examples)| effect.difference(actor, &examples, names)).collect()
}

impl Effect {
    fn difference(self, actor: &str, examples: &BTreeSet<String>, names: &Names) -> Difference {
        let first: Vec<_> = examples.iter().take(EXAMPLES).map(String::as_str).collect();
        let mut list = first.join("; ");
        if examples.len() > EXAMPLES {
            list = format!("{list}; and {} more", examples.len() - EXAMPLES);
        }

        let cause = match names.merged {
            Some(old) if actor == names.owner => format!("because it takes the place of {old}"),
            _ => "unless it has access: granted in spec.users".to_owned(),
        };
        let (kind, message) = match self {
            Self::MoreAccess => {
                ("access", format!("{actor} can do more than on the source, {cause}. It {list}."))
            }
            Self::OtherRows => (
                "row-security",
                format!("{actor}, and views and functions that it owns, see other rows of {list}."),
            ),
            Self::Harmless => {
                ("privileges-of", format!("{actor} has other privileges than on the source. It {list}."))
            }
        };
        Difference::new(kind, actor, &message, self != Self::Harmless)
    }
}

fn joined<'a>(rights: impl IntoIterator<Item = &'a String>) -> String {
    let all: Vec<_> = rights.into_iter().map(String::as_str).collect();
    if all.is_empty() { "none".into() } else { all.join(", ") }
}
