//! Converts requested settings into those that are written to the metadata.
//!
//! The result contains only stored settings, in their canonical spelling, with values that every
//! broker at the cluster's feature level understands. Converting a result again does not change it.

use super::ignored::IgnoredSetting;
use super::table::{
    ACKS_ONE_POLICY, FLUSH_MESSAGES, FLUSH_MS, KEY_SCHEMA_VALIDATION, LEADER_RACK, LIMIT_MAX,
    MAX_COMPACTION_LAG_MS, MIN_COMPACTION_LAG_MS, REMOTE_STORAGE_ENABLE, SCHEMA_REGISTRY_BUILTIN,
    Setting, TIER_SETTINGS, VALUE_SCHEMA_VALIDATION,
};
use crate::error::{Error, ErrorKind};
use std::collections::BTreeMap;

/// Checks that the cluster has a feature level, as `Image::require_level` does.
pub trait RequireLevel: Fn(u32, &str) -> Result<(), Error> {}

impl<F: Fn(u32, &str) -> Result<(), Error>> RequireLevel for F {}

/// Converts changes of a topic's settings, in which `None` resets a setting.
pub fn canonical_changes(
    changes: &BTreeMap<String, Option<String>>,
    require_level: impl RequireLevel,
) -> Result<BTreeMap<String, Option<String>>, Error> {
    let mut canonical = BTreeMap::new();
    for (name, value) in changes {
        if let Some(ignored) = IgnoredSetting::named(name) {
            value.as_deref().map_or(Ok(()), |value| ignored.check(value))?;
            continue;
        }
        let setting = Setting::named(name)?;
        let mut value = value.as_deref().map(|value| setting.canonical(value)).transpose()?;
        if let Some(text) = &value
            && let Err(message) = require_level(setting.level(text), &format!("{name}={text:?}"))
        {
            // Tools that copy a topic send Kafka's defaults, and they must work during an upgrade.
            if !is_kafka_default(name, text) {
                return Err(Error::new(ErrorKind::InvalidSettings, message));
            }
            value = None;
        }
        // A setting of a later level cannot have been set, and an older controller would reject its
        // name.
        if require_level(setting.level(setting.default), name).is_ok() {
            canonical.insert(name.clone(), value);
        }
    }
    Ok(canonical)
}

/// Converts the settings of a new topic.
pub fn canonical_values(
    values: &BTreeMap<String, String>,
    require_level: impl RequireLevel,
) -> Result<BTreeMap<String, String>, Error> {
    let changes = values.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).collect();
    let changes = canonical_changes(&changes, require_level)?;
    Ok(changes.into_iter().filter_map(|(name, value)| Some((name, value?))).collect())
}

/// Returns whether setting `name` to `desired` would change nothing in a topic where it is set to
/// `current`.
///
/// That is the case if both are spellings of one value, or if the setting is accepted but not
/// stored.
pub fn is_satisfied(name: &str, current: Option<&str>, desired: &str) -> bool {
    if let Some(ignored) = IgnoredSetting::named(name) {
        return ignored.check(desired).is_ok();
    }
    let canonical = |value| Setting::named(name).ok()?.canonical(value).ok();
    current.is_some_and(|current| {
        current == desired || canonical(current).is_some_and(|it| Some(it) == canonical(desired))
    })
}

/// Returns whether a value that needs a later feature level is Kafka's default, or has the same
/// effect.
fn is_kafka_default(name: &str, value: &str) -> bool {
    match name {
        ACKS_ONE_POLICY => value == "quorum",
        FLUSH_MESSAGES | FLUSH_MS | MAX_COMPACTION_LAG_MS => value.parse() == Ok(LIMIT_MAX),
        KEY_SCHEMA_VALIDATION
        | VALUE_SCHEMA_VALIDATION
        | SCHEMA_REGISTRY_BUILTIN
        | REMOTE_STORAGE_ENABLE => value == "false",
        LEADER_RACK => value.is_empty(),
        MIN_COMPACTION_LAG_MS => value == "0",
        // The other settings of tiering have no effect without it.
        _ => TIER_SETTINGS.contains(&name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEVER: &str = "9223372036854775807";

    fn convert(level: u32, name: &str, value: Option<&str>) -> Result<Vec<Option<String>>, Error> {
        let changes = BTreeMap::from([(name.to_owned(), value.map(str::to_owned))]);
        let require_level = |required, feature: &str| {
            if required <= level {
                Ok(())
            } else {
                Err(Error::new(ErrorKind::PolicyViolation, feature))
            }
        };
        let converted = canonical_changes(&changes, require_level)?;
        assert_eq!(canonical_changes(&converted, require_level).as_ref(), Ok(&converted));
        Ok(converted.into_values().collect())
    }

    #[test]
    fn ignored_settings_are_dropped_and_unknown_ones_rejected() {
        assert_eq!(convert(2, "preallocate", Some("true")), Ok(vec![]));
        assert_eq!(convert(2, "preallocate", None), Ok(vec![]));
        assert_eq!(convert(2, "no.such", Some("1")).unwrap_err().kind, ErrorKind::UnknownSetting);
    }

    #[test]
    fn another_spelling_of_the_current_value_is_no_change() {
        assert!(is_satisfied("cleanup.policy", Some("compact,delete"), "compact, delete"));
        assert!(is_satisfied("retention.ms", Some("+5"), "5"));
        assert!(is_satisfied("preallocate", None, "true"));
        assert!(!is_satisfied("preallocate", None, "yes"));
        assert!(!is_satisfied("retention.ms", Some("5"), "6"));
        assert!(!is_satisfied("retention.ms", None, "5"));
    }

    #[test]
    fn level_1_stores_only_what_older_brokers_accept() {
        assert_eq!(convert(1, "retention.ms", Some(" 1")), Ok(vec![Some("1".to_owned())]));
        assert_eq!(convert(1, FLUSH_MS, Some(NEVER)), Ok(vec![None]));
        assert_eq!(convert(1, MAX_COMPACTION_LAG_MS, Some(NEVER)), Ok(vec![]));
        assert_eq!(convert(1, MIN_COMPACTION_LAG_MS, Some("0")), Ok(vec![]));
        assert_eq!(convert(1, MIN_COMPACTION_LAG_MS, None), Ok(vec![]));
        for (name, value) in [(MIN_COMPACTION_LAG_MS, "1"), ("cleanup.policy", "")] {
            let error = convert(1, name, Some(value)).unwrap_err();
            assert_eq!(error.message, format!("{name}={value:?}"));
            assert_eq!(convert(2, name, Some(value)), Ok(vec![Some(value.to_owned())]));
        }
    }
}
