//! Finds the changes of an `ALTER TABLE` whose result can differ between members. Pure.

use super::volatile::has_volatile_default;
use super::{Filling, split_at_commas, words};
use crate::schema::repeatable::{is_among, is_name};
use crate::schema::tokens::Token;

/// `list`: the tokens after the table's name. `has_ignore`: it is `ALTER IGNORE`, which keeps the first of duplicate rows.
pub(super) fn filling(list: &[Token], has_ignore: bool) -> Option<Filling> {
    if let [verb, "PARTITION", ref names @ ..] = words(list)[..]
        && names.first() != Some(&"BY")
    {
        let removes_rows = is_among(verb, "DROP TRUNCATE EXCHANGE CONVERT") && names != ["ALL"];
        return Some(Filling::Partitions { removes_rows });
    }

    let changes = split_at_commas(list);
    let is_volatile =
        |change: &[Token]| defines_new_column(change, &changes) && has_volatile_default(&words(change));

    if changes.iter().any(|change| is_volatile(change)) {
        Some(Filling::Volatile)
    } else if has_ignore || changes.iter().any(|change| numbers_rows(change)) {
        Some(Filling::Ordered)
    } else {
        None
    }
}

/// Whether a default in this change would fill the existing rows. `ALTER c SET DEFAULT` does, if the same statement adds `c`.
fn defines_new_column(change: &[Token], all_changes: &[&[Token]]) -> bool {
    if !starts_with(change, "ALTER") {
        return starts_with(change, "ADD");
    }

    let Some([column, _set]) = change.windows(2).find(|two| two[1].word == "SET") else { return false };
    let lower_name = |token: &Token| token.name().map(|name| name.to_lowercase());
    let additions = all_changes.iter().filter(|other| starts_with(other, "ADD"));
    additions.copied().flatten().any(|token| lower_name(token) == lower_name(column))
}

/// Whether the change gives a column `AUTO_INCREMENT`.
fn numbers_rows(change: &[Token]) -> bool {
    let words = words(change);
    let is_counter = |at: usize| is_among(words[at], "AUTO_INCREMENT SERIAL") && !is_name(&words, at);
    starts_with(change, "ADD MODIFY CHANGE") && (0..words.len()).any(is_counter)
}

fn starts_with(change: &[Token], verbs: &str) -> bool {
    change.first().is_some_and(|first| is_among(&first.word, verbs))
}
