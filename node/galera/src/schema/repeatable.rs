//! Whether DDL gives the same rows when it runs again. The binary log has its text, not the rows. Pure.

use super::tokens::{Quoting, tokens};

/// All that may follow `DEFAULT`, besides numbers and strings. The log has the time of the statement.
const CONSTANT: &str = "( ) , ; + - NULL TRUE FALSE B X N _BINARY _UTF8MB4 JSON_ARRAY JSON_OBJECT NOW CURRENT_TIMESTAMP \
    CURRENT_DATE CURDATE UTC_TIMESTAMP CHARSET CHARACTER COLLATE";

/// A name follows these signs and reserved words, never a type or an attribute.
const BEFORE_NAME: &str = "( , . ADD ALTER AND BY CHANGE COLUMN CONSTRAINT DROP ELSE EXISTS FULLTEXT INDEX OR REFERENCES \
    RENAME SPATIAL TABLE THEN TO WHEN = < > + -";
/// Only a name comes before these.
const AFTER_NAME: &str =
    "( . BIGINT BLOB CHAR DECIMAL INT INTEGER MEDIUMINT SMALLINT TEXT TINYINT UUID VARBINARY VARCHAR";

/// False if the statement may fill a column with new values, depend on the order of rows, or read a user variable.
pub(crate) fn is_repeatable(statement: &str) -> bool {
    // `sql_mode` decides whether a backslash escapes.
    [true, false].into_iter().all(|backslash_escapes| {
        let tokens = tokens(statement.as_bytes(), Quoting { backslash_escapes, double_quotes_name: false });
        let tokens: Vec<&str> = tokens.iter().map(|token| token.word.as_str()).collect();
        let has = |word| tokens.contains(&word);
        let differs = |at: usize| match &tokens[at..] {
            ["IGNORE", "TABLE" | "ONLINE", ..] | ["@", ..] => true,
            ["AUTO_INCREMENT", "=", ..] => false,
            ["AUTO_INCREMENT" | "SERIAL", ..] => has("ADD") && !is_name(&tokens, at),
            ["DEFAULT", rest @ ..] => !is_constant(rest) && has("ADD"),
            _ => false,
        };
        let head = tokens.iter().copied().take_while(|token| *token != "DO");
        let mut schedule =
            head.skip_while(|token| *token != "EVENT").skip_while(|token| *token != "SCHEDULE");
        if schedule.any(|token| token == "@") {
            return false;
        }
        // The body of a routine does not run when it is created.
        tokens.first() == Some(&"CREATE") || !(has("ALTER") && has("TABLE") && (0..tokens.len()).any(differs))
    })
}

/// Whether this word is certainly the name of a column, key or table. MariaDB allows many keywords as names.
pub(crate) fn is_name(tokens: &[&str], at: usize) -> bool {
    let (before, rest) = tokens.split_at(at);
    match (before, rest) {
        ([.., last], _) if is_among(last, BEFORE_NAME) => true,
        ([.., earlier, "AFTER"], _) if !is_among(earlier, BEFORE_NAME) => true,
        ([.., "KEY" | "UNIQUE"], ["SERIAL", ..]) => true,
        (_, [_, next, ..]) => is_among(next, AFTER_NAME),
        _ => false,
    }
}

pub(crate) fn is_among(token: &str, words: &str) -> bool {
    words.split(' ').any(|word| word == token)
}

/// Looks at the value, call or parentheses at the beginning.
fn is_constant(tokens: &[&str]) -> bool {
    let mut depth = 0;
    for (at, token) in tokens.iter().copied().enumerate() {
        let is_called = tokens.get(at + 1) == Some(&"(");
        let is_literal = token.starts_with(|it: char| it.is_ascii_digit()) && !is_called;
        if !is_literal && !is_among(token, CONSTANT) {
            return false;
        }
        depth += i32::from(token == "(") - i32::from(token == ")");
        if depth <= 0 && !is_called {
            break;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ddl_that_reads_a_variable_is_not_repeatable() {
        assert!(!is_repeatable("CREATE EVENT e ON SCHEDULE EVERY @n DAY DO DO 1"));
        assert!(!is_repeatable("ALTER TABLE t MODIFY n INT AS (@n)"));
        assert!(is_repeatable(
            "CREATE DEFINER=`a`@`%` EVENT e ON SCHEDULE EVERY 1 DAY COMMENT '@' DO SET @n = 1"
        ));
    }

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
    fn keywords_count_only_where_they_are_no_names() {
        for word in ["serial", "auto_increment"] {
            for change in [
                "t ADD # VARCHAR(40)",
                "t ADD COLUMN IF NOT EXISTS # DATE, ADD UNIQUE KEY # (a, #)",
                "# ADD (a INT, # INT)",
                "d.# ADD a INT AFTER #, DROP #",
                "t ADD a INT REFERENCES # (#), MODIFY # TEXT, CHANGE b # INT",
            ] {
                assert!(is_repeatable(&format!("ALTER TABLE {}", change.replace('#', word))), "{change}");
            }
        }
        for column in
            ["serial SERIAL", "after SERIAL", "a INT KEY AUTO_INCREMENT", "a INT KEY SERIAL DEFAULT VALUE"]
        {
            assert!(!is_repeatable(&format!("ALTER TABLE t ADD {column}")), "{column}");
            assert!(is_repeatable(&format!("CREATE PROCEDURE p() ALTER TABLE t ADD {column}")), "{column}");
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
