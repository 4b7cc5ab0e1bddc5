//! Reads the wall clock and formats timestamps.

use jiff::Timestamp;
use protocol::timestamp;

/// Returns the current time in milliseconds since the Unix epoch.
pub(crate) fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

/// Formats a record timestamp as a date and time, or as a plain number if it is outside the calendar's range.
pub(crate) fn format_timestamp(timestamp_ms: i64) -> String {
    timestamp::format(timestamp_ms).unwrap_or_else(|| timestamp_ms.to_string())
}
