//! Parses sizes on the command line, and formats numbers for text output. JSON output uses plain
//! numbers.

use std::time::Duration;

pub use copy::text::{Count, Size, pluralize, to_f64};
pub use server_core::config::units::{bytes as parse_bytes, size as parse};

/// Returns the rate per second. The elapsed time counts as at least a microsecond, so the result is
/// finite.
pub fn rate(count: u64, elapsed: Duration) -> f64 {
    to_f64(count) / elapsed.as_secs_f64().max(1e-6)
}

/// Returns the rate per second, rounded down to a whole number.
pub fn whole_rate(count: u64, elapsed: Duration) -> Count {
    let nanos = elapsed.as_nanos().max(1);
    let per_second = u128::from(count) * 1_000_000_000 / nanos;
    Count(u64::try_from(per_second).unwrap_or(u64::MAX))
}

/// Formats a rate as a whole number with thousands separators.
pub fn format_whole(rate: f64) -> String {
    let nanos = Duration::try_from_secs_f64(rate / 1e9).unwrap_or_default().as_nanos();
    Count(u64::try_from(nanos).unwrap_or(u64::MAX)).to_string()
}

/// Formats a number with two decimals below 10, one below 100, and none from 100 up.
pub fn format_significant(value: f64) -> String {
    match value.abs() {
        size if size >= 100.0 => format_whole(value),
        size if size >= 10.0 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_a_number_with_an_unambiguous_unit() {
        for (text, bytes) in [
            ("0B", 0),
            ("7B", 7),
            ("064KiB", 64 << 10),
            ("1MiB", 1 << 20),
            ("1MB", 1_000_000),
            ("1mib", 1 << 20),
            ("1 MiB", 1 << 20),
            ("1.5MiB", 3 << 19),
            ("4GiB", 4 << 30),
            ("2TiB", 2 << 40),
            ("9007199254740993B", (1 << 53) + 1),
        ] {
            assert_eq!(parse(text), Ok(bytes), "{text}");
        }
        for text in ["", "4", "B", "1M", "1m", "1XiB", "1,5MiB", "-1B"] {
            assert!(parse(text).unwrap_err().to_string().contains("is not a size"), "{text}");
        }
        for text in ["16777216TiB", "18446744073709551616B"] {
            assert!(parse(text).unwrap_err().to_string().contains("is too large"), "{text}");
        }
    }

    #[test]
    fn number_precision_depends_on_magnitude() {
        let formatted = [0.704, 21.06, 178.2, 460_792.4].map(format_significant);
        assert_eq!(formatted, ["0.70", "21.1", "178", "460,792"]);
    }

    #[test]
    fn a_rate_over_zero_duration_is_finite() {
        assert_eq!(whole_rate(500, Duration::from_millis(250)), Count(2000));
        assert!(rate(10, Duration::ZERO).is_finite());
    }
}
