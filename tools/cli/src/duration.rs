//! Parses durations on the command line: `500ms`, `30s`, `2m`, `1h`, `7d`. A bare number means
//! seconds.

use server_core::config::units;
use std::time::Duration;

/// Parses a duration with units, or a whole number of seconds. The error lists the usual forms.
pub fn parse(text: &str) -> Result<Duration, String> {
    let is_bare = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_bare { units::duration(&format!("{text}s")) } else { units::duration(text) }
        .map_err(|error| error.to_string())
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
            ("1.5s", 1_500),
            ("1h30m", 5_400_000),
            ("2w", 1_209_600_000),
            ("999999999d", 86_399_999_913_600_000),
            ("18446744073709551615ms", u64::MAX),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(ms)));
        }
        for text in ["", "ms", "3x", "-1s", "+1s", "1.s", "1.5", "1M", "1MB", "1S", "1 5s", "1h30"]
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
