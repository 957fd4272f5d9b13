//! Finds a name for the time zone of a session. MariaDB tells a library only the zone's local times, so `provider.c`
//! sends one for every sixth day from 1970 to 2038.

use std::fmt::Write;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use mysql_async::prelude::Queryable;

use crate::server::sql::{Sql, SqlError, disconnect, within};
use crate::unreplicated::WRITE_TIMEOUT;

/// The time between two samples. `provider.c` has the same value.
const SAMPLE_SECONDS: i64 = 1 << 19;
const DAY_SECONDS: i64 = 86_400;
/// The offsets that MariaDB accepts as a time zone, in minutes.
const OFFSETS: std::ops::RangeInclusive<i64> = -779..=780;
/// Besides those around the changes of its offset, a zone must match every Nth sample.
const CHECKED_EVERY: usize = 16;
/// A time as one number, which is how the library sends it.
const DIGITS: &str = "%Y%m%d%H%M%S";

/// A time zone, known only by its local times.
pub(super) struct Zone(Vec<Sample>);

#[derive(Clone, Copy)]
struct Sample {
    unix_seconds: i64,
    /// The digits are `YYYYMMDDhhmmss`.
    local: i64,
}

impl Sample {
    /// The offset from UTC in seconds, without whole days.
    fn offset(self) -> i64 {
        let hour = self.local / 10_000 % 100;
        let minute = self.local / 100 % 100;
        let second = self.local % 100;

        let local_seconds = (hour * 60 + minute) * 60 + second;
        (local_seconds - self.unix_seconds).rem_euclid(DAY_SECONDS)
    }
}

impl Zone {
    /// Each local time has 8 bytes. The first is that of [`SAMPLE_SECONDS`] after the start of 1970.
    pub(super) fn parse(local_times: &[u8]) -> Self {
        let numbered = local_times.as_chunks().0.iter().zip(1..);
        let sample = |(local, number): (&[u8; 8], i64)| Sample {
            unix_seconds: number * SAMPLE_SECONDS,
            local: i64::from_le_bytes(*local),
        };
        Self(numbered.map(sample).collect())
    }

    /// Like `+02:00`, if the zone has always had this offset.
    pub(super) fn fixed_offset(&self) -> Option<String> {
        let first = *self.0.first()?;
        if self.0.iter().any(|sample| sample.offset() != first.offset()) {
            return None;
        }

        let local = DateTime::strptime(DIGITS, first.local.to_string()).ok()?;
        let seconds = TimeZone::UTC.to_timestamp(local).ok()?.as_second() - first.unix_seconds;
        let minutes = seconds / 60;
        if seconds % 60 != 0 || !OFFSETS.contains(&minutes) {
            return None;
        }

        let sign = if seconds < 0 { '-' } else { '+' };
        Some(format!("{sign}{:02}:{:02}", minutes.abs() / 60, minutes.abs() % 60))
    }

    /// Asks the server for a zone with these local times. It tries the server's default, then a fixed offset, and then all named zones.
    pub(super) async fn find_name(&self, sql: &Sql) -> Result<Option<String>, SqlError> {
        let mut connection = sql.connect().await?;
        let conditions = self.conditions();
        let defaults = "SELECT name FROM (SELECT @@global.time_zone AS name UNION ALL SELECT 'SYSTEM') zones";
        let all_zones = "SELECT name FROM mysql.time_zone_name";

        let mut name =
            within(WRITE_TIMEOUT, connection.query_first(format!("{defaults} {conditions}"))).await?;
        name = name.or_else(|| self.fixed_offset());
        if name.is_none() {
            name = within(WRITE_TIMEOUT, connection.query_first(format!("{all_zones} {conditions}"))).await?;
        }

        disconnect(connection).await;
        Ok(name)
    }

    /// The end of a query that finds a zone `name` with these local times.
    fn conditions(&self) -> String {
        let mut text = "WHERE name NOT LIKE 'posix/%' AND name NOT LIKE 'right/%'".to_owned();
        for (index, pair) in self.0.windows(2).enumerate() {
            let changes_offset = pair[0].offset() != pair[1].offset();
            if !changes_offset && index % CHECKED_EVERY != 0 {
                continue;
            }

            for sample in pair {
                let utc = Timestamp::from_second(sample.unix_seconds).unwrap_or_default().strftime(DIGITS);
                // Writing to a String cannot fail.
                let _ = write!(text, " AND CONVERT_TZ({utc}, '+00:00', name) = {}", sample.local);
            }
        }
        text + " LIMIT 1"
    }
}
