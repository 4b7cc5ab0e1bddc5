//! Parses and formats record timestamps. A timestamp is in milliseconds since the Unix epoch. Its
//! text form is either that number or an RFC 3339 / ISO 8601 date and time, for years up to 9999.

use jiff::SignedDuration;
use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
/// The length of a `YYYY-MM-DD` date, after which a space may replace the `T`.
const DATE_BYTES: usize = 10;

/// The reason why a value is not a timestamp. The message completes "the time is".
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTime {
    /// The value is null, too long or not UTF-8.
    #[error("not a time in text form")]
    NotText,
    /// The text has none of the accepted forms.
    #[error("neither milliseconds nor an RFC 3339 time")]
    Malformed,
    /// The text has a time of day, but no UTC offset.
    #[error("a time without a zone: end it with Z, or with an offset such as +01:00")]
    NoZone,
    /// The number is not plausible as milliseconds.
    #[error("not plausible as milliseconds since 1970: it looks like {0}")]
    WrongUnit(&'static str),
}

/// Parses a time that selects records, as [`parse_exact`] does. A number must be
/// [plausible](check_millis), because one in another unit selects all records or none.
///
/// Such a time is often pasted, so it may have whitespace around it, and ` UTC` as its zone.
pub fn parse(text: &str) -> Result<i64, InvalidTime> {
    let text = text.trim();
    if let Some(civil) = text.strip_suffix(" UTC") {
        return parse_exact(&format!("{civil}Z"));
    }
    parse_millis(text).map_or_else(|| parse_exact(text), check_millis)
}

/// Checks that a number is 0, or a time from 1973 to 5138 in milliseconds.
pub const fn check_millis(ms: i64) -> Result<i64, InvalidTime> {
    Err(InvalidTime::WrongUnit(match ms {
        0 | 100_000_000_000..100_000_000_000_000 => return Ok(ms),
        1900..3000 => "a year; write a date, such as 2027-01-01",
        19_000_101..30_000_000 => "a date; write it with hyphens, such as 2027-01-04",
        100_000_000..100_000_000_000 => "seconds; append 000",
        100_000_000_000_000..100_000_000_000_000_000 => "microseconds; remove the last 3 digits",
        100_000_000_000_000_000.. => "nanoseconds; remove the last 6 digits",
        _ => "an offset or a duration; write a time before 1974 in RFC 3339",
    }))
}

/// Returns a text that [`parse`] reads as `ms`, unless its year has more than four digits.
pub fn to_text(ms: i64) -> String {
    let date = check_millis(ms).err().and_then(|_| format(ms));
    date.unwrap_or_else(|| ms.to_string())
}

/// Parses the timestamp of a record, which may be any number, into milliseconds since the Unix
/// epoch.
///
/// | text | meaning |
/// |---|---|
/// | `1795248000000`, `1795248000000.25` | milliseconds since the Unix epoch |
/// | `2026-11-21T09:00:00+01:00` | that instant; a space may replace the `T`, and the precision of the fraction and of the UTC offset may vary |
/// | `2026-11-21` | the start of that day in UTC |
///
/// A time without a time zone is ambiguous, and is rejected with an explanatory message.
pub fn parse_exact(text: &str) -> Result<i64, InvalidTime> {
    if let Some(ms) = parse_millis(text) {
        return Ok(ms);
    }
    let mut text = text.to_owned();
    if text.as_bytes().get(DATE_BYTES) == Some(&b' ') {
        text.replace_range(DATE_BYTES..=DATE_BYTES, "T");
    }
    // An unescaped `+` in the UTC offset arrives as a space when the text comes from a URL.
    let text = text.replace(' ', "+");
    let pieces = Pieces::parse(&text).map_err(|_invalid| InvalidTime::Malformed)?;
    let utc_offset = match (pieces.time(), pieces.to_numeric_offset()) {
        (_, Some(utc_offset)) => i64::from(utc_offset.seconds()),
        (None, None) => 0,
        (Some(_), None) => return Err(InvalidTime::NoZone),
    };
    let datetime = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    let since_epoch = datetime.duration_since(EPOCH) - SignedDuration::from_secs(utc_offset);
    i64::try_from(since_epoch.as_millis()).map_err(|_overflow| InvalidTime::Malformed)
}

/// Formats a timestamp as RFC 3339 in UTC. Returns `None` if the year is negative or has more than
/// four digits.
pub fn format(ms: i64) -> Option<String> {
    let datetime = EPOCH.checked_add(SignedDuration::from_millis(ms)).ok()?;
    (datetime.year() >= 0).then(|| format!("{datetime}Z"))
}

/// Parses a number of milliseconds, discarding the fractional part that some languages produce.
fn parse_millis(text: &str) -> Option<i64> {
    let (integer, fraction) = text.split_once('.').unwrap_or((text, ""));
    let has_digits_only = fraction.bytes().all(|byte| byte.is_ascii_digit());
    integer.parse().ok().filter(|_| has_digits_only)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_in_another_unit_is_refused_with_that_unit() {
        let rows = [
            ("2027", "a year"),
            ("20270104", "a date"),
            ("1799000000", "seconds"),
            ("1799000000.25", "seconds"),
            ("1799000000000000", "microseconds"),
            ("1799000000000000000", "nanoseconds"),
            ("500", "an offset"),
            ("-1", "an offset"),
        ];
        for (text, unit) in rows {
            let is_named =
                matches!(parse(text), Err(InvalidTime::WrongUnit(it)) if it.starts_with(unit));
            assert!(is_named, "{text}: {:?}", parse(text));
        }
        for ms in [-1, 0, 500, 1_799_000_000, 1_799_000_000_000, 200_000_000_000_000] {
            assert_eq!(parse(&to_text(ms)), Ok(ms));
            assert_eq!(parse(&format(ms).unwrap()), Ok(ms));
        }
    }

    #[test]
    fn a_pasted_time_is_understood() {
        for text in [" 2026-11-21T00:00:00Z\n", "2026-11-21 00:00:00.000 UTC", " 1795219200000 "] {
            assert_eq!(parse(text), Ok(1_795_219_200_000), "{text}");
        }
        assert_eq!(parse("20261121 UTC"), Err(InvalidTime::Malformed));
    }

    #[test]
    fn every_timestamp_format_is_parsed() {
        const MORNING: i64 = 1_795_248_000_000;
        for (text, expected) in [
            ("1795248000000", MORNING),
            ("1795248000000.9", MORNING),
            ("-1", -1),
            ("2026-11-21T08:00:00Z", MORNING),
            ("2026-11-21t08:00:00z", MORNING),
            ("2026-11-21 08:00:00Z", MORNING),
            ("2026-11-21T08:00Z", MORNING),
            ("2026-11-21T09:00:00+01:00", MORNING),
            ("2026-11-21T09:00:00 01:00", MORNING),
            ("2026-11-21 09:00:00 01:00", MORNING),
            ("2026-11-21 09:00:00+0100", MORNING),
            ("2026-11-21T09:00:00+01", MORNING),
            ("2026-11-21T02:30:00-05:30", MORNING),
            ("20261121T080000Z", MORNING),
            ("2026-11-21T08:00:00.5Z", MORNING + 500),
            ("2026-11-21T08:00:00,123456789Z", MORNING + 123),
            ("2026-11-21", MORNING - 8 * 3_600_000),
            ("1969-12-31T23:59:59.999Z", -1),
            ("0001-01-01T00:00:00Z", -62_135_596_800_000),
            ("9999-12-30T23:00:00Z", 253_402_210_800_000),
            ("9999-12-31T23:59:59Z", 253_402_300_799_000),
            ("9999-12-31T23:59:59.999Z", 253_402_300_799_999),
            ("9999-12-31", 253_402_214_400_000),
        ] {
            assert_eq!(parse_exact(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn invalid_timestamp_is_rejected_with_a_reason() {
        for (text, expected) in [
            ("", "neither"),
            ("noon", "neither"),
            ("1.5.2", "neither"),
            ("1e12", "neither"),
            ("2026-13-01T00:00:00Z", "neither"),
            ("2026-02-30", "neither"),
            ("10000-01-01T00:00:00Z", "neither"),
            ("2026-11-21T08:00:00", "without a zone"),
            ("2026-11-21 08:00", "without a zone"),
        ] {
            let reason = parse_exact(text).unwrap_err().to_string();
            assert!(reason.contains(expected), "{text}: {reason}");
        }
    }

    #[test]
    fn timestamps_are_formatted_for_every_four_digit_year() {
        for (ms, expected) in [
            (0, Some("1970-01-01T00:00:00Z")),
            (1_795_248_000_500, Some("2026-11-21T08:00:00.5Z")),
            (253_402_300_799_999, Some("9999-12-31T23:59:59.999Z")),
            (253_402_300_800_000, None),
            (i64::MAX, None),
            (i64::MIN, None),
        ] {
            assert_eq!(format(ms).as_deref(), expected, "{ms}");
        }
    }

    proptest::proptest! {
        #[test]
        fn formatted_timestamps_round_trip(ms in -62_135_596_800_000..253_402_300_800_000_i64) {
            assert_eq!(parse_exact(&format(ms).unwrap()), Ok(ms));
        }

        #[test]
        fn parsing_arbitrary_text_does_not_panic(text in "[0-9TtZz:+., -]{0,30}|.{0,20}") {
            let _result = parse_exact(&text);
        }
    }
}
