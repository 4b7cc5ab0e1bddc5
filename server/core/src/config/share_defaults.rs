//! The cluster-wide defaults of share groups. They have no flag, because all nodes must create a
//! group alike.

use super::invalid_flag::InvalidFlag;
use super::topic_settings::TopicSettings;
use crate::maps::CollectMap;
use protocol::api::SettingView;
use std::collections::BTreeMap;

/// The name of the cluster-wide setting.
pub const NAME: &str = "new-share-group-settings";
/// The description of the setting.
pub(super) const ABOUT: &str = "Settings for the queues that Kafka clients create, as NAME=VALUE,… (for example share.record.lock.duration.ms=1m)";

/// Parses a value of the setting. A name can have the prefix `group.`, as in the configuration of a
/// Kafka broker.
pub fn parse(text: &str) -> Result<BTreeMap<String, String>, InvalidFlag> {
    let TopicSettings(settings) = text.parse()?;
    let unprefixed = |(name, value): (String, String)| {
        (name.strip_prefix("group.").unwrap_or(&name).to_owned(), value)
    };
    Ok(settings.into_iter().map(unprefixed).collect_map())
}

/// Returns the defaults of a cluster, which were validated when they were set.
pub fn of(cluster: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    cluster.get(NAME).and_then(|text| parse(text).ok()).unwrap_or_default()
}

pub(super) fn view(cluster: &BTreeMap<String, String>) -> SettingView {
    SettingView {
        name: NAME.to_owned(),
        value: cluster.get(NAME).cloned().unwrap_or_default(),
        default: String::new(),
        is_default: !cluster.contains_key(NAME),
        documentation: ABOUT.to_owned(),
    }
}
