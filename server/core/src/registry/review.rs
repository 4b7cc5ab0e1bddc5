//! Finds what the topic of another registry has that this one would not serve.

use super::catalog::{Catalog, Deleted};
use super::default_context_subject;
use super::policy::Level;
use crate::error::Error;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The fields of a `CONFIG` record that are migrated, or that affect no response.
const KEPT_SETTINGS: [&str; 5] = ["subject", "compatibilityLevel", "normalize", "offset", "ts"];

/// The state of another registry, as far as its topic has been replayed.
#[derive(Debug, Default)]
pub struct Review {
    catalog: Catalog,
    /// The subjects and versions in contexts.
    in_contexts: BTreeSet<(String, i64)>,
    /// The names of the settings that do not apply here, by subject.
    dropped_settings: BTreeMap<Option<String>, Vec<String>>,
    /// Why the last record with each key was not understood.
    skipped: BTreeMap<Vec<u8>, String>,
}

impl Review {
    /// Applies the next record of the topic.
    pub fn replay(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) {
        let replayed = self.catalog.replay(key, value);
        let json = |bytes: Option<&[u8]>| -> Value {
            bytes.and_then(|bytes| serde_json::from_slice(bytes).ok()).unwrap_or_default()
        };
        let (fields, content) = (json(key), json(value));
        let text = |name| fields.get(name).and_then(Value::as_str);
        let key = key.unwrap_or_default().to_vec();
        self.skipped.remove(&key);
        let context_subject =
            text("subject").filter(|subject| default_context_subject(subject).is_err());
        match (text("keytype"), context_subject, replayed) {
            (Some("SCHEMA"), Some(subject), _) => {
                let number = fields.get("version").and_then(Value::as_i64).unwrap_or_default();
                if content.is_object() {
                    self.in_contexts.insert((subject.to_owned(), number));
                } else {
                    self.in_contexts.remove(&(subject.to_owned(), number));
                }
            }
            (Some("CONTEXT"), ..) | (_, Some(_), _) => {}
            (Some("CONFIG"), None, Ok(())) => {
                let settings = content.as_object().into_iter().flatten();
                let dropped = settings.filter(|(name, value)| {
                    !KEPT_SETTINGS.contains(&name.as_str()) && !value.is_null() && **value != false
                });
                let names = dropped.map(|(name, _)| name.clone()).collect();
                self.dropped_settings.insert(text("subject").map(str::to_owned), names);
            }
            (_, None, Err(reason)) if value.is_some() => {
                self.skipped.insert(key, reason.to_string());
            }
            (_, None, _) => {}
        }
    }

    /// Returns the memory that the state takes, roughly.
    pub const fn bytes(&self) -> usize {
        self.catalog.bytes()
    }

    /// Returns the global compatibility level, unless the other registry takes it from its
    /// configuration file.
    pub fn global_level(&self) -> Option<Level> {
        self.catalog.own_config(None)?.level
    }

    /// Describes the schemas whose records could not be decoded here. This call parses every
    /// schema.
    pub fn lost_schemas(&self) -> Vec<String> {
        let subjects: BTreeSet<&String> = self.in_contexts.iter().map(|entry| &entry.0).collect();
        let mut lost: Vec<String> = subjects
            .iter()
            .map(|it| format!("subject {it:?} is in a context, and contexts are not supported"))
            .collect();
        for (key, reason) in &self.skipped {
            let key = String::from_utf8_lossy(key);
            lost.push(format!("the record with the key {key:?} is not understood: {reason}"));
        }
        let catalog = &self.catalog;
        for version in catalog.subjects().flat_map(|it| catalog.versions(it, Deleted::Include)) {
            if let Err(error) = catalog.definition(&version.schema.content) {
                lost.push(format!(
                    "version {} of subject {:?} is served, but cannot be decoded or compared: {}",
                    version.number,
                    version.subject,
                    Error::from(error).message
                ));
            }
        }
        lost
    }

    /// Describes the settings that would no longer apply.
    pub fn lost_settings(&self) -> Vec<String> {
        let dropped = self.dropped_settings.iter().filter(|(_, names)| !names.is_empty());
        let describe = |(subject, names): (&Option<String>, &Vec<String>)| {
            let owner =
                subject.as_ref().map_or("the registry".to_owned(), |it| format!("subject {it:?}"));
            format!("{owner} has settings that are not supported: {names:?}")
        };
        dropped.map(describe).collect()
    }
}
