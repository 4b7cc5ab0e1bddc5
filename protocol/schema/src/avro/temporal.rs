//! Converts Avro's dates, times and timestamps between numbers and text.

use crate::encoding::time;
use jiff::SignedDuration;
use jiff::civil::{self, DateTime};
use std::fmt;

pub(super) const MILLIS: i64 = 1_000;
pub(super) const MICROS: i64 = 1_000_000;
pub(super) const NANOS: i64 = 1_000_000_000;
const SECONDS_PER_DAY: i64 = 86_400;

/// A logical type that counts units of time.
#[derive(Debug, Clone, Copy)]
pub(super) enum Temporal {
    Date,
    Time { per_second: i64 },
    Timestamp { per_second: i64 },
    LocalTimestamp { per_second: i64 },
}

impl Temporal {
    /// Returns whether the underlying type is `int` rather than `long`.
    pub(super) const fn is_int(self) -> bool {
        matches!(self, Self::Date | Self::Time { per_second: MILLIS })
    }

    /// Returns the text of a value, unless it is out of range.
    pub(super) fn format(self, units: i64) -> Option<String> {
        match self {
            Self::Date => {
                Some(after_epoch(units.checked_mul(SECONDS_PER_DAY)?, 1)?.date().to_string())
            }
            Self::Time { per_second } => {
                let time = after_epoch(units, per_second)?.time();
                (0..SECONDS_PER_DAY * per_second).contains(&units).then(|| time.to_string())
            }
            Self::Timestamp { per_second } => Some(format!("{}Z", after_epoch(units, per_second)?)),
            Self::LocalTimestamp { per_second } => {
                Some(after_epoch(units, per_second)?.to_string())
            }
        }
    }

    /// Returns the value of a text, if it is a whole number of units.
    pub(super) fn parse(self, text: &str) -> Option<i64> {
        let (nanos, unit) = match self {
            Self::Date => (time::date(text)?, SECONDS_PER_DAY * NANOS),
            Self::Time { per_second } => (time::time_of_day(text)?, NANOS / per_second),
            Self::Timestamp { per_second } => (time::timestamp(text)?, NANOS / per_second),
            Self::LocalTimestamp { per_second } => {
                (time::local_timestamp(text)?, NANOS / per_second)
            }
        };
        let unit = i128::from(unit);
        i64::try_from(nanos / unit).ok().filter(|_| nanos % unit == 0)
    }
}

/// Describes the text that [`Temporal::parse`] accepts.
impl fmt::Display for Temporal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (example, per_second) = match *self {
            Self::Date => return f.write_str("a date such as \"2030-01-02\""),
            Self::Time { per_second } => ("03:04:05", per_second),
            Self::Timestamp { per_second } => ("2030-01-02T03:04:05Z", per_second),
            Self::LocalTimestamp { per_second } => ("2030-01-02T03:04:05", per_second),
        };
        let range = if per_second == NANOS { " between 1677 and 2262" } else { "" };
        let places = per_second.ilog10();
        write!(f, "a time{range} such as \"{example}\" with at most {places} decimal places")
    }
}

/// Returns the date and time that is `units` after the Unix epoch. A `jiff::Timestamp` would not
/// do: its range ends a day before 9999-12-31, which databases use for "never".
fn after_epoch(units: i64, units_per_second: i64) -> Option<DateTime> {
    let nanos = units.rem_euclid(units_per_second) * (NANOS / units_per_second);
    let elapsed =
        SignedDuration::new(units.div_euclid(units_per_second), i32::try_from(nanos).ok()?);
    civil::datetime(1970, 1, 1, 0, 0, 0, 0).checked_add(elapsed).ok()
}
