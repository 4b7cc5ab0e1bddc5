//! Converts JSON to the Avro types that contain no other types.

use super::temporal::Temporal;
use super::types::{DURATION_UNITS, Type};
use crate::encoding::{
    Decimal, Digits, Fit, Json, Payload, Rejection, double, float, integer, rounded,
};
use std::str::FromStr;
use uuid::Uuid;

/// The way in which JSON spells Avro values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Notation {
    /// Bytes are in base64, logical types are readable, and tags are optional.
    Native,
    /// Avro's JSON encoding: bytes are in ISO-8859-1, logical types are raw, and unions have tags.
    Standard,
    /// A default in a schema, which is like `Standard` without tags.
    Default,
}

/// Returns whether the type can be written as this kind of JSON at all.
pub(super) fn has_shape(kind: &Type, json: &Json<'_>) -> bool {
    match kind {
        Type::Null => matches!(json, Json::Null),
        Type::Boolean => matches!(json, Json::Bool(_)),
        Type::Int | Type::Long => matches!(json, Json::Number(_)),
        Type::Float | Type::Double => {
            matches!(json, Json::Number(_))
                || matches!(json.text(), Some("NaN" | "Infinity" | "-Infinity"))
        }
        Type::String | Type::Bytes { .. } | Type::Enum(_) | Type::Uuid { .. } => {
            matches!(json, Json::String(_))
        }
        Type::Array(_) => matches!(json, Json::Array(_)),
        Type::Map(_) | Type::Record(_) => matches!(json, Json::Object(_)),
        Type::Decimal { .. } | Type::BigDecimal => {
            matches!(json, Json::String(_) | Json::Number(_) | Json::Object(_))
        }
        Type::Temporal(_) => json.text().is_some(),
        Type::Duration => matches!(json, Json::Object(_) | Json::String(_)),
        Type::Union(_) => false,
    }
}

/// Returns the number of bytes and symbols that [`write()`] may have to scan.
pub(super) fn cost(kind: &Type, json: &Json<'_>) -> usize {
    let length = |json: &Json<'_>| json.text().map_or(0, str::len);
    let input = if let Json::Object(members) = json {
        members.iter().map(|(_, value)| 1 + length(value)).sum()
    } else {
        length(json)
    };
    if let Type::Enum(symbols) = kind {
        input + symbols.len()
    } else if let Type::Decimal { size, scale, .. } = kind {
        let zeros = json.text().and_then(Digits::parse).map_or(0, |digits| digits.padding(*scale));
        (input + zeros).saturating_add(size.unwrap_or(0))
    } else {
        input
    }
}

pub(super) fn write(
    payload: &mut Payload,
    kind: &Type,
    json: &Json<'_>,
    notation: Notation,
) -> Result<Fit, Rejection> {
    let underlying = kind.underlying().filter(|_| notation != Notation::Native);
    let kind = underlying.as_ref().unwrap_or(kind);
    match kind {
        Type::Null if has_shape(kind, json) => Ok(Fit::Exact),
        Type::Null => Err(Rejection::expected("null", json)),
        Type::Boolean => bytes(payload, &[u8::from(json.boolean()?)], Some(1)),
        Type::Int | Type::Long | Type::Float | Type::Double if !has_shape(kind, json) => {
            Err(Rejection::expected("a number", json))
        }
        Type::Int => whole::<i32>(payload, json),
        Type::Long => whole::<i64>(payload, json),
        Type::Float => {
            let (value, fit) =
                float(json).or_else(|rejection| lenient(json, notation).ok_or(rejection))?;
            payload.bytes(&value.to_le_bytes());
            Ok(fit)
        }
        Type::Double => {
            let (value, fit) =
                double(json).or_else(|rejection| lenient(json, notation).ok_or(rejection))?;
            payload.bytes(&value.to_le_bytes());
            Ok(fit)
        }
        Type::String => bytes(payload, json.string()?.as_bytes(), None),
        Type::Bytes { size } if notation == Notation::Native => {
            bytes(payload, &json.base64()?, *size)
        }
        Type::Bytes { size } => bytes(payload, &latin1(json)?, *size),
        Type::Enum(symbols) => {
            let name = json.string()?;
            let index = symbols.iter().position(|symbol| symbol == name);
            payload.count(index.ok_or_else(|| Rejection::expected("a symbol of the enum", json))?);
            Ok(Fit::Exact)
        }
        Type::Decimal { size, precision, scale } => {
            decimal(payload, json, *size, *precision, *scale)
        }
        Type::BigDecimal => big_decimal(payload, json),
        Type::Uuid { size } => uuid(payload, json, *size),
        Type::Temporal(kind) => temporal(payload, json, *kind),
        Type::Duration => duration(payload, json),
        Type::Array(_) | Type::Map(_) | Type::Union(_) | Type::Record(_) => {
            unreachable!("`encode` writes the types that contain others")
        }
    }
}

fn whole<T: FromStr + Into<i64>>(payload: &mut Payload, json: &Json<'_>) -> Result<Fit, Rejection> {
    let (value, fit) = integer::<T>(json)?;
    payload.zigzag(value.into());
    Ok(fit)
}

/// A number with too many digits stands for the nearest float in a default, as it does for every
/// reader of the schema, and in the standard encoding, as it does in Confluent's REST Proxy.
fn lenient<T: FromStr + Into<f64> + Copy>(json: &Json<'_>, notation: Notation) -> Option<(T, Fit)> {
    match notation {
        Notation::Native => None,
        Notation::Standard => rounded(json),
        Notation::Default => Some((json.text()?.parse().ok()?, Fit::Converted)),
    }
}

fn bytes(payload: &mut Payload, bytes: &[u8], size: Option<usize>) -> Result<Fit, Rejection> {
    match size {
        None => payload.count(bytes.len()),
        Some(size) if size == bytes.len() => {}
        Some(size) => {
            return Err(Rejection::new(format_args!(
                "expected {size} bytes, found {}",
                bytes.len()
            )));
        }
    }
    payload.bytes(bytes);
    Ok(Fit::Exact)
}

fn latin1(json: &Json<'_>) -> Result<Vec<u8>, Rejection> {
    let bytes: Result<_, _> = json.string()?.chars().map(u8::try_from).collect();
    bytes.map_err(|_wide| Rejection::expected("bytes as characters up to U+00FF", json))
}

fn decimal(
    payload: &mut Payload,
    json: &Json<'_>,
    size: Option<usize>,
    precision: usize,
    scale: i64,
) -> Result<Fit, Rejection> {
    let mut decimal = Decimal::with_scale(json, scale)?;
    if decimal.least_precision() > precision {
        let what = format_args!(
            "a decimal of at most {precision} digits, {scale} of them after the point"
        );
        return Err(Rejection::expected(what, json));
    }
    if let Some(size) = size {
        payload.check_room(size)?;
        let sign =
            if decimal.unscaled.first().is_some_and(|byte| *byte >= 0x80) { 0xff } else { 0 };
        let padding = vec![sign; size.saturating_sub(decimal.unscaled.len())];
        decimal.unscaled.splice(..0, padding);
    }
    bytes(payload, &decimal.unscaled, size)?;
    Ok(decimal.fit(json))
}

fn big_decimal(payload: &mut Payload, json: &Json<'_>) -> Result<Fit, Rejection> {
    let decimal = Decimal::as_written(json)?;
    let mut content = Payload::default();
    bytes(&mut content, &decimal.unscaled, None)?;
    content.zigzag(decimal.scale);
    bytes(payload, &content.0, None)?;
    Ok(decimal.fit(json))
}

/// Writes a binary UUID. Only the hyphenated form is read as one, because 32 hexadecimal digits are
/// also base64, in which the decoder shows bytes of another length.
fn uuid(payload: &mut Payload, json: &Json<'_>, size: Option<usize>) -> Result<Fit, Rejection> {
    let text = json.string()?;
    if let Some(uuid) = Uuid::try_parse(text).ok().filter(|_| text.contains('-')) {
        bytes(payload, uuid.as_bytes(), size)?;
        return Ok(Fit::exact_if(uuid.to_string() == text));
    }
    let content = json.base64().map_err(|_invalid| Rejection::expected("a UUID", json))?;
    bytes(payload, &content, size)?;
    Ok(Fit::exact_if(Uuid::from_slice(&content).is_err()))
}

fn temporal(payload: &mut Payload, json: &Json<'_>, kind: Temporal) -> Result<Fit, Rejection> {
    let (units, fit) = if let Json::String(text) = json {
        let units = kind.parse(text).ok_or_else(|| Rejection::expected(kind, json))?;
        (units, Fit::exact_if(kind.format(units).is_some_and(|shown| shown == *text)))
    } else {
        let (units, fit) = if kind.is_int() {
            integer::<i32>(json).map(|(units, fit)| (units.into(), fit))?
        } else {
            integer(json)?
        };
        (units, fit.max(Fit::exact_if(kind.format(units).is_none())))
    };
    payload.zigzag(units);
    Ok(fit)
}

fn duration(payload: &mut Payload, json: &Json<'_>) -> Result<Fit, Rejection> {
    if let Some((name, _)) =
        json.object()?.iter().find(|(name, _)| !DURATION_UNITS.contains(&name.as_ref()))
    {
        return Err(
            Rejection::new("a duration has only months, days and milliseconds").in_field(name)
        );
    }
    let mut worst = Fit::Exact;
    for unit in DURATION_UNITS {
        let read = match json.get(unit) {
            Some(number @ Json::Number(_)) => integer::<u32>(number),
            Some(other) => Err(Rejection::expected("a number", other)),
            None => Err(Rejection::new("the field is missing")),
        };
        let (count, fit) = read.map_err(|rejection| rejection.in_field(unit))?;
        payload.bytes(&count.to_le_bytes());
        worst = worst.max(fit);
    }
    Ok(worst)
}
