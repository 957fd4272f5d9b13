//! Finds what the body of a function may do from its words, also those in strings. The result errs on the safe side.

use std::collections::BTreeSet;

use crate::parse::computed_settings;
use crate::parse::effects::Effects;
use crate::parse::tokens::{spelled, tokens};

/// Whether a text has the form of an application's own setting, such as `app.tenant`.
pub fn is_custom_setting(text: &str) -> bool {
    let is_word = |word: &str| {
        word.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && word.chars().all(|letter| letter.is_alphanumeric() || letter == '_' || letter == '$')
    };
    text.len() < 200 && text.contains('.') && text.split('.').all(is_word)
}

/// The names in lower case, also those in strings, and the signs `.`, `,` and `;`. Comments are left out.
pub(crate) fn words(body: &str) -> Vec<String> {
    let mut plain = body.to_owned();
    for token in tokens(body).iter().rev() {
        use pg_query::protobuf::Token::{CComment, SqlComment};
        let span = token.start.unsigned_abs() as usize..token.end.unsigned_abs() as usize;
        if matches!(token.token(), CComment | SqlComment) && plain.get(span.clone()).is_some() {
            plain.replace_range(span, " ");
        }
    }
    let mut words = Vec::new();
    let is_sign = |letter: char| !letter.is_alphanumeric() && letter != '_';
    for part in plain.to_lowercase().split_inclusive(is_sign) {
        let word = part.trim_end_matches(is_sign);
        let sign = &part[word.len()..];
        words.extend((!word.is_empty()).then(|| word.to_owned()));
        words.extend(matches!(sign, "." | "," | ";").then(|| sign.to_owned()));
    }
    words
}

/// The effects that do not depend on other code. Adds the names of settings.
pub(crate) fn own_effects(body: &str, settings: &mut BTreeSet<String>) -> Effects {
    let words = words(body);
    let mut effects: Effects = words.iter().map(|word| Effects::of_builtin(word)).collect();
    for statement in words.split(|word| word == ";") {
        let mut updates = false;
        for (at, word) in statement.iter().enumerate() {
            let rest = &statement[at + 1..];
            match &word[..] {
                "execute" => effects |= Effects::DYNAMIC,
                "pg_settings" if updates => effects |= Effects::DYNAMIC,
                "update" => updates = true,
                "set" if updates => updates = false,
                "set" | "reset" | "set_config" => {
                    effects |= Effects::SETTING;
                    settings.extend(next_name(rest));
                }
                "current_setting" => {
                    settings.extend(next_name(rest).filter(|it| is_custom_setting(it)));
                }
                _ => {}
            }
        }
    }
    effects | computed_settings::effects(body) | commands(body)
}

/// Strings do not count: they need EXECUTE to become DDL, and cannot end a transaction.
fn commands(body: &str) -> Effects {
    let of = |pair: &[&str]| match pair {
        ["create" | "alter" | "drop" | "grant" | "revoke", _]
        | ["comment", "on"]
        | ["refresh", "materialized"] => Effects::DEFINES,
        ["commit" | "rollback", _] => Effects::COMMITS,
        _ => Effects::default(),
    };
    spelled(&body.to_lowercase()).windows(2).map(of).collect()
}

/// The first name, which may contain dots.
fn next_name(words: &[String]) -> Option<String> {
    let mut words = words.iter().skip_while(|word| matches!(&word[..], "local" | "session"));
    let mut name = words.next()?.clone();
    while words.next().is_some_and(|word| word == ".") {
        name = format!("{name}.{}", words.next()?);
    }
    Some(name)
}
