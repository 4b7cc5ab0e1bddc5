//! Compares JSON by value. Numbers are compared as exact decimals, because neighbouring integers
//! above 2^53 are the same `f64`.

use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// A number as `digits` × 10^`exponent`, without leading or trailing zeros.
#[derive(Debug, Default, PartialEq, Eq)]
struct Decimal {
    is_negative: bool,
    digits: String,
    exponent: i64,
}

impl Decimal {
    /// Reads a valid JSON number. Fails if its exponent overflows.
    fn parse(number: &str) -> Option<Self> {
        let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let padded = format!("{}{fraction}", whole.trim_start_matches('-'));
        let trimmed = padded.trim_end_matches('0');
        if trimmed.is_empty() {
            return Some(Self::default());
        }
        let shift = (padded.len() - trimmed.len()).cast_signed() - fraction.len().cast_signed();
        Some(Self {
            is_negative: whole.starts_with('-'),
            digits: trimmed.trim_start_matches('0').to_owned(),
            exponent: exponent.parse::<i64>().ok()?.checked_add(shift.try_into().ok()?)?,
        })
    }
}

pub(super) fn is_number(json: &RawValue) -> bool {
    json.get().starts_with(|first: char| first == '-' || first.is_ascii_digit())
}

/// Returns whether two values are equal. It recurses as deep as the shallower one.
pub(super) fn is_same(a: &RawValue, b: &RawValue) -> bool {
    fn both<'a, T: serde::Deserialize<'a>>(a: &'a RawValue, b: &'a RawValue) -> Option<(T, T)> {
        serde_json::from_str(a.get()).ok().zip(serde_json::from_str(b.get()).ok())
    }
    match a.get().as_bytes().first() {
        _ if a.get() == b.get() => true,
        Some(b'"') => both::<String>(a, b).is_some_and(|(a, b)| a == b),
        Some(b'[') => both::<Vec<&RawValue>>(a, b).is_some_and(|(a, b)| {
            a.len() == b.len() && a.into_iter().zip(b).all(|(a, b)| is_same(a, b))
        }),
        Some(b'{') => both::<BTreeMap<String, &RawValue>>(a, b).is_some_and(|(a, b)| {
            a.keys().eq(b.keys()) && a.values().zip(b.values()).all(|(a, b)| is_same(a, b))
        }),
        _ if is_number(a) && is_number(b) => {
            Decimal::parse(a.get()).is_some_and(|a| Decimal::parse(b.get()) == Some(a))
        }
        _ => false,
    }
}
