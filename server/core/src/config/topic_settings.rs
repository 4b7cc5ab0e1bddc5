//! A list of topic settings in a single value, such as
//! `retention.ms=86400000,cleanup.policy=compact,delete`.

use super::invalid_flag::InvalidFlag;
use super::units;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// The default settings for new topics. Settings in the create request override them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicSettings(pub BTreeMap<String, String>);

impl FromStr for TopicSettings {
    type Err = InvalidFlag;

    fn from_str(text: &str) -> Result<Self, InvalidFlag> {
        let mut settings = BTreeMap::new();
        let mut last: Option<&str> = None;
        for part in text.split(',').filter(|part| !part.is_empty()) {
            match (part.split_once('='), last.and_then(|last| settings.get_mut(last))) {
                (Some((name, value)), _) => {
                    settings.insert(name.to_owned(), units::plain_number(name, value));
                    last = Some(name);
                }
                // A value may itself be a comma-separated list.
                (None, Some(value)) => *value = format!("{value},{part}"),
                (None, None) => return Err(InvalidFlag::Setting(part.to_owned())),
            }
        }
        Ok(Self(settings))
    }
}

impl fmt::Display for TopicSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs: Vec<String> =
            self.0.iter().map(|(name, value)| format!("{name}={value}")).collect();
        f.write_str(&pairs.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_settings_round_trip_through_text() {
        for text in ["", "retention.ms=1", "cleanup.policy=compact,delete,retention.ms=1"] {
            assert_eq!(text.parse::<TopicSettings>().unwrap().to_string(), text);
        }
        assert!(
            "retention.ms".parse::<TopicSettings>().unwrap_err().to_string().contains("NAME=VALUE")
        );
    }
}
