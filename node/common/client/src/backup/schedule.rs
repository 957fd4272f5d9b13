//! Schedules as in cron. The operator starts backups by them, and members keep the backups of their times.

use cronexpr::{FallbackTimezoneOption, ParseOptions};
use jiff::Timestamp;

/// The next time of the schedule. None if it is invalid, or has no such time.
pub fn after(schedule: &str, since: Timestamp) -> Option<Timestamp> {
    let schedule = schedule.trim().to_ascii_uppercase();
    let fields = match schedule.as_str() {
        "@HOURLY" => "0 * * * *",
        "@DAILY" | "@MIDNIGHT" => "0 0 * * *",
        "@WEEKLY" => "0 0 * * 0",
        "@MONTHLY" => "0 0 1 * *",
        fields => fields,
    };
    if fields.split_whitespace().count() != 5 {
        return None;
    }

    // Not by its name: the image has no database of time zones.
    let mut options = ParseOptions::default();
    options.fallback_timezone_option = FallbackTimezoneOption::UTC;
    let crontab = cronexpr::parse_crontab_with(fields, options).ok()?;
    Some(crontab.find_next(since).ok()?.timestamp())
}
