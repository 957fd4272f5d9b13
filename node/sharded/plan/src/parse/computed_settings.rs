//! Finds code that changes a setting whose name it computes. PostgreSQL cannot list custom settings, so the router cannot
//! give such a setting to another connection.

use crate::parse::effects::Effects;
use crate::parse::tokens::spelled;

pub(super) fn effects(body: &str) -> Effects {
    let body = body.to_lowercase();
    let mut effects = of_dynamic_statements(&body);
    if has_computed_set_config(&body) {
        effects |= Effects::UNNAMED_SETTING | Effects::HIDDEN_STATE;
    }
    effects
}

/// Looks for `set_config` with anything but a constant as the name.
fn has_computed_set_config(body: &str) -> bool {
    let is_constant = |call: &str| {
        let argument = call.trim_start().strip_prefix('(')?.trim_start().strip_prefix('\'')?;
        let rest = argument.split_once('\'')?.1.trim_start();
        Some(rest.trim_start_matches("::text").starts_with(','))
    };
    let is_call = |rest: &&str| rest.trim_start().starts_with('(');
    let mut calls = body.split("set_config").skip(1).filter(is_call);
    !calls.all(|call| is_constant(call) == Some(true))
}

/// Looks at the strings with which a statement for `EXECUTE` begins, such as `EXECUTE format('SET app.%I = %L', …)`.
fn of_dynamic_statements(body: &str) -> Effects {
    let tokens = spelled(body);
    let mut effects = Effects::default();
    if !tokens.contains(&"execute") {
        return effects;
    }

    // Then a variable that begins with SET may be a clause of such a statement.
    let mut words = tokens.iter().filter_map(|token| string(token)).flat_map(str::split_whitespace);
    let has_set_clauses = words.any(|word| matches!(word, "update" | "alter"));

    for (at, token) in tokens.iter().enumerate() {
        let Some(text) = string(token) else { continue };
        let before = match &tokens[..at] {
            [before @ .., "format" | "concat", "("] | [before @ .., "("] | before => before.last(),
        };
        let begins_statement = match before {
            Some(&"execute") => true,
            Some(&(":=" | "=" | "default")) => !has_set_clauses,
            _ => false,
        };
        if begins_statement {
            effects |= text.split(';').map(of_statement).collect();
        }
    }
    effects
}

/// The text of a string constant, followed by its closing quote.
fn string(token: &str) -> Option<&str> {
    if let Some(tagged) = token.strip_prefix('$') {
        return Some(tagged.split_once('$')?.1);
    }
    token.strip_prefix('e').unwrap_or(token).strip_prefix('\'')
}

/// `text`: the beginning of a statement. A name is complete if a space or `=` follows it.
fn of_statement(text: &str) -> Effects {
    let Some(rest) = after_word(text.trim_start(), "set") else { return Effects::default() };
    let local = after_word(rest, "local");
    let name = local.or_else(|| after_word(rest, "session")).unwrap_or(rest);

    let after_name =
        name.trim_start_matches(|letter: char| letter.is_alphanumeric() || "_.\"".contains(letter));
    let is_complete = after_name.starts_with(|next: char| next.is_whitespace() || next == '=');
    match (is_complete, local) {
        (true, _) => Effects::default(),
        (false, Some(_)) => Effects::UNNAMED_SETTING,
        (false, None) => Effects::UNNAMED_SETTING | Effects::HIDDEN_STATE,
    }
}

fn after_word<'a>(text: &'a str, word: &str) -> Option<&'a str> {
    Some(text.strip_prefix(word)?.strip_prefix(char::is_whitespace)?.trim_start())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_set_statement_without_its_whole_name_counts() {
        let lasting = Effects::UNNAMED_SETTING | Effects::HIDDEN_STATE;
        for (body, expected) in [
            ("EXECUTE format('SET app.%I = %L', name, value)", lasting),
            ("EXECUTE 'set session ' || name || ' TO 1'", lasting),
            ("EXECUTE concat(E'SET \"app.', name, '\" = 1')", lasting),
            ("EXECUTE $sql$SET ROLE web; SET app.$sql$ || name || ' = 1'", lasting),
            ("sql := 'SET app.' || name || ' = 1'; EXECUTE sql; UPDATE log SET n = 1", lasting),
            ("EXECUTE format('SET LOCAL app.%I = %L', name, value)", Effects::UNNAMED_SETTING),
            ("EXECUTE format('SET app.tenant=%L', value)", Effects::default()),
            ("EXECUTE 'SET LOCAL search_path TO ' || name", Effects::default()),
            ("EXECUTE 'SET SESSION AUTHORIZATION ' || name", Effects::default()),
            ("EXECUTE format('UPDATE %I SET %I = 1', name, value)", Effects::default()),
            ("EXECUTE start || ' SET ' || name || ' = 1'", Effects::default()),
            ("clause := 'SET ' || name; EXECUTE 'UPDATE t ' || clause", Effects::default()),
            ("RAISE 'set % first', name; EXECUTE sql", Effects::default()),
            ("sql := 'SET app.' || name; RETURN sql", Effects::default()),
        ] {
            assert_eq!(effects(body), expected, "{body}");
        }
    }
}
