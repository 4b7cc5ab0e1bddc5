//! Durations and sizes with units, for flags, node settings and topic settings.
//!
//! `kB`, `MB` and `GB` are powers of 1000, and `KiB`, `MiB` and `GiB` are powers of 1024. Units are
//! only an input format: settings are stored and returned as plain numbers, which older brokers and
//! Kafka clients can read.

use bytesize::ByteSize;
use humantime::DurationError;
use std::time::Duration;

/// The longest accepted duration. Adding a much longer one to the current time would overflow.
const DURATION_MAX: Duration = Duration::from_secs(1 << 62);

/// The reason why a text, which each variant holds, is not a duration or a size.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidQuantity {
    #[error("{0:?} is not a duration: expected 500ms, 30s, 2m, 1h or 7d")]
    NotDuration(String),
    #[error("{0:?} is too long: the maximum is {max}s", max = DURATION_MAX.as_secs())]
    TooLong(String),
    #[error("{0:?} is not a whole number of milliseconds")]
    FractionalMilliseconds(String),
    #[error("{0:?} is too long: the maximum is {max}ms", max = u64::MAX)]
    TooManyMilliseconds(String),
    #[error("{0:?} is not a size, such as 10MB or 4GiB")]
    NotSize(String),
    #[error(
        "{text:?} is not a size: write {number}{prefix}B (powers of 1000) or {number}{prefix}iB \
         (powers of 1024)"
    )]
    AmbiguousUnit { text: String, number: String, prefix: String },
    #[error("{0:?} is too large: a size must be below 16EiB")]
    TooLarge(String),
    #[error("{0:?} is too large")]
    TooLargeForSetting(String),
}

/// Parses a duration with units, such as `500ms`, `7d`, `1.5h` or `1h30m`.
pub fn duration(text: &str) -> Result<Duration, InvalidQuantity> {
    let invalid = || InvalidQuantity::NotDuration(text.to_owned());
    let too_long = || InvalidQuantity::TooLong(text.to_owned());
    let mut total = Duration::ZERO;
    let mut rest = text;
    // The terms are parsed separately, because `humantime` reads `1 5s` as `15s`.
    loop {
        let (number, unit, tail) = split_term(rest).ok_or_else(invalid)?;
        // `humantime` reads `M` as months, which a user who means minutes would not notice.
        if unit == "M" {
            return Err(invalid());
        }
        let term = match humantime::parse_duration(&format!("{number}{unit}")) {
            Ok(term) => Some(term),
            Err(DurationError::NumberOverflow) if number.contains('.') => return Err(invalid()),
            // `humantime` converts milliseconds to nanoseconds in a `u64`, which overflows long
            // before a `Duration` does.
            Err(DurationError::NumberOverflow) if unit == "ms" => {
                number.parse().ok().map(Duration::from_millis)
            }
            Err(DurationError::NumberOverflow) => None,
            Err(_) => return Err(invalid()),
        };
        let sum = term.and_then(|term| total.checked_add(term));
        total = sum.filter(|sum| *sum <= DURATION_MAX).ok_or_else(too_long)?;
        rest = tail.trim_start();
        if rest.is_empty() {
            return Ok(total);
        }
    }
}

/// Parses a number of milliseconds, or a duration with units that is a whole number of them.
pub fn milliseconds(text: &str) -> Result<u64, InvalidQuantity> {
    if let Ok(plain) = text.parse() {
        return Ok(plain);
    }
    let duration = duration(text)?;
    if !duration.subsec_nanos().is_multiple_of(1_000_000) {
        return Err(InvalidQuantity::FractionalMilliseconds(text.to_owned()));
    }
    u64::try_from(duration.as_millis())
        .map_err(|_overflow| InvalidQuantity::TooManyMilliseconds(text.to_owned()))
}

/// Parses a size with a unit, such as `7B`, `10MB` or `1.5GiB`. The case of the unit is ignored.
///
/// A prefix alone, as in `10M`, is rejected: it is decimal in Kubernetes and binary in Java and
/// most Unix tools.
pub fn size(text: &str) -> Result<u64, InvalidQuantity> {
    let invalid = || InvalidQuantity::NotSize(text.to_owned());
    let Some((number, unit, "")) = split_term(text) else { return Err(invalid()) };
    let ByteSize(bytes) = text.parse().map_err(|_unknown_unit| invalid())?;
    let prefix = unit.to_ascii_uppercase();
    if prefix.len() == 1 && prefix != "B" {
        let (text, number) = (text.to_owned(), number.to_owned());
        return Err(InvalidQuantity::AmbiguousUnit { text, number, prefix });
    }
    // `bytesize` saturates on overflow.
    if bytes == u64::MAX {
        return Err(InvalidQuantity::TooLarge(text.to_owned()));
    }
    if !number.contains('.') {
        return Ok(bytes);
    }
    // `bytesize` truncates a floating-point product, which makes 4.1MB one byte too small.
    let ByteSize(factor) = format!("1{unit}").parse().map_err(|_unknown_unit| invalid())?;
    scale_decimal(number, factor).filter(|bytes| *bytes > 0).ok_or_else(invalid)
}

/// Parses a number of bytes, or a size with a unit.
pub fn bytes<T: TryFrom<u64>>(text: &str) -> Result<T, InvalidQuantity> {
    let bytes = text.parse().or_else(|_has_unit| size(text))?;
    T::try_from(bytes).map_err(|_overflow| InvalidQuantity::TooLargeForSetting(text.to_owned()))
}

/// Splits text such as `1.5 h30m` into its first number, the unit of that number, and the rest.
fn split_term(text: &str) -> Option<(&str, &str, &str)> {
    let (number, rest) = text.split_at(text.find(|it: char| !it.is_ascii_digit() && it != '.')?);
    let rest = rest.trim_start();
    let (unit, rest) =
        rest.split_at(rest.find(|it: char| !it.is_alphabetic()).unwrap_or(rest.len()));
    (!number.is_empty() && !unit.is_empty()).then_some((number, unit, rest))
}

/// Multiplies a decimal fraction by `factor`, and rounds down.
fn scale_decimal(number: &str, factor: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.')?;
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let divisor = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    u64::try_from(digits.checked_mul(factor.into())? / divisor).ok()
}

/// The quantity that a setting measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Quantity {
    Milliseconds,
    Bytes,
}

impl Quantity {
    /// Returns the quantity of a topic or node setting, which its name states: `retention.ms`,
    /// `segment-bytes`.
    pub(crate) fn of_setting(name: &str) -> Option<Self> {
        name.split(['.', '-']).find_map(|word| match word {
            "ms" => Some(Self::Milliseconds),
            "bytes" => Some(Self::Bytes),
            _ => None,
        })
    }

    /// Returns examples of values with units, for error messages.
    pub(crate) const fn examples(self) -> &'static str {
        match self {
            Self::Milliseconds => "30s, 12h or 7d",
            Self::Bytes => "10MB or 4GiB",
        }
    }
}

/// Converts a value that is a single duration or size, according to the name of its setting.
pub(crate) fn plain_number(name: &str, value: &str) -> String {
    let number = match Quantity::of_setting(name) {
        Some(Quantity::Milliseconds) => milliseconds(value.trim()).ok(),
        Some(Quantity::Bytes) => bytes(value.trim()).ok(),
        None => None,
    };
    number.map_or_else(|| value.to_owned(), |number| number.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::plain_value;
    use proptest::prelude::*;

    #[test]
    fn a_size_unit_is_decimal_unless_it_has_an_i() {
        for (text, expected) in [
            ("10", 10),
            ("10B", 10),
            ("10kB", 10_000),
            ("10MB", 10_000_000),
            ("10mb", 10_000_000),
            ("10 GB", 10_000_000_000),
            ("4.1MB", 4_100_000),
            ("10MiB", 10 << 20),
            ("10Mi", 10 << 20),
            ("1.5GiB", 3 << 29),
        ] {
            assert_eq!(bytes::<u64>(text), Ok(expected), "{text}");
        }
        assert!(size("10m").unwrap_err().to_string().contains("10MB (powers of 1000) or 10MiB"));
        for invalid in ["", "MB", "-1MB", "1,5MB", "1.2.3MB", "0.1B", "1MB2kB", "1e3", "7d"] {
            assert!(
                bytes::<u64>(invalid).unwrap_err().to_string().contains("is not a size"),
                "{invalid}"
            );
        }
        assert!(bytes::<u32>("4GiB").unwrap_err().to_string().contains("too large"));
    }

    #[test]
    fn a_duration_is_a_whole_number_of_milliseconds() {
        for (text, expected) in
            [("7", 7), ("7d", 604_800_000), ("2 days", 172_800_000), ("1m 0.5s", 60_500)]
        {
            assert_eq!(milliseconds(text), Ok(expected), "{text}");
        }
        for invalid in ["", "-1", "1.5", "1h30", "500us", "1M", "1MB", "99999999999999999s"] {
            assert!(milliseconds(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn only_durations_and_sizes_are_converted() {
        for (name, value, expected) in [
            ("retention.ms", "7d", "604800000"),
            ("retention.ms", "-1", "-1"),
            ("retention.ms", "1GB", "1GB"),
            ("retention.bytes", "10GB", "10000000000"),
            ("move-bytes-per-second", "1MiB", "1048576"),
            ("min.cleanable.dirty.ratio", "0.5d", "0.5d"),
            ("flush.messages", "1kB", "1kB"),
            (
                "new-topic-settings",
                "flush.ms=1s,segment.bytes=1MB",
                "flush.ms=1000,segment.bytes=1000000",
            ),
        ] {
            assert_eq!(plain_value(name, value), expected, "{name}={value}");
        }
    }

    proptest! {
        #[test]
        fn parsing_never_panics(text in "([0-9.]{0,22} ?(ns|ms|s|m|y|µs|B|k|EiB|.)){0,3}") {
            drop((milliseconds(&text), bytes::<u64>(&text)));
        }
    }
}
