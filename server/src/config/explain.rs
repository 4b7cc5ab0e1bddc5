//! A setting of nodes in words: what it does, what it is by default, and which values are refused.

use super::live::read;
use super::{LIVE, flags};
use serde::Serialize;

/// Values that a setting with bounds does not take.
const EXTREMES: [&str; 2] = ["0", "18446744073709551615"];

/// A setting of nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ExplainedSetting {
    /// Its name, as flag and in the file of settings.
    pub name: String,
    /// What it does, with its unit.
    pub documentation: String,
    /// The value of a node that is not told another one, if there is one for all.
    pub default: Option<String>,
    /// Why values beyond its bounds are refused.
    pub bounds: Vec<String>,
    /// Whether it can change while nodes run.
    pub is_live: bool,
}

/// The names of all settings of nodes.
pub fn setting_names() -> Vec<String> {
    let command = flags();
    let shown = command.get_arguments().filter(|flag| !flag.is_hide_set());
    shown.filter_map(|flag| flag.get_long().map(str::to_owned)).collect()
}

/// Explains the setting of that name, if there is one.
pub fn explain(name: &str) -> Option<ExplainedSetting> {
    let command = flags();
    let flag = command.get_arguments().find(|flag| flag.get_long() == Some(name))?;
    let default = flag.get_default_values().first();
    let refusal = |value: &&str| match read(name, value) {
        Ok(config) => config.check().err().map(|error| error.0),
        Err(why) => Some(why.trim_start_matches("error: ").to_owned()),
    };
    let takes_value = flag.get_action().takes_values();
    let bounds = EXTREMES.iter().filter(|_| takes_value).filter_map(refusal).collect();
    Some(ExplainedSetting {
        name: name.to_owned(),
        documentation: flag.get_help().map(ToString::to_string).unwrap_or_default(),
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
