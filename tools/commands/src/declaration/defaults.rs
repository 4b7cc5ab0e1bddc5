//! Writes out what the defaults of topics mean for a file, so that its differences from the cluster
//! are the changes that really happen.

use super::{Declaration, Desired};
use copy::declaration::REGISTRY_TOPIC;
use copy::transfer::plan::built_in;
use protocol::api::SettingView;
use server_core::config::check_live;
use server_core::maps::CollectMap;
use server_core::metadata::settings::{Setting, Settings};
use std::collections::BTreeMap;

/// The broker setting with the partition count of topics that specify none.
const PARTITIONS: &str = "new-topic-partitions";
/// The broker setting with the defaults of topic settings.
pub(super) const SETTINGS: &str = "new-topic-settings";

type Values = BTreeMap<String, String>;

/// The defaults of topics. Invalid ones are left out, because validation reports them.
pub(super) struct TopicDefaults {
    partitions: Option<u32>,
    settings: Values,
}

impl TopicDefaults {
    /// Returns the defaults that a cluster has now.
    pub(super) fn current(cluster: &[SettingView]) -> Self {
        Self::after(cluster, &Values::new(), false)
    }

    /// Returns the defaults that a cluster has once a file's broker settings are applied.
    pub(super) fn after(cluster: &[SettingView], declared: &Values, prune: bool) -> Self {
        let value = |name: &str| {
            let in_cluster = cluster.iter().find(|it| it.name == name);
            declared.get(name).or(in_cluster.map(|it| if prune { &it.default } else { &it.value }))
        };
        let config = value(SETTINGS).and_then(|text| check_live(SETTINGS, Some(text)).ok());
        Self {
            partitions: value(PARTITIONS).and_then(|text| text.parse().ok()),
            settings: config.map_or_default(|it| canonical(&it.new_topic_settings.0)),
        }
    }

    fn of_topic(&self, config: &Values) -> Values {
        Settings::of(canonical(config)).defaults(&self.settings)
    }

    /// Returns the built-in values that a topic has in place of these defaults, as it does if it is
    /// older than they are.
    pub(super) fn exceptions(&self, config: &Values) -> Values {
        let unset =
            self.of_topic(config).into_iter().filter(|setting| !config.contains_key(&setting.0));
        let exception = |(name, default): (String, String)| {
            let value = built_in(&name).filter(|value| *value != default)?;
            Some((name, value.to_owned()))
        };
        unset.filter_map(exception).collect_map()
    }

    /// Adds what a file leaves out to its topics.
    ///
    /// A new topic gets the defaults, except for the replication factor: only the controller also
    /// counts unregistered brokers. An existing topic keeps its settings, unless `prune` resets
    /// them. The registry always keeps them, because its schemas would expire.
    pub(super) fn complete(&self, current: &Declaration, desired: &mut Desired, prune: bool) {
        for (name, topic) in &mut desired.topics {
            let is_registry = name == REGISTRY_TOPIC;
            let mut omitted = self.of_topic(&topic.config);
            match current.topics.get(name) {
                None if is_registry => topic.partitions = topic.partitions.or(Some(1)),
                None => topic.partitions = topic.partitions.or(self.partitions),
                Some(existing) if is_registry || !prune => omitted.clone_from(&existing.config),
                Some(existing) => omitted.retain(|name, _| existing.config.contains_key(name)),
            }
            for (setting, value) in omitted {
                topic.config.entry(setting).or_insert(value);
            }
        }
    }

    /// Adds those exceptions to the cluster's topics that the file lists, as an export does.
    pub(super) fn reveal(&self, current: &mut Declaration, desired: &Desired) {
        for (name, topic) in &mut current.topics {
            let Some(declared) = desired.topics.get(name) else { continue };
            let exceptions = self.exceptions(&topic.config).into_iter();
            topic
                .config
                .extend(exceptions.filter(|setting| declared.config.contains_key(&setting.0)));
        }
    }
}

/// Returns the valid settings that a topic stores, in their stored spelling.
fn canonical(values: &Values) -> Values {
    let stored = |(name, value): (&String, &String)| {
        Some((name.clone(), Setting::named(name).ok()?.canonical(value).ok()?))
    };
    values.iter().filter_map(stored).collect_map()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::declaration::diff;

    /// Returns the changes to a topic `t` with the settings `own`, in a cluster whose
    /// nodes have the default `retention.ms=9` and which overrides that with -1.
    fn changes(own: &str, file: &str, prune: bool) -> Vec<String> {
        let cluster = [SettingView {
            name: SETTINGS.to_owned(),
            value: "retention.ms=-1".to_owned(),
            default: "retention.ms=9".to_owned(),
            is_default: false,
            documentation: String::new(),
        }];
        let topic = format!("[topics.t]\npartitions = 1\nreplication_factor = 1\n{own}");
        let mut current: Declaration = toml::from_str(&topic).unwrap();
        let mut desired: Desired = toml::from_str(&format!("[topics.t]\n{file}")).unwrap();
        TopicDefaults::after(&cluster, &desired.settings, prune).complete(
            &current,
            &mut desired,
            prune,
        );
        TopicDefaults::current(&cluster).reveal(&mut current, &desired);
        let lines = diff(&current, &desired, prune).unwrap().into_iter().map(|step| step.change);
        lines.filter_map(|line| Some(line.strip_prefix("~ topic t: ")?.to_owned())).collect()
    }

    #[test]
    fn pruning_leads_to_the_defaults_that_hold_after_the_file_is_applied() {
        let keeps = "[settings]\nnew-topic-settings = 'retention.ms=-1'";
        let (forever, week) = ("config.retention.ms = -1", "config.retention.ms = 604800000");
        for (own, file, prune, expected) in [
            (forever, keeps, true, None),
            (forever, "", false, None),
            (forever, "", true, Some("retention.ms from -1 to 9")),
            (week, keeps, true, Some("retention.ms from 604800000 to -1")),
            (
                "config.segment.ms = 5",
                keeps,
                true,
                Some("segment.ms from 5 to default (604800000)"),
            ),
            // The topic is older than the default.
            ("", "", true, None),
            ("", week, true, None),
            ("", forever, false, Some("retention.ms from 604800000 to -1")),
        ] {
            assert_eq!(changes(own, file, prune), expected.as_slice(), "{own}: {file}");
        }
    }
}
