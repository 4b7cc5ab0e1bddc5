//! Reads the wall clock and formats timestamps.

use jiff::Timestamp;
use protocol::timestamp;

/// Returns the current time in milliseconds since the Unix epoch.
pub fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

/// Formats a record timestamp as a date and time, or as a plain number if it is outside the
/// calendar's range.
pub fn format_timestamp(timestamp_ms: i64) -> String {
    timestamp::format(timestamp_ms).unwrap_or_else(|| timestamp_ms.to_string())
}

/// Formats an age in its two largest units, such as `3m 5s`, or as a dash if there is none.
pub fn format_age(age_ms: Option<u64>) -> String {
    let Some(seconds) = age_ms.map(|ms| ms / 1000) else { return "-".to_owned() };
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m {}s", seconds / 60, seconds % 60),
        3600..86_400 => format!("{}h {}m", seconds / 3600, seconds / 60 % 60),
        _ => format!("{}d {}h", seconds / 86_400, seconds / 3600 % 24),
    }
}
