//! Converts between the short JSON forms of well-known types and their fields.

use crate::encoding::time::{self, NANOS_PER_SECOND};
use crate::encoding::{Decimal, Digits, Json, Member, Rejection, VALUE_BYTES};
use crate::limits::JSON_MEMORY_MAX;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::{DynamicMessage, ReflectMessage, Value};
use std::fmt::Display;
use std::ops::RangeInclusive;

/// The seconds of the years 1 to 9999, which `timestamp.proto` allows.
const TIMESTAMP_SECONDS: RangeInclusive<i128> = -62_135_596_800..=253_402_300_799;
/// The seconds of 10,000 years in either direction, which `duration.proto` allows.
const DURATION_SECONDS: RangeInclusive<i128> = -315_576_000_000..=315_576_000_000;

type Members = Vec<Member<'static>>;

/// Returns the text of a message, unless it would stand for other fields. The serializer drops
/// empty paths, and merges seconds and nanoseconds that have different signs.
pub(super) fn to_text(message: &DynamicMessage) -> Option<serde_json::Value> {
    let text = serde_json::to_value(message).ok()?;
    let members =
        expand_text(message.descriptor().name(), &Json::String(text.as_str()?.into())).ok()?;
    let is_faithful = members.iter().zip(1..).all(|((_, json), number)| {
        message.get_field_by_number(number).is_some_and(|value| is_same(&value, json))
    });
    is_faithful.then_some(text)
}

fn is_same(value: &Value, json: &Json<'_>) -> bool {
    if let (Value::List(paths), Json::Array(items)) = (value, json) {
        return paths.iter().map(Value::as_str).eq(items.iter().map(Json::text));
    }
    value.as_i64().or(value.as_i32().map(i64::from)) == json.text().and_then(|it| it.parse().ok())
}

/// Expands the text of the message `name`: a `Timestamp`, a `Duration` or a `FieldMask`.
pub(super) fn expand_text(name: &str, json: &Json<'_>) -> Result<Members, Rejection> {
    let text = json.string()?;
    let (members, expected) = match name {
        "Timestamp" => {
            (timestamp(text), "a time in the years 1 to 9999 such as \"2030-01-02T03:04:05Z\"")
        }
        "Duration" => (
            duration(text),
            "a duration of up to 10,000 years in whole nanoseconds such as \"1.5s\"",
        ),
        _ => (field_mask(text), "paths in camel case such as \"id,unitPrice\""),
    };
    members.ok_or_else(|| Rejection::expected(expected, json))
}

pub(super) fn expand_decimal(json: &Json<'_>) -> Result<Members, Rejection> {
    let decimal = Decimal::as_written(json)?;
    Ok(vec![
        member("value", BASE64_STANDARD.encode(&decimal.unscaled)),
        // Readers round to the precision, unless it is 0.
        member("precision", decimal.precision().unwrap_or(0)),
        member("scale", decimal.scale),
    ])
}

/// Returns the number of the field of `google.protobuf.Value` that holds this kind of JSON.
pub(super) const fn variant(json: &Json<'_>) -> u32 {
    match json {
        Json::Null => 1,
        Json::Number(_) => 2,
        Json::String(_) => 3,
        Json::Bool(_) => 4,
        Json::Object(_) => 5,
        Json::Array(_) => 6,
    }
}

fn timestamp(text: &str) -> Option<Members> {
    let total = time::timestamp(text)?;
    let (seconds, nanos) = (total.div_euclid(NANOS_PER_SECOND), total.rem_euclid(NANOS_PER_SECOND));
    TIMESTAMP_SECONDS
        .contains(&seconds)
        .then(|| vec![member("seconds", seconds), member("nanos", nanos)])
}

fn duration(text: &str) -> Option<Members> {
    let total: i128 = Digits::parse(text.strip_suffix('s')?)?.shifted(9)?;
    let (seconds, nanos) = (total / NANOS_PER_SECOND, total % NANOS_PER_SECOND);
    DURATION_SECONDS
        .contains(&seconds)
        .then(|| vec![member("seconds", seconds), member("nanos", nanos)])
}

fn field_mask(text: &str) -> Option<Members> {
    // Limit the number of paths, because each becomes a value that the JSON parser has not counted
    // towards its memory limit.
    if text.matches(',').count() > JSON_MEMORY_MAX / VALUE_BYTES {
        return None;
    }
    let mut snake_case = String::new();
    for char in text.chars() {
        match char {
            '_' => return None,
            'A'..='Z' => snake_case.extend(['_', char.to_ascii_lowercase()]),
            _ => snake_case.push(char),
        }
    }
    let paths = snake_case.split(',').filter(|_| !text.is_empty());
    let paths = paths.map(|path| Json::String(path.to_owned().into()));
    Some(vec![("paths".into(), Json::Array(paths.collect()))])
}

fn member(name: &'static str, value: impl Display) -> Member<'static> {
    (name.into(), Json::String(value.to_string().into()))
}
