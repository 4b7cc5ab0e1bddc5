//! Converts requested settings into those that are written to the metadata.
//!
//! The result contains only stored settings, in their canonical spelling, with values that every
//! broker at the cluster's feature level understands. Converting a result again does not change it.

use super::ignored::IgnoredSetting;
use super::table::Setting;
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
        let value = value.as_deref().map(|value| setting.canonical(value)).transpose()?;
        let text = value.as_deref().unwrap_or(setting.default);
        match require_level(setting.level(), &format!("{name}={text:?}")) {
            Ok(()) => drop(canonical.insert(name.clone(), value)),
            // Tools that copy a topic send its defaults, and they must work during an upgrade.
            Err(_) if text == setting.default => {}
            Err(message) => return Err(Error::new(ErrorKind::InvalidSettings, message)),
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
        current == desired
            || canonical(current).is_some_and(|text| Some(text) == canonical(desired))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert_eq!(convert(8, "preallocate", Some("true")), Ok(vec![]));
        assert_eq!(convert(8, "preallocate", None), Ok(vec![]));
        assert_eq!(convert(8, "no.such", Some("1")).unwrap_err().kind, ErrorKind::UnknownSetting);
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
    fn a_setting_of_a_later_level_is_accepted_only_at_its_default() {
        let (name, small) = ("max.decompressed.message.bytes", Some("1000"));
        assert_eq!(convert(8, "retention.ms", Some(" 1")), Ok(vec![Some("1".to_owned())]));
        assert_eq!(convert(8, name, Some("2147483639")), Ok(vec![]));
        assert_eq!(convert(8, name, None), Ok(vec![]));
        assert_eq!(convert(8, name, small).unwrap_err().kind, ErrorKind::InvalidSettings);
        assert_eq!(convert(9, name, small), Ok(vec![Some("1000".to_owned())]));
    }
}
