//! Parses durations on the command line: `500ms`, `30s`, `2m`, `1h`, `7d`. A bare number means seconds.

use humantime::DurationError;
use std::time::Duration;

/// The longest accepted duration. Adding a much longer one to the current time would overflow.
const DURATION_MAX: Duration = Duration::from_secs(1 << 62);

/// Parses a whole number with an optional unit. The error lists the usual forms.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    let invalid = || format!("{text:?} is not a duration: expected 500ms, 30s, 2m, 1h or 7d");
    let too_long = || format!("{text:?} is too long: the maximum is {}s", DURATION_MAX.as_secs());
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = text.strip_prefix(number).filter(|unit| !unit.is_empty()).unwrap_or("s");
    // `humantime` reads `M` as months, which a user who means minutes would not notice.
    if number.is_empty() || !number.bytes().all(|byte| byte.is_ascii_digit()) || unit == "M" {
        return Err(invalid());
    }
    let duration = match humantime::parse_duration(&format!("{number}{unit}")) {
        Ok(duration) => Some(duration),
        // `humantime` converts milliseconds to nanoseconds in a `u64`, which overflows long before a `Duration` does.
        Err(DurationError::NumberOverflow) if unit == "ms" => {
            number.parse().ok().map(Duration::from_millis)
        }
        Err(DurationError::NumberOverflow) => None,
        Err(_) => return Err(invalid()),
    };
    duration.filter(|duration| *duration <= DURATION_MAX).ok_or_else(too_long)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_with_their_units() {
        for (text, ms) in [
            ("500ms", 500),
            ("30s", 30_000),
            ("7", 7_000),
            ("2m", 120_000),
            ("1h", 3_600_000),
            ("7d", 604_800_000),
            ("0", 0),
            ("0ms", 0),
            ("007s", 7_000),
            ("1m", 60_000),
            ("1000ms", 1_000),
            ("5min", 300_000),
            ("2w", 1_209_600_000),
            ("999999999d", 86_399_999_913_600_000),
            ("18446744073709551615ms", u64::MAX),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(ms)));
        }
        for text in
            ["", "ms", "3x", "-1s", "+1s", "1.5s", "1.5", "1M", "1MB", "1S", "1 5s", "1h30m"]
        {
            assert!(parse(text).unwrap_err().contains("is not a duration"), "{text}");
        }
    }

    #[test]
    fn an_overflowing_duration_is_rejected_with_the_limit() {
        for text in ["18446744073709551615", "18446744073709551616ms", "999999999999999999d"] {
            assert!(parse(text).unwrap_err().contains("is too long: the maximum is"), "{text}");
        }
    }
}
