//! Parses sizes on the command line, and formats numbers for text output. JSON output uses plain numbers.

use std::fmt;
use std::time::Duration;

pub(crate) use server::config::units::{bytes as parse_bytes, size as parse};

/// Bytes, shown in binary units with three digits: `1.50 MiB`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Size(pub(crate) u64);

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNITS: [&str; 6] = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
        if self.0 < 1024 {
            return f.pad(&format!("{} B", self.0));
        }
        let mut value = to_f64(self.0) / 1024.0;
        let mut unit = "KiB";
        for larger in UNITS.into_iter().skip(1) {
            if value < 1024.0 {
                break;
            }
            value /= 1024.0;
            unit = larger;
        }
        let digits = match value {
            value if value < 10.0 => 2,
            value if value < 100.0 => 1,
            _ => 0,
        };
        f.pad(&format!("{value:.digits$} {unit}"))
    }
}

/// A count, shown with thousands separators: `1,234,567`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Count(pub(crate) u64);

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = self.0.to_string();
        let mut grouped = String::with_capacity(digits.len() + digits.len() / 3);
        for (index, digit) in digits.chars().enumerate() {
            if index > 0 && (digits.len() - index).is_multiple_of(3) {
                grouped.push(',');
            }
            grouped.push(digit);
        }
        f.pad(&grouped)
    }
}

/// Formats a count with its noun, pluralized as needed: `1 topic`, `1,200 records`.
pub(crate) fn pluralize(count: impl TryInto<u64>, noun: &str) -> String {
    let count = count.try_into().unwrap_or(u64::MAX);
    format!("{} {noun}{}", Count(count), if count == 1 { "" } else { "s" })
}

/// Returns the rate per second. The elapsed time counts as at least a microsecond, so the result is finite.
pub(crate) fn rate(count: u64, elapsed: Duration) -> f64 {
    to_f64(count) / elapsed.as_secs_f64().max(1e-6)
}

/// Returns the rate per second, rounded down to a whole number.
pub(crate) fn whole_rate(count: u64, elapsed: Duration) -> Count {
    let nanos = elapsed.as_nanos().max(1);
    let per_second = u128::from(count) * 1_000_000_000 / nanos;
    Count(u64::try_from(per_second).unwrap_or(u64::MAX))
}

/// Formats a rate as a whole number with thousands separators.
pub(crate) fn format_whole(rate: f64) -> String {
    let nanos = Duration::try_from_secs_f64(rate / 1e9).unwrap_or_default().as_nanos();
    Count(u64::try_from(nanos).unwrap_or(u64::MAX)).to_string()
}

/// Formats a number with two decimals below 10, one below 100, and none from 100 up.
pub(crate) fn format_significant(value: f64) -> String {
    match value.abs() {
        size if size >= 100.0 => format_whole(value),
        size if size >= 10.0 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

#[expect(
    clippy::as_conversions,
    clippy::cast_precision_loss,
    reason = "shown with three digits; an f64 keeps fifteen"
)]
pub(crate) fn to_f64(value: u64) -> f64 {
    value as f64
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
            assert!(parse(text).unwrap_err().contains("is not a size"), "{text}");
        }
        for text in ["16777216TiB", "18446744073709551616B"] {
            assert!(parse(text).unwrap_err().contains("is too large"), "{text}");
        }
    }

    #[test]
    fn sizes_have_three_digits_and_a_unit() {
        for (bytes, expected) in [
            (0, "0 B"),
            (1023, "1023 B"),
            (1024, "1.00 KiB"),
            (1536, "1.50 KiB"),
            (10 * 1024 * 1024, "10.0 MiB"),
            (300 << 30, "300 GiB"),
            (u64::MAX, "16.0 EiB"),
        ] {
            assert_eq!(Size(bytes).to_string(), expected);
        }
        assert_eq!(format!("{:>10}", Size(1024)), "  1.00 KiB");
    }

    #[test]
    fn counts_have_thousands_separators() {
        for (count, expected) in [(0, "0"), (999, "999"), (1000, "1,000"), (1_234_567, "1,234,567")]
        {
            assert_eq!(Count(count).to_string(), expected);
        }
    }

    #[test]
    fn a_count_of_one_uses_the_singular() {
        assert_eq!(
            [pluralize(1, "topic"), pluralize(1200, "record")],
            ["1 topic", "1,200 records"]
        );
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
