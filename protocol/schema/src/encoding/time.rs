//! Reads dates and times in the forms of RFC 3339, as nanoseconds since the Unix epoch or since
//! midnight.
//!
//! The `FromStr` implementations of `jiff` would not do, because they ignore the parts that their
//! type lacks.

use jiff::civil::{self, Time};
use jiff::fmt::temporal::Pieces;

pub(crate) const NANOS_PER_SECOND: i128 = 1_000_000_000;

pub(crate) fn date(text: &str) -> Option<i128> {
    local_timestamp(&format!("{text}T00:00:00"))
}

pub(crate) fn time_of_day(text: &str) -> Option<i128> {
    local_timestamp(&format!("1970-01-01T{text}"))
}

pub(crate) fn local_timestamp(text: &str) -> Option<i128> {
    let (nanos, offset) = parse(text)?;
    offset.is_none().then_some(nanos)
}

pub(crate) fn timestamp(text: &str) -> Option<i128> {
    let (nanos, offset) = parse(text)?;
    Some(nanos - i128::from(offset?) * NANOS_PER_SECOND)
}

/// Returns the local time, and its offset from UTC in seconds.
fn parse(text: &str) -> Option<(i128, Option<i32>)> {
    let pieces = Pieces::parse(text).ok().filter(|_| !text.contains('['))?;
    // The parser turns a leap second into the second before it.
    let time = pieces.time().filter(|time| text.contains(&format!("{time:.0}")))?;
    let epoch = civil::date(1970, 1, 1).to_datetime(Time::midnight());
    let elapsed = pieces.date().to_datetime(time).duration_since(epoch);
    Some((elapsed.as_nanos(), pieces.to_numeric_offset().map(jiff::tz::Offset::seconds)))
}
