//! Recognizes the tool that printed a JSON record. The guess selects advice, and never decides how
//! a record is read.

use super::{is_json_record, kcat, rpk};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

/// A tool that prints records as JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Ottla,
    Kcat,
    Rpk,
    /// The binary format of the REST Proxy, which does not mark its Base64.
    RestProxy,
    /// A tool that reformats or encodes values without saying so.
    Inexact,
}

impl Origin {
    /// Returns the tool that seems to have printed `json`.
    pub fn of(json: &[u8]) -> Option<Self> {
        if kcat::is_envelope(json) {
            return Some(Self::Kcat);
        }
        let fields: Map<String, Value> = serde_json::from_slice(json).ok()?;
        let has = |names: &[&str]| names.iter().all(|name| fields.contains_key(*name));
        let value = fields.get("value").and_then(Value::as_str);
        if rpk::is_envelope(json) {
            Some(Self::Rpk)
        } else if has(&["topic", "partition", "offset", "key"])
            && !has(&["timestamp"])
            && !has(&["value_encoding"])
            && value.is_some_and(|text| STANDARD.decode(text).is_ok())
        {
            Some(Self::RestProxy)
        } else if has(&["partition", "offset", "timestamp", "payload"])
            || has(&["Partition", "Offset", "Value"])
        {
            Some(Self::Inexact)
        } else {
            is_json_record(json).then_some(Self::Ottla)
        }
    }

    /// Returns how to send the output of the tool as records.
    pub fn advice(self) -> String {
        let (tool, remedy) = match self {
            Self::Ottla => {
                ("`ottla consume --format json`", "pass --input json to send it as records")
            }
            Self::Kcat => ("`kcat -J`", "pass --input json to send it as records"),
            Self::Rpk => (
                "`rpk topic consume`",
                "pass --input rpk to send it as records, with headers and a check for lost bytes",
            ),
            Self::RestProxy => (
                "a REST Proxy",
                "if it is Base64, set key_encoding and value_encoding to \"base64\" in each \
                 record, and pass --input json",
            ),
            Self::Inexact => (
                "kaf or kafkactl, which does not identify the bytes of a record",
                "copy the topic with `ottla mirror`, or with `kcat -J` and --input json",
            ),
        };
        format!("the input looks like the output of {tool}; {remedy}")
    }
}
