//! Translates the effective settings of Kafka's topics and share groups into Ottla's.
//!
//! A value that comes from a broker's default is set on the copy if Ottla's default differs, so
//! that the copy behaves like the original.

use protocol::kafka::describe_configs::ResourceResult;
use server_core::maps::CollectMap;
use server_core::metadata::settings::{
    BATCH_BYTES_MAX, IgnoredSetting, Setting, is_satisfied, registry_topic_settings,
};
use server_core::queue::{QueueSetting, QueueSettings, names};
use server_core::registry;
use std::collections::BTreeMap;
use std::time::Duration;

/// The values of `config_source` for a setting of the topic, Kafka's own default, and a setting of
/// the group.
const SET_ON_TOPIC: i8 = 1;
const KAFKA_DEFAULT: i8 = 5;
const SET_ON_GROUP: i8 = 8;

/// Kafka's defaults of these settings tune its own storage, and clients do not notice them.
const STORAGE_TUNING: [&str; 3] = ["flush.messages", "flush.ms", "segment.bytes"];
/// The setting that Kafka 3.6 has split into [`TIMESTAMP_BOUNDS`].
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_BOUNDS: [&str; 2] =
    ["message.timestamp.before.max.ms", "message.timestamp.after.max.ms"];

/// The settings of a copy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Translated {
    pub(super) values: BTreeMap<String, String>,
    /// The lines of a plan about what does not carry over.
    pub(super) warnings: Vec<String>,
}

pub(super) fn of_topic(topic: &str, partitions: usize, entries: &[ResourceResult]) -> Translated {
    let mut values = BTreeMap::new();
    let mut warnings = Vec::new();
    let mut warn = |text: String| warnings.push(format!("! topic {topic}: {text}"));
    let has_size_limit = entries.iter().any(|entry| {
        entry.name == "retention.bytes"
            && entry.value.as_ref().is_some_and(|it| !it.starts_with('-'))
    });
    for entry in split_timestamp_difference(entries) {
        let ResourceResult { name, value: Some(value), config_source, .. } = entry else {
            continue;
        };
        let Ok(setting) = Setting::named(&name) else {
            let matters = match IgnoredSetting::named(&name) {
                Some(_) => !is_satisfied(&name, None, &value),
                None => config_source == SET_ON_TOPIC,
            };
            if matters {
                warn(format!("{name}={value} is not copied: Ottla does not support it"));
            }
            continue;
        };
        // With a size limit, copy even Kafka's default segment size. Retention deletes whole
        // segments, so smaller ones would keep fewer records.
        let affects_retention = has_size_limit && setting.name == "segment.bytes";
        if config_source == KAFKA_DEFAULT
            && STORAGE_TUNING.contains(&setting.name)
            && !affects_retention
        {
            continue;
        }
        let value = setting.canonical(&value).unwrap_or_else(|error| {
            let replacement = replacement(setting, &value);
            warn(format!("{}; the copy gets {replacement:?}", error.message));
            replacement
        });
        if config_source == SET_ON_TOPIC || value != setting.default {
            values.insert(name, value);
        }
    }
    if topic == registry::TOPIC && partitions == 1 {
        values.extend(registry_topic_settings());
    } else if topic == registry::TOPIC {
        warn("it has several partitions, so the schema registry cannot use it".to_owned());
    }
    Translated { values, warnings }
}

/// Returns the value that takes the place of one which Ottla rejects. It never makes the copy
/// delete records sooner.
fn replacement(setting: &Setting, rejected: &str) -> String {
    match setting.name {
        "cleanup.policy" => String::new(),
        "retention.ms" | "retention.bytes" => "-1".to_owned(),
        "delete.retention.ms" | "min.compaction.lag.ms" => i64::MAX.to_string(),
        "max.message.bytes" => BATCH_BYTES_MAX.to_string(),
        "segment.bytes" if rejected.parse::<u16>().is_ok() => "65536".to_owned(),
        _ => setting.default.to_owned(),
    }
}

/// Replaces [`TIMESTAMP_DIFFERENCE`] with those of the two bounds that the source lacks or leaves
/// unlimited.
fn split_timestamp_difference(entries: &[ResourceResult]) -> Vec<ResourceResult> {
    let mut by_name: BTreeMap<&str, ResourceResult> =
        entries.iter().map(|entry| (entry.name.as_str(), entry.clone())).collect_map();
    if let Some(difference) = by_name.remove(TIMESTAMP_DIFFERENCE) {
        for name in TIMESTAMP_BOUNDS {
            if by_name.get(name).is_none_or(|bound| bound.value == Some(i64::MAX.to_string())) {
                by_name.insert(name, ResourceResult { name: name.into(), ..difference.clone() });
            }
        }
    }
    by_name.into_values().collect()
}

pub(super) fn of_share_group(group: &str, entries: &[ResourceResult]) -> Translated {
    let mut translated = Translated::default();
    for ResourceResult { name, value, config_source, .. } in entries {
        let Some(value) = value else { continue };
        let is_explicit = *config_source == SET_ON_GROUP;
        match QueueSetting::named(name) {
            Ok(setting) if value == setting.default => {}
            Ok(setting) if is_valid(setting, value) => {
                translated.values.insert(name.clone(), value.clone());
            }
            Ok(setting) if setting.name == names::ISOLATION => translated.warnings.push(format!(
                "! queue {group}: {name}={value} is not copied, so it delivers only committed records"
            )),
            // Ignore unknown defaults, because Kafka lists the settings of all kinds of group for
            // every group.
            Err(_) if !is_explicit => {}
            Ok(_) | Err(_) => translated.warnings.push(format!(
                "! queue {group}: {name}={value} is not copied: Ottla does not support it"
            )),
        }
    }
    translated
}

/// Checks one value. The settings that bound it get their most lenient values, because the source
/// has checked the pairs.
fn is_valid(setting: &QueueSetting, value: &str) -> bool {
    let changes = [
        (names::HEARTBEAT_INTERVAL, "100"),
        (names::SESSION_TIMEOUT, "600000"),
        (setting.name, value),
    ];
    let changes = changes.map(|(name, value)| (name.to_owned(), Some(value.to_owned())));
    QueueSettings::from(BTreeMap::new()).with(&changes.into_iter().collect()).is_ok()
}

/// Returns how long a topic with these settings keeps its tombstones, or `None` if it is not
/// compacted.
pub(crate) fn tombstones_kept(config: &BTreeMap<String, String>) -> Option<Duration> {
    config.get("cleanup.policy").filter(|policy| policy.contains("compact"))?;
    let setting = Setting::named("delete.retention.ms").ok()?;
    let value = config.get(setting.name).map_or(setting.default, String::as_str);
    Some(Duration::from_millis(value.parse().unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SET_ON_BROKER: i8 = 4;

    fn entries(rows: &[(&str, &str, i8)]) -> Vec<ResourceResult> {
        let entry = |&(name, value, config_source): &(&str, &str, i8)| ResourceResult {
            name: name.into(),
            value: Some(value.into()),
            config_source,
            ..Default::default()
        };
        rows.iter().map(entry).collect()
    }

    fn values(translated: &Translated) -> Vec<String> {
        translated.values.iter().map(|(name, value)| format!("{name}={value}")).collect()
    }

    #[test]
    fn a_copy_gets_the_defaults_that_differ() {
        let source = entries(&[
            ("retention.ms", "-1", SET_ON_BROKER),
            ("cleanup.policy", "delete", KAFKA_DEFAULT),
            ("segment.bytes", "1073741824", KAFKA_DEFAULT),
            ("preallocate", "true", SET_ON_TOPIC),
            ("vendor.setting", "1", KAFKA_DEFAULT),
            (TIMESTAMP_DIFFERENCE, "9223372036854775807", KAFKA_DEFAULT),
        ]);
        let translated = of_topic("t", 1, &source);
        assert_eq!(
            values(&translated),
            ["message.timestamp.after.max.ms=9223372036854775807", "retention.ms=-1"]
        );
        assert!(translated.warnings.is_empty(), "{translated:?}");
    }

    #[test]
    fn a_size_limit_keeps_the_size_of_the_segments() {
        let source = entries(&[
            ("retention.bytes", "20971520", SET_ON_TOPIC),
            ("segment.bytes", "1073741824", KAFKA_DEFAULT),
        ]);
        assert_eq!(
            values(&of_topic("t", 1, &source)),
            ["retention.bytes=20971520", "segment.bytes=1073741824"]
        );
    }

    #[test]
    fn an_unsupported_value_is_named_and_deletes_nothing() {
        let source = entries(&[
            ("cleanup.policy", "none", SET_ON_TOPIC),
            ("max.message.bytes", "100000000", SET_ON_BROKER),
            ("retention.ms", "-5", SET_ON_TOPIC),
            ("segment.bytes", "1024", SET_ON_TOPIC),
            ("unclean.leader.election.enable", "true", SET_ON_BROKER),
            ("vendor.setting", "1", SET_ON_TOPIC),
        ]);
        let translated = of_topic("t", 1, &source);
        assert_eq!(
            values(&translated),
            [
                "cleanup.policy=",
                "max.message.bytes=33554432",
                "retention.ms=-1",
                "segment.bytes=65536"
            ]
        );
        assert_eq!(translated.warnings.len(), source.len());
        assert!(source.iter().zip(&translated.warnings).all(|(it, line)| line.contains(&it.name)));
    }

    #[test]
    fn a_share_group_keeps_the_settings_that_queues_have() {
        let source = entries(&[
            ("consumer.session.timeout.ms", "45000", KAFKA_DEFAULT),
            (names::SESSION_TIMEOUT, "2000", SET_ON_GROUP),
            (names::ISOLATION, "read_uncommitted", KAFKA_DEFAULT),
        ]);
        let translated = of_share_group("g", &source);
        assert_eq!(values(&translated), ["share.session.timeout.ms=2000"]);
        assert!(matches!(&translated.warnings[..], [line] if line.contains(names::ISOLATION)));
    }
}
