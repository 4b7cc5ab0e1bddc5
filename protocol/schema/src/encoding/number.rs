//! Converts decimal text to integers and floats. The functions also read a number that is written
//! as a string.

use super::{Json, Rejection};
use crate::limits::{DECIMAL_BYTES_MAX, DECIMAL_SCALE_MAX};
use serde::Serialize;
use std::fmt::LowerExp;
use std::str::FromStr;

/// The maximum number of digits in a number. It covers every decimal that a decoder writes as
/// digits.
const DIGITS_MAX: usize = 3 * DECIMAL_BYTES_MAX + DECIMAL_SCALE_MAX;

/// How well a type holds a value, best first. It decides between the branches of a union.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fit {
    /// Decoding returns the same JSON.
    Exact,
    /// Decoding returns the same JSON, but a `double` would be closer to the number than this
    /// `float` is.
    Narrow,
    /// Decoding returns the value in another form, such as `5.0` for `5`, or with defaults filled
    /// in.
    Converted,
}

impl Fit {
    pub(crate) const fn exact_if(is_exact: bool) -> Self {
        if is_exact { Self::Exact } else { Self::Converted }
    }
}

/// The number `significant` × 10^`exponent`.
#[derive(Debug)]
pub(crate) struct Digits {
    is_negative: bool,
    /// The digits without zeros at either end. Zero has none, and the exponent 0.
    significant: String,
    pub(super) exponent: i64,
    /// The number of decimal places as written, including zeros.
    pub(super) scale: i64,
}

impl Digits {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (mantissa, power) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = [whole, fraction].concat();
        if whole.is_empty() || all.len() > DIGITS_MAX || !all.bytes().all(|it| it.is_ascii_digit())
        {
            return None;
        }
        let scale = i64::try_from(fraction.len()).ok()? - i64::from(power.parse::<i32>().ok()?);
        let zeros = i64::try_from(all.len() - all.trim_end_matches('0').len()).ok()?;
        let significant = all.trim_matches('0').to_owned();
        let exponent = if significant.is_empty() { 0 } else { zeros - scale };
        Some(Self { is_negative: text.starts_with('-'), significant, exponent, scale })
    }

    /// Returns the number times 10^`places`, if that is an integer that `T` holds.
    pub(crate) fn shifted<T: FromStr>(&self, places: i64) -> Option<T> {
        if self.significant.is_empty() {
            return "0".parse().ok();
        }
        let zeros = usize::try_from(self.exponent.checked_add(places)?).ok();
        let zeros = "0".repeat(zeros.filter(|zeros| *zeros <= DIGITS_MAX)?);
        let sign = if self.is_negative { "-" } else { "" };
        [sign, &self.significant, &zeros].concat().parse().ok()
    }

    /// Returns the number of zeros that [`shifted`](Self::shifted) may append.
    pub(crate) fn padding(&self, places: i64) -> usize {
        usize::try_from(self.exponent.saturating_add(places)).unwrap_or(0).min(DIGITS_MAX)
    }

    fn has_magnitude_of(&self, text: &str) -> bool {
        Self::parse(text).is_some_and(|other| {
            other.significant == self.significant && other.exponent == self.exponent
        })
    }
}

/// Reads an integer. A fraction of zero and an exponent are accepted.
pub(crate) fn integer<T: FromStr>(json: &Json<'_>) -> Result<(T, Fit), Rejection> {
    let text = json.text().unwrap_or_default();
    if let Ok(value) = text.parse() {
        return Ok((value, Fit::Exact));
    }
    let value = Digits::parse(text).and_then(|digits| digits.shifted(0)).ok_or_else(|| {
        let kind = if "-1".parse::<T>().is_ok() { "a signed" } else { "an unsigned" };
        Rejection::expected(format_args!("{kind} {}-bit integer", 8 * size_of::<T>()), json)
    })?;
    Ok((value, Fit::Converted))
}

pub(crate) fn double(json: &Json<'_>) -> Result<(f64, Fit), Rejection> {
    let value: f64 = nearest(json)?;
    Ok((value, fit(value, json)?))
}

pub(crate) fn float(json: &Json<'_>) -> Result<(f32, Fit), Rejection> {
    let value: f32 = nearest(json)?;
    let wide: f64 = nearest(json)?;
    let is_same = value.is_nan() || f64::from(value).to_bits() == wide.to_bits();
    match fit(value, json) {
        Ok(fit) if is_same => Ok((value, fit)),
        Ok(fit) => Ok((value, fit.max(Fit::Narrow))),
        // Languages without 32-bit floats print them as doubles.
        Err(_) if is_same && fit(wide, json).is_ok() => Ok((value, Fit::Converted)),
        Err(rejection) => Err(rejection),
    }
}

/// Returns the float that is nearest to a number with too many digits. A number beyond the range of
/// the type has none.
pub(crate) fn rounded<T: FromStr + Into<f64> + Copy>(json: &Json<'_>) -> Option<(T, Fit)> {
    let value: T = nearest(json).ok()?;
    value.into().is_finite().then_some((value, Fit::Converted))
}

fn nearest<T: FromStr>(json: &Json<'_>) -> Result<T, Rejection> {
    let value = json.text().and_then(|text| text.parse().ok());
    value.ok_or_else(|| Rejection::expected("a number", json))
}

/// Checks that a float has every digit of the number that it was read from.
fn fit<T: Serialize + LowerExp + Copy>(value: T, json: &Json<'_>) -> Result<Fit, Rejection> {
    let text = json.text().unwrap_or_default();
    if matches!(text, "NaN" | "Infinity" | "-Infinity") {
        return Ok(Fit::Exact);
    }
    let shortest = serde_json::to_string(&value).map_err(Rejection::new)?;
    if shortest == text {
        return Ok(Fit::Exact);
    }
    let digits = Digits::parse(text).ok_or_else(|| Rejection::expected("a number", json))?;
    if digits.has_magnitude_of(&shortest) {
        return Ok(Fit::exact_if(text.contains(['.', 'e', 'E'])));
    }
    let places = digits.significant.len().saturating_sub(1);
    if digits.has_magnitude_of(&format!("{value:.places$e}")) {
        return Ok(Fit::Converted);
    }
    let bits = 8 * size_of::<T>();
    let rounded = if shortest == "null" { "infinity" } else { &shortest };
    Err(Rejection::new(format_args!("a {bits}-bit float would round {json} to {rounded}")))
}
