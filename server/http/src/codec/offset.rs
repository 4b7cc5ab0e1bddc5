//! The syntax of a position in a log: `42`, `earliest`, `latest`, `-10`, `@2026-11-21T08:00:00Z`,
//! `@1790000000000`.

use protocol::timestamp;
use server_broker::FetchFrom;
use server_core::error::{Error, ErrorKind};

/// Returns the text that [`parse`] reads as this position.
pub(crate) fn to_text(position: FetchFrom) -> String {
    match position {
        FetchFrom::Offset(offset) => offset.to_string(),
        FetchFrom::Earliest => "earliest".to_owned(),
        FetchFrom::Latest => "latest".to_owned(),
        FetchFrom::Last(count) => format!("-{count}"),
        FetchFrom::Timestamp(ms) => format!("@{}", timestamp::to_text(ms)),
    }
}

/// Parses a position in a log.
///
/// | text | position |
/// |---|---|
/// | `N` | at offset N |
/// | `earliest` (`beginning`) | at the log start |
/// | `latest` (`end`) | after the last record |
/// | `-N` | N records before the end |
/// | `@MS`, `@RFC3339` | at the first record with this timestamp or a later one |
pub(crate) fn parse(text: &str) -> Result<FetchFrom, Error> {
    let invalid = |reason: &str| {
        Error::new(
            ErrorKind::InvalidRequest,
            format!(
                "offset {text:?}: {reason}; expected a number, earliest, latest, -N (the last N), @RFC3339 or \
                @milliseconds"
            ),
        )
    };
    match text {
        "earliest" | "beginning" => Ok(FetchFrom::Earliest),
        "latest" | "end" => Ok(FetchFrom::Latest),
        _ => {
            if let Some(time) = text.strip_prefix('@') {
                timestamp::parse(time)
                    .map(FetchFrom::Timestamp)
                    .map_err(|error| invalid(&error.to_string()))
            } else if let Some(count) = text.strip_prefix('-') {
                parse_number(count).map(FetchFrom::Last).ok_or_else(|| invalid("not a count"))
            } else {
                let offset = parse_number(text).ok_or_else(|| invalid("not an offset"))?;
                if i64::try_from(offset).is_err() {
                    return Err(invalid("beyond the largest offset"));
                }
                Ok(FetchFrom::Offset(offset))
            }
        }
    }
}

fn parse_number(text: &str) -> Option<u64> {
    let is_digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_digits { text.parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_offset_format_is_parsed() {
        let cases = [
            ("0", FetchFrom::Offset(0)),
            ("9223372036854775807", FetchFrom::Offset(u64::MAX / 2)),
            ("earliest", FetchFrom::Earliest),
            ("beginning", FetchFrom::Earliest),
            ("latest", FetchFrom::Latest),
            ("end", FetchFrom::Latest),
            ("-1", FetchFrom::Last(1)),
            ("-500", FetchFrom::Last(500)),
            ("@1790000000000", FetchFrom::Timestamp(1_790_000_000_000)),
            ("@1969-12-31T23:59:59.999Z", FetchFrom::Timestamp(-1)),
            ("@2026-11-21T08:00:00Z", FetchFrom::Timestamp(1_795_248_000_000)),
            ("@2026-11-21T09:00:00.5+01:00", FetchFrom::Timestamp(1_795_248_000_500)),
            ("@2026-11-21T09:00:00 01:00", FetchFrom::Timestamp(1_795_248_000_000)),
            ("@9999-12-31T23:59:59Z", FetchFrom::Timestamp(253_402_300_799_000)),
        ];
        for (text, expected) in cases {
            assert_eq!(parse(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn an_invalid_offset_is_rejected_and_quoted_in_the_error() {
        for text in [
            "",
            "-",
            "+1",
            "1.5",
            "0x10",
            "newest",
            "@",
            "@yesterday",
            "@-1",
            "@1790000000",
            "--1",
            " 1",
            "9223372036854775808",
            "18446744073709551616",
            "-18446744073709551616",
        ] {
            let error = parse(text).unwrap_err();
            assert_eq!(error.kind, ErrorKind::InvalidRequest);
            assert!(error.message.contains(&format!("{text:?}")), "{error}");
        }
    }

    proptest::proptest! {
        #[test]
        fn parsing_an_arbitrary_offset_never_panics(text in ".{0,40}") {
            let _result = parse(&text);
        }
    }
}
