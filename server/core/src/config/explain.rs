//! Describes a node setting: its purpose, its default and the values that it rejects.

use super::invalid_flag::first_line;
use super::live::parse_setting;
use super::{LIVE, flags, share_defaults};
use serde::Serialize;

/// Probe values that a bounded setting rejects. The resulting errors describe its bounds.
const EXTREMES: [&str; 2] = ["0", "18446744073709551615"];

/// The description of a node setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ExplainedSetting {
    /// The name of the setting, as a flag and as a configuration file key.
    pub name: String,
    /// The help text of the setting, including its unit.
    pub documentation: String,
    /// The default value, if it is the same on every node.
    pub default: Option<String>,
    /// The error messages for values outside the setting's bounds.
    pub bounds: Vec<String>,
    /// Whether the setting can be changed without a restart.
    pub is_live: bool,
}

/// Returns the names of all node settings that are not hidden.
pub fn setting_names() -> Vec<String> {
    let command = flags();
    let visible = command.get_arguments().filter(|flag| !flag.is_hide_set());
    visible.filter_map(|flag| flag.get_long().map(str::to_owned)).collect()
}

/// Returns the description of the named setting, or `None` if it does not exist.
pub fn explain(name: &str) -> Option<ExplainedSetting> {
    if name == share_defaults::NAME {
        return Some(ExplainedSetting {
            name: name.to_owned(),
            documentation: share_defaults::ABOUT.to_owned(),
            default: None,
            bounds: Vec::new(),
            is_live: true,
        });
    }
    let command = flags();
    let flag = command.get_arguments().find(|flag| flag.get_long() == Some(name))?;
    let default = flag.get_default_values().first();
    let bound_error = |value: &&str| match parse_setting(name, value) {
        Ok(config) => config.check().err().map(|error| error.0),
        Err(error) => Some(first_line(&error).trim_start_matches("error: ").to_owned()),
    };
    let takes_value = flag.get_action().takes_values();
    let bounds = EXTREMES.iter().filter(|_| takes_value).filter_map(bound_error).collect();
    Some(ExplainedSetting {
        name: name.to_owned(),
        documentation: flag.get_help().map_or_default(ToString::to_string),
        default: default.map(|value| value.to_string_lossy().into_owned()),
        bounds,
        is_live: LIVE.contains(&name),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_explained_with_its_default_and_its_bounds() {
        let explained = explain("retention-check-ms").unwrap();
        assert_eq!((explained.default.as_deref(), explained.is_live), (Some("300000"), true));
        assert!(explained.documentation.contains("retention"), "{explained:?}");
        assert!(explained.bounds[0].contains("is below"), "{explained:?}");
        let explained = explain("segment-bytes").unwrap();
        assert!(!explained.is_live && !explained.bounds.is_empty(), "{explained:?}");
        assert_eq!(explain("nonsense"), None);
    }

    #[test]
    fn every_setting_can_be_explained() {
        for name in setting_names() {
            assert!(!explain(&name).unwrap().documentation.is_empty(), "{name}");
        }
    }
}
