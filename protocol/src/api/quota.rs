//! The value of a quota.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::fmt;
use std::str::FromStr;

/// The top two bytes of a value that has a fraction. The other bytes count its thousandths.
const FRACTION_TAG: u64 = 0xF5AC << 48;
const THOUSANDTHS_MASK: u64 = (1 << 48) - 1;

/// A number that is not negative and has at most three decimals.
///
/// A whole number is stored as itself, and written without a decimal point.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct QuotaLimit(u64);

/// The error for a number that is no [`QuotaLimit`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0} is not a positive number with at most three decimals")]
pub struct InvalidLimit(String);

impl QuotaLimit {
    /// Returns the number, unless it has a fraction.
    pub fn whole(self) -> Option<u64> {
        (self.0 & !THOUSANDTHS_MASK != FRACTION_TAG).then_some(self.0)
    }

    /// Returns a thousand times the number, or `u64::MAX` if that is less.
    pub fn thousandths(self) -> u64 {
        self.whole().map_or(self.0 & THOUSANDTHS_MASK, |whole| whole.saturating_mul(1000))
    }

    /// Returns the nearest floating-point number.
    pub fn to_f64(self) -> f64 {
        self.to_string().parse().expect("a limit prints as a decimal number")
    }
}

impl From<u64> for QuotaLimit {
    fn from(whole: u64) -> Self {
        // The few numbers that look like fractions are above 10^19, and so are no limit anyway.
        Self(Self(whole).whole().unwrap_or(u64::MAX))
    }
}

impl TryFrom<f64> for QuotaLimit {
    type Error = InvalidLimit;

    fn try_from(number: f64) -> Result<Self, InvalidLimit> {
        number.to_string().parse()
    }
}

impl FromStr for QuotaLimit {
    type Err = InvalidLimit;

    fn from_str(text: &str) -> Result<Self, InvalidLimit> {
        let invalid = || InvalidLimit(text.to_owned());
        let (whole, decimals) = text.split_once('.').unwrap_or((text, ""));
        let decimals = decimals.trim_end_matches('0');
        if decimals.is_empty() {
            return whole.parse::<u64>().map(Self::from).map_err(|_not_whole| invalid());
        }
        match format!("{whole}{decimals:0<3}").parse::<u64>() {
            Ok(thousandths) if decimals.len() <= 3 && thousandths <= THOUSANDTHS_MASK => {
                Ok(Self(FRACTION_TAG | thousandths))
            }
            Ok(_) | Err(_) => Err(invalid()),
        }
    }
}

impl fmt::Display for QuotaLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(whole) = self.whole() {
            return write!(f, "{whole}");
        }
        let text = format!("{}.{:03}", self.thousandths() / 1000, self.thousandths() % 1000);
        f.write_str(text.trim_end_matches('0'))
    }
}

impl fmt::Debug for QuotaLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for QuotaLimit {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() && self.whole().is_none() {
            serializer.serialize_f64(self.to_f64())
        } else {
            serializer.serialize_u64(self.0)
        }
    }
}

impl<'de> Deserialize<'de> for QuotaLimit {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return u64::deserialize(deserializer).map(Self);
        }
        let number = serde_json::Number::deserialize(deserializer)?;
        number.to_string().parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_keeps_its_text_and_its_json() {
        for (text, thousandths) in
            [("0.7", 700), ("0.001", 1), ("12.05", 12_050), ("200", 200_000), ("0", 0)]
        {
            let limit: QuotaLimit = text.parse().unwrap();
            assert_eq!((limit.to_string().as_str(), limit.thousandths()), (text, thousandths));
            assert_eq!(serde_json::to_string(&limit).unwrap(), text);
            assert_eq!(serde_json::from_str::<QuotaLimit>(text).unwrap(), limit);
            assert_eq!(QuotaLimit::try_from(limit.to_f64()), Ok(limit));
        }
        assert_eq!("5.0".parse(), Ok(QuotaLimit::from(5)));
        assert_eq!(QuotaLimit::from(FRACTION_TAG + 1).whole(), Some(u64::MAX));
        for invalid in ["", "-1", "-0.5", "0.0001", "1.5x", "NaN", "1e3", "999999999999999.5"] {
            assert!(invalid.parse::<QuotaLimit>().is_err(), "{invalid}");
        }
    }
}
