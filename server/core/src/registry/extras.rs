//! The `metadata` and the `ruleSet` of a schema. Serializers act on them, for example to encrypt
//! fields, but send none when they look a schema up. The registry only stores, compares and
//! inherits them.

use super::content::Content;
use serde_json::{Value, json};

/// The property in which Confluent's registry repeats the number of a version, so that a schema
/// that returns as the latest version has an id of its own.
const VERSION_PROPERTY: &str = "confluent:version";

/// Metadata or rules, in one spelling for all that mean the same. `Null` stands for none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Extra(Value);

impl Extra {
    pub(super) fn of(json: Option<&String>) -> Self {
        let mut value: Value = json.and_then(|json| json.parse().ok()).unwrap_or_default();
        if let Some(properties) = value.get_mut("properties").and_then(Value::as_object_mut) {
            properties.remove(VERSION_PROPERTY);
        }
        simplify(&mut value);
        Self(value)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_null()
    }
}

/// Removes what means the same as its absence, and sorts the lists of strings, which are sets.
fn simplify(value: &mut Value) {
    match value {
        Value::Array(items) => {
            items.iter_mut().for_each(simplify);
            items.sort_by(|left, right| left.as_str().cmp(&right.as_str()));
        }
        Value::Object(members) => members.retain(|key, member| {
            simplify(member);
            let implied = [("kind", "TRANSFORM"), ("mode", "WRITEREAD"), ("disabled", "false")];
            !member.is_null() && !implied.contains(&(key, member.as_str().unwrap_or_default()))
        }),
        Value::Bool(_) | Value::Number(_) => *value = value.to_string().into(),
        Value::Null | Value::String(_) => {}
    }
    if *value == json!({}) || *value == json!([]) {
        *value = Value::Null;
    }
}

impl Content {
    /// Returns the version that the metadata names.
    pub(super) fn named_version(&self) -> Option<i32> {
        let metadata: Value = self.metadata.as_ref()?.parse().ok()?;
        metadata.get("properties")?.get(VERSION_PROPERTY)?.as_str()?.parse().ok()
    }

    /// Takes the metadata and the rules that a request does not mention from the previous version.
    /// An empty object stands for none.
    pub(super) fn inherit(&mut self, previous: Option<&Self>) {
        let choose = |own: Option<String>, inherited: Option<&String>| {
            own.or_else(|| inherited.cloned()).filter(|json| json != "{}")
        };
        self.metadata = choose(self.metadata.take(), previous.and_then(|it| it.metadata.as_ref()));
        self.rule_set = choose(self.rule_set.take(), previous.and_then(|it| it.rule_set.as_ref()));
    }

    pub(super) fn name_version(&mut self, number: i32) {
        let metadata = self.metadata.as_ref().and_then(|json| json.parse::<Value>().ok());
        let mut metadata = metadata.and_then(|it| it.as_object().cloned()).unwrap_or_default();
        let properties = metadata.get("properties").and_then(Value::as_object);
        let mut properties = properties.cloned().unwrap_or_default();
        properties.insert(VERSION_PROPERTY.to_owned(), number.to_string().into());
        metadata.insert("properties".to_owned(), properties.into());
        self.metadata = Some(Value::Object(metadata).to_string());
    }
}
