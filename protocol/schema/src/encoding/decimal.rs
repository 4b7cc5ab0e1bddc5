//! Reads a decimal from a string, a number, or an object with its two parts.

use super::{Digits, Fit, Json, Rejection, integer};
use crate::limits::{DECIMAL_BYTES_MAX, DECIMAL_SCALE_MAX};
use crate::output::Output;
use num_bigint::BigInt;

/// The number `unscaled` / 10^`scale`.
#[derive(Debug)]
pub(crate) struct Decimal {
    /// A big-endian two's-complement integer.
    pub(crate) unscaled: Vec<u8>,
    pub(crate) scale: i64,
}

impl Decimal {
    /// Reads a decimal whose type prescribes the scale.
    pub(crate) fn with_scale(json: &Json<'_>, scale: i64) -> Result<Self, Rejection> {
        let decimal = match Self::from_parts(json)? {
            Some(decimal) => (decimal.scale == scale).then_some(decimal),
            None => Self::from_digits(&digits(json)?, scale),
        };
        decimal.ok_or_else(|| {
            Rejection::expected(format_args!("a decimal that fits the scale {scale}"), json)
        })
    }

    /// Reads a decimal that keeps the scale that it is written with.
    pub(crate) fn as_written(json: &Json<'_>) -> Result<Self, Rejection> {
        let mut decimal = Self::from_parts(json)?;
        if decimal.is_none() {
            let digits = digits(json)?;
            // The decoders spell out a negative scale as zeros, which may not fit in the unscaled
            // value.
            let zeros = digits.exponent.min(i64::try_from(DECIMAL_SCALE_MAX).unwrap_or(i64::MAX));
            decimal = Self::from_digits(&digits, digits.scale)
                .filter(|decimal| decimal.scale != 0 || decimal.unscaled.len() <= DECIMAL_BYTES_MAX)
                .or_else(|| Self::from_digits(&digits, -zeros));
        }
        let decimal = decimal.filter(|it| i32::try_from(it.scale).is_ok());
        decimal.ok_or_else(|| Rejection::expected("a decimal with a 32-bit scale", json))
    }

    /// Returns the number of digits, unless the decimal is too large to convert.
    pub(crate) fn precision(&self) -> Option<usize> {
        let count = || BigInt::from_signed_bytes_be(&self.unscaled).magnitude().to_string().len();
        (self.unscaled.len() <= DECIMAL_BYTES_MAX).then(count)
    }

    /// Returns the precision, or a lower bound for it: ten bits make more than three digits.
    pub(crate) fn least_precision(&self) -> usize {
        self.precision().unwrap_or_else(|| {
            let bits = BigInt::from_signed_bytes_be(&self.unscaled).bits();
            usize::try_from(bits * 3 / 10).unwrap_or(usize::MAX)
        })
    }

    /// Compares the decoded form of the decimal with the JSON that it was read from.
    pub(crate) fn fit(&self, json: &Json<'_>) -> Fit {
        let mut output = Output::default();
        let shown = output.decimal(&self.unscaled, self.scale).and_then(|()| output.finish());
        Fit::exact_if(shown.is_ok_and(|shown| {
            matches!(json, Json::String(text) if text == shown.trim_matches('"'))
                || matches!(json, Json::Object(_) if shown.starts_with('{'))
        }))
    }

    fn from_digits(digits: &Digits, scale: i64) -> Option<Self> {
        Some(Self { unscaled: digits.shifted::<BigInt>(scale)?.to_signed_bytes_be(), scale })
    }

    fn from_parts(json: &Json<'_>) -> Result<Option<Self>, Rejection> {
        if !matches!(json, Json::Object(members) if members.len() == 2) {
            return Ok(None);
        }
        let Some((unscaled, scale)) = json.get("unscaled").zip(json.get("scale")) else {
            return Ok(None);
        };
        Ok(Some(Self {
            unscaled: unscaled.base64().map_err(|rejection| rejection.in_field("unscaled"))?,
            scale: integer(scale).map_err(|rejection| rejection.in_field("scale"))?.0,
        }))
    }
}

fn digits(json: &Json<'_>) -> Result<Digits, Rejection> {
    let digits = json.text().and_then(Digits::parse);
    digits.ok_or_else(|| Rejection::expected("a decimal such as \"12.50\"", json))
}
