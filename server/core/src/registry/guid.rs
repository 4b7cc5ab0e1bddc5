//! The GUID that Confluent's registry gives a schema: the MD5 of its text, references, metadata and
//! rules. That registry does not store it, and records carry it in a header.

use super::content::Content;
use md5::{Digest, Md5};
use serde_json::Value;
use uuid::Uuid;

pub(super) fn compute(content: &Content) -> Uuid {
    let mut hash = Md5::new_with_prefix(&content.text);
    for reference in &content.references {
        hash.update(&reference.name);
        hash.update(&reference.subject);
        hash.update(reference.version.to_be_bytes());
    }
    let parse = |json: &Option<String>| json.as_ref()?.parse::<Value>().ok();
    if let Some(metadata) = parse(&content.metadata) {
        hash.update([1]);
        for part in ["tags", "properties", "sensitive"] {
            add(&mut hash, metadata.get(part));
        }
    }
    if let Some(rule_set) = parse(&content.rule_set) {
        hash.update([1]);
        for phase in ["migrationRules", "domainRules", "encodingRules"] {
            for rule in rule_set.get(phase).and_then(Value::as_array).into_iter().flatten() {
                add_rule(&mut hash, rule);
            }
        }
        add(&mut hash, rule_set.get("enableOnlyAt"));
    }
    Uuid::from_bytes(hash.finalize().into())
}

fn add_rule(hash: &mut Md5, rule: &Value) {
    let text = |key, default| rule.get(key).and_then(Value::as_str).unwrap_or(default);
    for (key, default) in
        [("name", ""), ("doc", ""), ("kind", "TRANSFORM"), ("mode", "WRITEREAD"), ("type", "")]
    {
        hash.update(text(key, default));
    }
    for key in ["tags", "params", "expr", "onSuccess", "onFailure"] {
        add(hash, rule.get(key));
    }
    if rule.get("disabled").and_then(Value::as_bool) == Some(true) {
        hash.update([1]);
    }
}

/// Adds the strings in a value. Objects are sorted by key, and lists are sets.
fn add(hash: &mut Md5, value: Option<&Value>) {
    match value {
        None | Some(Value::Null) => {}
        Some(Value::String(text)) => hash.update(text),
        Some(scalar @ (Value::Bool(_) | Value::Number(_))) => hash.update(scalar.to_string()),
        Some(Value::Array(items)) => {
            let mut items: Vec<&str> = items.iter().filter_map(Value::as_str).collect();
            items.sort_unstable();
            items.dedup();
            for item in items {
                hash.update(item);
            }
        }
        Some(Value::Object(members)) => {
            for (key, value) in members {
                hash.update(key);
                add(hash, Some(value));
            }
        }
    }
}
