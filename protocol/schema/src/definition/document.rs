//! The JSON text of an Avro schema or a JSON Schema.

use crate::error::Error;
use crate::limits::JSON_DEPTH_MAX;
use protocol::canonical;
use serde_json::Value;

pub(super) fn parse(text: &str) -> Result<Value, Error> {
    serde_json::from_str(text).map_err(|error| {
        if canonical::scan(text).depth > JSON_DEPTH_MAX {
            Error::new(format_args!("its JSON exceeds the limit of {JSON_DEPTH_MAX} levels"))
        } else {
            Error::new(format_args!("it is not valid JSON: {error}"))
        }
    })
}

/// Removes the whitespace from valid JSON, and keeps the order of its keys and the digits of its
/// numbers.
pub(super) fn compact(text: &str) -> Result<String, Error> {
    Ok(canonical::canonicalize(text).map_err(Error::new)?.into_owned())
}

/// Returns the same text for all equal values. The keys of a `Value` are sorted already.
pub(super) fn canonical_text(mut value: Value) -> String {
    drop_zero_fractions(&mut value);
    value.to_string()
}

/// Clients in JavaScript and Go print `1.0` as `1`.
fn drop_zero_fractions(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(drop_zero_fractions),
        Value::Object(members) => members.values_mut().for_each(drop_zero_fractions),
        Value::Number(number) if number.is_f64() => {
            if let Some(integer) = number.as_f64().and_then(|it| it.to_string().parse::<i64>().ok())
            {
                *number = integer.into();
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
