//! Finds a name for the time zone of a session. MariaDB tells a library only the zone's local times, so `provider.c`
//! sends one for every sixth day from 1970 to 2038.

use std::fmt::Write;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use mysql_async::prelude::Queryable;

use crate::server::sql::{Sql, SqlError, disconnect, within};
use crate::unreplicated::WRITE_TIMEOUT;

const SAMPLE_SECONDS: i64 = 1 << 19;
const DAY_SECONDS: i64 = 86_400;
/// The offsets that MariaDB accepts as a time zone, in minutes.
const OFFSETS: std::ops::RangeInclusive<i64> = -779..=780;
/// Besides those around the changes of its offset, a zone must match every Nth sample.
const CHECKED_EVERY: usize = 16;
const NUMBER: &str = "%Y%m%d%H%M%S";

pub(super) struct Zone(Vec<Sample>);

#[derive(Clone, Copy)]
struct Sample {
    unix_seconds: i64,
    /// The digits are `YYYYMMDDhhmmss`.
    local: i64,
}

impl Sample {
    /// The offset from UTC in seconds, without whole days.
    fn shift(self) -> i64 {
        let (hour, minute, second) = (self.local / 10_000 % 100, self.local / 100 % 100, self.local % 100);
        ((hour * 60 + minute) * 60 + second - self.unix_seconds).rem_euclid(DAY_SECONDS)
    }
}

impl Zone {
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
        if self.0.iter().any(|sample| sample.shift() != first.shift()) {
            return None;
        }

        let local = DateTime::strptime(NUMBER, first.local.to_string()).ok()?;
        let seconds = TimeZone::UTC.to_timestamp(local).ok()?.as_second() - first.unix_seconds;
        let (minutes, sign) = (seconds / 60, if seconds < 0 { '-' } else { '+' });
        let is_accepted = seconds % 60 == 0 && OFFSETS.contains(&minutes);
        is_accepted.then(|| format!("{sign}{:02}:{:02}", minutes.abs() / 60, minutes.abs() % 60))
    }

    /// Asks the server for a zone with these local times. Prefers its default zone.
    pub(super) async fn find_name(&self, sql: &Sql) -> Result<Option<String>, SqlError> {
        let mut connection = sql.connect().await?;
        let conditions = self.conditions();
        let usual = "SELECT name FROM (SELECT @@global.time_zone AS name UNION ALL SELECT 'SYSTEM') zones";
        let named = "SELECT name FROM mysql.time_zone_name";

        let mut name = within(WRITE_TIMEOUT, connection.query_first(format!("{usual} {conditions}"))).await?;
        name = name.or_else(|| self.fixed_offset());
        if name.is_none() {
            name = within(WRITE_TIMEOUT, connection.query_first(format!("{named} {conditions}"))).await?;
        }
        disconnect(connection).await;
        Ok(name)
    }

    fn conditions(&self) -> String {
        let mut text = "WHERE name NOT LIKE 'posix/%' AND name NOT LIKE 'right/%'".to_owned();
        for (index, pair) in self.0.windows(2).enumerate() {
            if pair[0].shift() == pair[1].shift() && index % CHECKED_EVERY != 0 {
                continue;
            }
            for sample in pair {
                let utc = Timestamp::from_second(sample.unix_seconds).unwrap_or_default().strftime(NUMBER);
                // Writing to a String cannot fail.
                let _ = write!(text, " AND CONVERT_TZ({utc}, '+00:00', name) = {}", sample.local);
            }
        }
        text + " LIMIT 1"
    }
}
