//! Finds *volatile* values: those that depend on the member or the session that computes them. Pure.

use crate::schema::repeatable::is_among;

/// Functions whose value depends on the member or the session. No stored function is allowed in a column's default.
const VOLATILE: &str = "UUID UUID_SHORT UUID_V4 UUID_V7 SYS_GUID RAND RANDOM_BYTES ENCRYPT SYSDATE NEXTVAL LASTVAL SETVAL \
    CONNECTION_ID USER SESSION_USER SYSTEM_USER VERSION ROWNUM LAST_INSERT_ID ROW_COUNT FOUND_ROWS";
/// All words of an event's schedule, except for functions and units.
const SCHEDULE: &str = "AT EVERY STARTS ENDS INTERVAL CURRENT_TIMESTAMP CURRENT_DATE CURRENT_TIME LOCALTIME LOCALTIMESTAMP \
    UTC_TIMESTAMP UTC_DATE UTC_TIME TIMESTAMP DATETIME DATE TIME AS FROM DIV MOD CASE WHEN THEN ELSE END AND OR NOT NULL";
const UNITS: &str = "YEAR QUARTER MONTH WEEK DAY HOUR MINUTE SECOND MICROSECOND";
/// The first words of the clauses that can follow a schedule.
const AFTER_SCHEDULE: &str = "ON RENAME ENABLE DISABLE COMMENT DO";

/// Whether a `DEFAULT` among these words has a volatile value.
pub(super) fn has_volatile_default(words: &[&str]) -> bool {
    let mut values = (1..words.len()).filter(|at| words[at - 1] == "DEFAULT").map(|at| &words[at..]);
    values.any(|value| (0..length_of_value(value)).any(|at| starts_with_volatile(&value[at..])))
}

/// Whether an event's `ON SCHEDULE` has a volatile value or a variable. `words`: those after `EVENT`.
pub(super) fn has_volatile_schedule(words: &[&str]) -> bool {
    let before_body = words.split(|word| *word == "DO").next().unwrap_or_default();
    let Some(at) = before_body.windows(2).position(|two| two == ["ON", "SCHEDULE"]) else { return false };
    let schedule =
        before_body[at + 2..].split(|word| is_among(word, AFTER_SCHEDULE)).next().unwrap_or_default();

    let mut suffixes = (0..schedule.len()).map(|at| &schedule[at..]);
    suffixes.any(|rest| starts_with_volatile(rest) || starts_with_variable(rest))
}

/// Whether the words have `@name`. The system variable `@@name` does not count.
pub(super) fn has_user_variable(words: &[&str]) -> bool {
    words.windows(3).any(|three| three[0] != "@" && three[1] == "@" && three[2] != "@")
}

/// The number of words of the literal, name, call or parentheses at the beginning.
fn length_of_value(words: &[&str]) -> usize {
    let mut depth = 0;
    for (at, word) in words.iter().enumerate() {
        depth += i32::from(*word == "(") - i32::from(*word == ")");
        let continues = *word == "." || words.get(at + 1).is_some_and(|next| is_among(next, "( ."));
        if depth <= 0 && !continues {
            return at + 1;
        }
    }
    words.len()
}

fn starts_with_volatile(words: &[&str]) -> bool {
    match words {
        ["@", ..] | ["NEXT" | "PREVIOUS", "VALUE", ..] | [".", "NEXTVAL" | "CURRVAL", ..] => true,
        // `ENCRYPT` chooses a salt if it gets none, and `RAND` with a seed depends on the order of rows.
        [function, "(", ..] => is_among(function, VOLATILE),
        _ => false,
    }
}

/// Whether this part of a schedule starts with a variable of a stored program: a name that means nothing else there.
fn starts_with_variable(words: &[&str]) -> bool {
    let [word, rest @ ..] = words else { return false };
    let is_name = word.starts_with(|first: char| first.is_alphabetic() || first == '`');
    let is_function = rest.first() == Some(&"(");
    let is_unit = word.trim_start_matches("SQL_TSI_").split('_').all(|part| is_among(part, UNITS));

    is_name && !is_function && !is_unit && !is_among(word, SCHEDULE)
}
