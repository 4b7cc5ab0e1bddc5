//! Deserializes the settings, ACLs and quotas of a declaration, which people may have edited.

use client::{AccessRule, QuotaEntry};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};
use server_core::config::{plain_value, units};
use server_core::security::rule::{CLUSTER, Operation, Permission, ResourceKind, Rule};
use std::collections::BTreeMap;

/// Deserializes settings as the text that the cluster expects.
///
/// A value may be a string, a number, a boolean or a list. TOML reads the unquoted key
/// `retention.ms` as a nested table, so the keys of nested tables are joined with dots. Durations
/// and sizes become plain numbers.
pub(super) fn settings<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    let mut settings = BTreeMap::new();
    let mut entries: Vec<(String, Value)> = Map::deserialize(deserializer)?.into_iter().collect();
    while let Some((name, value)) = entries.pop() {
        if let Value::Object(table) = value {
            entries.extend(table.into_iter().map(|(key, value)| (format!("{name}.{key}"), value)));
            continue;
        }
        let Some(text) = setting_text(value) else {
            return Err(D::Error::custom(format!(
                "{name} must be a string, a number, a boolean or a list of those"
            )));
        };
        if settings.insert(name.clone(), plain_value(&name, &text)).is_some() {
            return Err(D::Error::custom(format!("{name} is set twice")));
        }
    }
    Ok(settings)
}

fn setting_text(value: Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Array(items) => {
            let items: Option<Vec<String>> = items.into_iter().map(setting_text).collect();
            Some(items?.join(","))
        }
        Value::Null | Value::Object(_) => None,
    }
}

/// An ACL that may omit the fields that `ottla acl allow` does not require.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DeclaredRule {
    principal: String,
    host: Option<String>,
    permission: Permission,
    operation: Operation,
    resource: ResourceKind,
    name: Option<String>,
    is_prefix: Option<bool>,
}

impl DeclaredRule {
    fn with_defaults<E: serde::de::Error>(self) -> Result<Rule, E> {
        let Self { principal, host, permission, operation, resource, name, is_prefix } = self;
        let host = host.unwrap_or_else(|| "*".to_owned());
        let name = name.or_else(|| (resource == ResourceKind::Cluster).then(|| CLUSTER.to_owned()));
        let name = name.ok_or_else(|| E::missing_field("name"))?;
        // As a literal name, `orders-*` would make a denial match nothing.
        let prefix =
            name.strip_suffix('*').filter(|prefix| is_prefix.is_none() && !prefix.is_empty());
        let is_prefix = is_prefix.unwrap_or(prefix.is_some());
        let name = prefix.unwrap_or(&name).to_owned();
        Ok(Rule { principal, host, permission, operation, resource, name, is_prefix })
    }
}

/// Deserializes ACLs, and rejects unknown fields. An ACL with an ignored `pattern_type` would match
/// other resources than intended.
pub(super) fn access_rules<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<AccessRule>, D::Error> {
    let rules = Vec::deserialize(deserializer)?.into_iter().map(DeclaredRule::with_defaults);
    let rules: Vec<Rule> = rules.collect::<Result<_, D::Error>>()?;
    serde_json::to_value(rules).and_then(serde_json::from_value).map_err(D::Error::custom)
}

/// Deserializes quotas, and rejects unknown fields. A misspelled limit would otherwise remove the
/// quota.
pub(super) fn quotas<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<QuotaEntry>, D::Error> {
    let known = serde_json::to_value(QuotaEntry::default()).map_err(D::Error::custom)?;
    let names = || known.as_object().into_iter().flat_map(Map::keys).map(String::as_str);
    let parse = |mut fields: Map<String, Value>| {
        if let Some(unknown) = fields.keys().find(|name| known.get(name).is_none()) {
            let names = names().collect::<Vec<_>>().join(", ");
            let message = format!("a quota has no field `{unknown}`; its fields are {names}");
            return Err(D::Error::custom(message));
        }
        for (name, value) in &mut fields {
            if let Some(size) = value.as_str().filter(|_| name.ends_with("_bytes_per_second")) {
                *value = units::bytes::<u64>(size).map_err(D::Error::custom)?.into();
            }
        }
        serde_json::from_value(Value::Object(fields)).map_err(D::Error::custom)
    };
    Vec::deserialize(deserializer)?.into_iter().map(parse).collect()
}
