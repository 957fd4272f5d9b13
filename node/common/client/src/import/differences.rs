//! What an import does not carry over from its source, and which of that the user has accepted.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The limits of `status.import.differences`.
const LISTED_MAX: usize = 256;
const NAME_CHARS_MAX: usize = 256;
const MESSAGE_CHARS_MAX: usize = 1024;
/// The name of the last entry of a list that was cut.
const MORE: &str = "more/differences";
/// The most names in one sentence.
const NAMED_MAX: usize = 10;

/// Something that decides an answer or an access on the source, and is different or missing in the copy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Difference {
    /// `KIND/OBJECT`, such as `setting/datestyle`. The same after a restart.
    pub name: String,
    pub message: String,
    /// It would show or lose rows, so `finish` waits until it is accepted. Stays true after that.
    pub blocking: bool,
}

/// The names in `import.accept`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Accepted(BTreeSet<String>);

impl Difference {
    /// Limits the lengths, and removes characters that control a terminal. Different objects keep different names.
    pub fn new(kind: &str, object: &str, message: &str, blocking: bool) -> Self {
        let whole_name = format!("{kind}/{object}");
        let mut name = printable(&whole_name, NAME_CHARS_MAX);
        if name != whole_name || name.trim() != name {
            let suffix = format!("~{:016x}", fnv1a(&whole_name));
            name = printable(&whole_name, NAME_CHARS_MAX - suffix.len()) + &suffix;
        }

        Self { name, message: printable(message, MESSAGE_CHARS_MAX), blocking }
    }
}

impl Accepted {
    /// The differences for which `finish` waits. Pass all of them, not a list that [`Self::listed`] has cut.
    pub fn pending<'a>(&self, all: &'a [Difference]) -> Vec<&'a Difference> {
        all.iter().filter(|difference| self.waits_for(difference)).collect()
    }

    /// The list for the status: sorted, with each name once, and bounded. If there are too many, those for which
    /// `finish` waits stay, and the last entry counts the others.
    pub fn listed(&self, all: &[Difference]) -> Vec<Difference> {
        let mut listed = all.to_vec();
        listed.sort_by(|one, other| one.name.cmp(&other.name).then(other.blocking.cmp(&one.blocking)));
        listed.dedup_by(|later, earlier| later.name == earlier.name);
        if listed.len() <= LISTED_MAX {
            return listed;
        }

        listed.sort_by_key(|difference| (!self.waits_for(difference), !difference.blocking));
        let left_out = listed.split_off(LISTED_MAX - 1);
        let message = format!(
            "{} more differences are not listed. Blocking ones appear when others are accepted.",
            left_out.len()
        );
        listed.push(Difference { name: MORE.to_owned(), message, blocking: false });
        listed
    }

    /// Sentences that name the differences, those that `finish` waits for, and accepted names that match nothing. Empty
    /// if there is nothing to say. `listed`: a result of [`Self::listed`].
    pub fn describe(&self, listed: &[Difference], is_done: bool) -> String {
        let names = || listed.iter().map(|difference| difference.name.as_str());
        let pending = self.pending(listed).into_iter().filter(|_| !is_done);
        let is_complete = names().all(|name| name != MORE);
        let unmatched = self.0.iter().filter(|accepted| is_complete && names().all(|name| name != *accepted));

        let sentences = [
            sentence("import.finish waits until import.accept has", pending.map(|it| it.name.as_str())),
            sentence("These names in import.accept match no difference", unmatched.map(String::as_str)),
            sentence("Differences from the source", names()),
        ];
        sentences.into_iter().flatten().collect::<Vec<_>>().join(" ")
    }

    fn waits_for(&self, difference: &Difference) -> bool {
        difference.blocking && !self.0.contains(&difference.name)
    }
}

/// Ignores spaces around a name.
impl<Name: AsRef<str>> FromIterator<Name> for Accepted {
    fn from_iter<Names: IntoIterator<Item = Name>>(names: Names) -> Self {
        Self(names.into_iter().map(|name| name.as_ref().trim().to_owned()).collect())
    }
}

fn sentence<'a>(start: &str, mut names: impl Iterator<Item = &'a str>) -> Option<String> {
    let first: Vec<_> = names.by_ref().take(NAMED_MAX).map(|name| printable(name, NAME_CHARS_MAX)).collect();
    let more = match names.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    (!first.is_empty()).then(|| format!("{start}: {}{more}.", first.join(", ")))
}

fn printable(text: &str, chars_max: usize) -> String {
    text.chars().take(chars_max).map(|char| if char.is_control() { ' ' } else { char }).collect()
}

/// A hash that is the same in every version.
fn fnv1a(text: &str) -> u64 {
    text.bytes()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_and_unprintable_names_stay_distinct_and_can_be_accepted() {
        let long = "é".repeat(300);
        let objects = [format!("{long}a"), format!("{long}b"), "a\n".into(), "a\t".into(), "a ".into()];
        let all = objects.map(|object| Difference::new("view", &object, &long.repeat(9), true));

        assert_eq!(Accepted::default().listed(&all).len(), all.len());
        for Difference { name, message, .. } in &all {
            assert!(name.chars().count() <= NAME_CHARS_MAX && !name.contains(char::is_control), "{name}");
            assert_eq!(message.chars().count(), MESSAGE_CHARS_MAX);
        }
        let accepted: Accepted = all.iter().map(|difference| &difference.name).collect();
        assert!(accepted.pending(&all).is_empty());
    }

    #[test]
    fn a_list_that_is_cut_shows_what_finish_waits_for() {
        let all: Vec<_> =
            (0..900).map(|n| Difference::new("table", &n.to_string(), "", n % 2 == 0)).collect();
        let mut names = Vec::new();
        for _ in 0..2 {
            let listed = Accepted::from_iter(&names).listed(&all);
            assert_eq!((listed.len(), listed[LISTED_MAX - 1].name.as_str()), (LISTED_MAX, MORE));
            assert!(!Accepted::from_iter(&names).describe(&listed, false).contains("match no difference"));
            names.extend(listed.into_iter().filter(|it| it.blocking).map(|it| it.name));
        }
        assert!(Accepted::from_iter(&names).pending(&all).is_empty());
    }
}
