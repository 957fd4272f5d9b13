//! Whether DDL gives the same rows when it runs again. The binary log has its text, not the rows. Pure.

use super::split::after_comments;

/// Stands for every string.
const STRING: &str = "0";
/// All that may follow `DEFAULT`, besides numbers and strings. The log has the time of the statement.
const CONSTANT: &str = "( ) , ; + - NULL TRUE FALSE B X N _BINARY _UTF8MB4 JSON_ARRAY JSON_OBJECT NOW CURRENT_TIMESTAMP \
    CURRENT_DATE CURDATE UTC_TIMESTAMP CHARSET CHARACTER COLLATE";

/// False if it may fill a column with new values, or depend on the order of rows.
pub(crate) fn is_repeatable(statement: &str) -> bool {
    let statement = statement.to_ascii_uppercase();
    // `sql_mode` decides whether a backslash escapes.
    [true, false].into_iter().all(|escapes| {
        let tokens = tokens(&statement, escapes);
        let has = |word| tokens.contains(&word);
        let differs = |at: usize| match &tokens[at..] {
            ["IGNORE", "TABLE" | "ONLINE", ..] => true,
            ["AUTO_INCREMENT", "=", ..] => false,
            ["AUTO_INCREMENT" | "SERIAL", ..] => has("ADD"),
            ["DEFAULT", rest @ ..] => !is_constant(rest) && has("ADD"),
            _ => false,
        };
        !(has("ALTER") && has("TABLE") && (0..tokens.len()).any(differs))
    })
}

/// Looks at the value, call or parentheses at the beginning.
fn is_constant(tokens: &[&str]) -> bool {
    let mut depth = 0;
    for (at, token) in tokens.iter().copied().enumerate() {
        let is_called = tokens.get(at + 1) == Some(&"(");
        let is_literal = token.starts_with(|it: char| it.is_ascii_digit()) && !is_called;
        if !is_literal && CONSTANT.split(' ').all(|word| word != token) {
            return false;
        }
        depth += i32::from(token == "(") - i32::from(token == ")");
        if depth <= 0 && !is_called {
            break;
        }
    }
    true
}

/// Words, quoted names, strings and single signs.
fn tokens(mut rest: &str, escapes: bool) -> Vec<&str> {
    let is_word = |it: char| it.is_alphanumeric() || it == '_';
    let mut tokens = Vec::new();
    loop {
        rest = after_comments(rest);
        let Some(first) = rest.chars().next() else { return tokens };
        let mut is_escaped = false;
        let closes = |it: char| {
            let was_escaped = is_escaped;
            is_escaped = escapes && first != '`' && it == '\\' && !was_escaped;
            it == first && !was_escaped
        };
        let length = match first {
            '\'' | '"' | '`' => rest[1..].find(closes).map(|at| at + 2),
            _ if is_word(first) => rest.find(|it| !is_word(it)),
            _ => Some(first.len_utf8()),
        };
        let (token, after) = rest.split_at(length.unwrap_or(rest.len()));
        tokens.push(if matches!(first, '\'' | '"') { STRING } else { token });
        rest = after;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_column_is_repeated_only_with_a_constant() {
        let same = [
            "-1.5",
            "'it''s' COMMENT 'the default uuid()'",
            "b'1'",
            "('{}')",
            "now(6) ON UPDATE now(6)",
            "(json_array())",
            "NULL, ADD `default` UUID, ALGORITHM=DEFAULT",
            "/* it's */ 0, AUTO_INCREMENT = 5",
        ];
        let other = [
            "uuid()",
            "(1 + rand())",
            "current_user",
            "@a",
            "NEXT VALUE FOR s",
            "json_array(1, sysdate())",
            "`uuid`()",
            "\"uuid\"()",
            "/*!100200 uuid() */",
            r"'\'', ADD d UUID DEFAULT uuid()",
            r"'\', ADD d UUID DEFAULT uuid()",
        ];
        for value in same.into_iter().chain(other) {
            let statement = format!("-- don't\nalter table é add c text default {value}");
            assert_eq!(is_repeatable(&statement), same.contains(&value), "{value}");
            assert!(is_repeatable(&format!("CREATE TABLE t (c text DEFAULT {value})")));
        }
    }

    #[test]
    fn the_order_of_rows_must_not_matter() {
        for change in [
            "TABLE t ADD id SERIAL",
            "TABLE t ADD id INT AUTO_INCREMENT KEY",
            "IGNORE TABLE t ADD UNIQUE (a)",
        ] {
            assert!(!is_repeatable(&format!("ALTER {change}")), "{change}");
        }
        assert!(is_repeatable("ALTER TABLE t MODIFY id BIGINT AUTO_INCREMENT, ALTER c SET DEFAULT uuid()"));
    }
}
