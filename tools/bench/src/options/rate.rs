//! Parses the `--rate` option, which is a number of records per second or a percentage of the
//! maximum throughput.

use std::fmt;
use std::str::FromStr;

const RECORDS_MAX: u64 = 100_000_000;

/// A target write rate, such as `3000` or `50%`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rate {
    /// A number of records per second.
    Records(u64),
    /// A percentage of the maximum throughput, which an unthrottled run measures first.
    Percent(u32),
}

impl FromStr for Rate {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let rate = match text.strip_suffix('%') {
            Some(percent) => {
                percent.parse().ok().filter(|it| (1..=100).contains(it)).map(Self::Percent)
            }
            None => {
                text.parse().ok().filter(|it| (1..=RECORDS_MAX).contains(it)).map(Self::Records)
            }
        };
        rate.ok_or_else(|| {
            format!(
                "{text:?} is neither records per second (1 to {RECORDS_MAX}) nor a percentage (1% to 100%)"
            )
        })
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Records(records) => write!(f, "{records}"),
            Self::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_with_a_percent_sign_is_parsed_as_a_percentage() {
        assert_eq!("3000".parse(), Ok(Rate::Records(3000)));
        assert_eq!("50%".parse(), Ok(Rate::Percent(50)));
        for invalid in ["", "0", "0%", "101%", "%", "-1", "1.5", "half", "100000001"] {
            assert!(invalid.parse::<Rate>().unwrap_err().contains("neither"), "{invalid}");
        }
    }
}
