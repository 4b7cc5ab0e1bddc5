//! The default of a topic setting: its value in the cluster's `new-topic-settings`, or else the
//! built-in one.
//!
//! A topic takes the default when it is created, and when the setting is reset. It stores the
//! cluster's value as its own, so a later change of `new-topic-settings` deletes no records.

use super::{Settings, TIER_SETTINGS};
use std::collections::BTreeMap;

impl Settings {
    /// Returns those of the cluster's defaults that apply to a topic with these settings.
    pub fn defaults(&self, of_cluster: &BTreeMap<String, String>) -> BTreeMap<String, String> {
        let mut defaults = of_cluster.clone();
        // Tiering by default must not keep applications from having compacted topics.
        if !self.can_be_tiered() {
            defaults.retain(|name, _| !TIER_SETTINGS.contains(&name.as_str()));
        }
        defaults
    }

    /// Replaces each reset in `changes` with the cluster's default, if it has one.
    pub fn resolve_resets(
        &self,
        mut changes: BTreeMap<String, Option<String>>,
        of_cluster: &BTreeMap<String, String>,
    ) -> BTreeMap<String, Option<String>> {
        for (name, default) in self.with(&changes).defaults(of_cluster) {
            if let Some(value) = changes.get_mut(&name) {
                value.get_or_insert(default);
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `NAME=VALUE` for a value, and `NAME` for a reset.
    fn changes(text: &str) -> BTreeMap<String, Option<String>> {
        let change = |item: &str| match item.split_once('=') {
            Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
            None => (item.to_owned(), None),
        };
        text.split_whitespace().map(change).collect()
    }

    #[test]
    fn a_reset_gives_the_value_that_a_new_topic_would_get() {
        let of_cluster = [("retention.ms", "-1"), ("remote.storage.enable", "true")];
        let of_cluster = of_cluster.map(|(name, value)| (name.into(), value.into())).into();
        for (own, requested, resolved) in [
            ("retention.ms=5", "retention.ms", "retention.ms=-1"),
            ("", "retention.ms", "retention.ms=-1"),
            ("", "retention.ms=5", "retention.ms=5"),
            ("segment.ms=5", "segment.ms", "segment.ms"),
            ("", "remote.storage.enable", "remote.storage.enable=true"),
            ("cleanup.policy=compact", "remote.storage.enable", "remote.storage.enable"),
            (
                "cleanup.policy=compact",
                "cleanup.policy remote.storage.enable",
                "cleanup.policy remote.storage.enable=true",
            ),
        ] {
            let settings = Settings::default().with(&changes(own));
            let actual = settings.resolve_resets(changes(requested), &of_cluster);
            assert_eq!(actual, changes(resolved), "{own}: {requested}");
        }
    }
}
