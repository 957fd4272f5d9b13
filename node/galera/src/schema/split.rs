//! Splits SQL text into statements like the `mariadb` client: at the delimiter, which `DELIMITER` changes, but not
//! inside quotes and comments.
//!
//! This scanner is separate from `tokens` because it follows the client, not the server. A delimiter can be any text, also in
//! the middle of a word (`END$$`), and `--` before a statement starts a comment even without a space.

/// Returns the statements without their delimiters. Text that contains only comments and spaces is not a statement.
pub fn statements(text: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut delimiter = ";";
    let mut rest = quartet_input::text::unmarked(text);
    loop {
        rest = rest.trim_start();
        if rest.is_empty() {
            return found;
        }
        let uncommented = after_comments(rest);
        // The client takes `--` before a statement as a comment even without a space. The server does not.
        if uncommented.starts_with("--") {
            rest = uncommented.split_once('\n').map_or("", |(_, rest)| rest);
            continue;
        }
        if let Some(changed) = new_delimiter(uncommented) {
            let line = uncommented.lines().next().unwrap_or_default();
            delimiter = changed;
            rest = uncommented.get(line.len()..).unwrap_or_default();
            continue;
        }
        let end = end(rest, delimiter);
        let statement = rest.get(..end).unwrap_or_default().trim();
        if !after_comments(statement).is_empty() {
            found.push(statement);
        }
        rest = rest.get(end + delimiter.len()..).unwrap_or_default();
    }
}

/// The new delimiter, if the text starts with a line such as `DELIMITER //`.
fn new_delimiter(text: &str) -> Option<&str> {
    let line = text.lines().next()?;
    let (word, given) = line.split_once(char::is_whitespace)?;
    let given = given.split_whitespace().next()?.trim_matches(['\'', '"', '`']);
    (word.eq_ignore_ascii_case("delimiter") && !given.is_empty()).then_some(given)
}

/// The end of the first statement.
fn end(text: &str, delimiter: &str) -> usize {
    let (mut at, mut versioned) = (0, false);
    while let Some(rest) = text.get(at..).filter(|rest| !rest.is_empty()) {
        if !versioned && rest.starts_with(delimiter) {
            return at;
        }
        at += if is_versioned(rest) || (versioned && rest.starts_with("*/")) {
            versioned = rest.starts_with('/');
            2
        } else {
            skipped(rest).unwrap_or_else(|| rest.chars().next().map_or(1, char::len_utf8))
        };
    }
    text.len()
}

/// `/*!` and `/*M!` start code, with quotes and comments of its own, that only other databases treat as a comment.
pub(super) fn is_versioned(text: &str) -> bool {
    text.starts_with("/*!") || text.starts_with("/*M!")
}

/// The length of the quoted text or comment at the start of `text`.
pub(super) fn skipped(text: &str) -> Option<usize> {
    let until = |start: usize, end: &str| {
        text.get(start..).and_then(|rest| rest.find(end)).map_or(text.len(), |at| start + at + end.len())
    };
    let mut chars = text.chars();
    match chars.next()? {
        quote @ ('\'' | '"' | '`') => Some(quoted(text, quote)),
        '#' => Some(until(1, "\n")),
        '-' if text.starts_with("--") && text[2..].chars().next().is_none_or(char::is_whitespace) => {
            Some(until(2, "\n"))
        }
        '/' if text.starts_with("/*") => Some(until(2, "*/")),
        _ => None,
    }
}

fn quoted(text: &str, quote: char) -> usize {
    let mut escaped = false;
    for (at, c) in text.char_indices().skip(1) {
        if escaped {
            escaped = false;
        } else if c == '\\' && quote != '`' {
            escaped = true;
        } else if c == quote {
            // A doubled quote counts as the end of one text and the start of the next, with the same result.
            return at + c.len_utf8();
        }
    }
    text.len()
}

/// The text after leading comments. A comment without an end stays, so that the server reports it.
pub(super) fn after_comments(statement: &str) -> &str {
    let mut rest = statement.trim_start();
    while !rest.is_empty() {
        let is_closed = rest.strip_prefix("/*").is_some_and(|comment| comment.contains("*/"));
        let comment = rest.starts_with(['#', '-']) || (is_closed && !is_versioned(rest));
        match skipped(rest).filter(|_| comment) {
            Some(length) => rest = rest.get(length..).unwrap_or_default().trim_start(),
            None => break,
        }
    }
    rest
}

#[cfg(test)]
mod tests {
    use super::statements;

    #[test]
    fn delimiters_in_quotes_and_comments_do_not_end_a_statement() {
        let text = "CREATE TABLE a (b TEXT DEFAULT ';'); -- a comment; still\nINSERT INTO a VALUES ('it''s; \\';'), (\"x;\");\n\
                    /* one; two */ INSERT INTO `odd;name` VALUES (1) # end;\n;;  SELECT 1";
        assert_eq!(
            statements(text),
            [
                "CREATE TABLE a (b TEXT DEFAULT ';')",
                "-- a comment; still\nINSERT INTO a VALUES ('it''s; \\';'), (\"x;\")",
                "/* one; two */ INSERT INTO `odd;name` VALUES (1) # end;",
                "SELECT 1",
            ]
        );
    }

    #[test]
    fn a_custom_delimiter_keeps_compound_statements_together() {
        let text =
            "DELIMITER //\nCREATE PROCEDURE p() BEGIN SELECT 1; SELECT 2; END //\ndelimiter ;\nCALL p();";
        assert_eq!(statements(text), ["CREATE PROCEDURE p() BEGIN SELECT 1; SELECT 2; END", "CALL p()"]);
    }

    #[test]
    fn a_delimiter_can_change_after_comments() {
        let text = "-- restocks\nDELIMITER //\nCREATE PROCEDURE p() BEGIN SELECT 1; SELECT 2; END //\n/* back */ # to\n\
                    DELIMITER ;\nCALL p(); -- and again\nDELIMITER $$\nCALL p() $$";
        assert_eq!(
            statements(text),
            ["CREATE PROCEDURE p() BEGIN SELECT 1; SELECT 2; END", "CALL p()", "CALL p()"]
        );
    }

    #[test]
    fn comments_are_no_statements_but_versioned_comments_are() {
        assert!(statements(" ; -- a\n; /* b */ ; # c").is_empty());
        assert_eq!(statements("/*!40101 SET NAMES utf8 */;"), ["/*!40101 SET NAMES utf8 */"]);
    }

    #[test]
    fn an_unterminated_statement_ends_with_the_text() {
        for text in ["/* a; SELECT 1;", "SELECT 'a", "SELECT 1 /* b", "SELECT `", "SELECT 'ä\\"] {
            assert_eq!(statements(text), [text]);
        }
        assert_eq!(statements("SELECT 5--2; SELECT 2"), ["SELECT 5--2", "SELECT 2"]);
    }
}
