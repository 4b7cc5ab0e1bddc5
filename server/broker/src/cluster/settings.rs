//! Validates the settings of topics and of the cluster, and resolves their defaults. These are pure
//! functions.

use super::queue_plans::{check_delay, check_share_defaults};
use protocol::TopicName;
use protocol::api::{CopyState, SettingView};
use protocol::levels::DECLARED_SETTINGS_LEVEL;
use server_core::config::{
    Config, ConfigError, TopicSettings, check_live, plain_value, share_defaults,
};
use server_core::error::{Error, ErrorKind};
use server_core::maps::CollectMap;
use server_core::metadata::settings::{
    SCHEMA_REGISTRY_BUILTIN, Setting, TABLE, add_notes, canonical_changes, canonical_values,
};
use server_core::metadata::{Image, Settings, Topic};
use server_core::registry;
use std::collections::BTreeMap;

/// Changes of settings by name; `None` resets a setting.
type Changes = BTreeMap<String, Option<String>>;

/// Validates changes of the cluster's settings, and returns them as they are stored.
pub fn cluster_settings(image: &Image, changes: &Changes) -> Result<Changes, Error> {
    let invalid = |error: ConfigError| Error::new(ErrorKind::InvalidSettings, error.0);
    let mut stored = changes.clone();
    for (name, value) in &mut stored {
        let defaults = check_live(name, value.as_deref()).map_err(invalid)?.new_topic_settings;
        *value = value.as_deref().map(|value| plain_value(name, value));
        if name == share_defaults::NAME
            && let Some(text) = value
        {
            check_share_defaults(text)?;
        }
        let canonical = topic_settings(image, &defaults.0)?;
        let settings = Settings::of(canonical.clone());
        check_registry(&settings, None)?;
        settings.check_consistent()?;
        if canonical != defaults.0 {
            *value = Some(TopicSettings(canonical).to_string());
        }
    }
    Ok(stored)
}

/// Validates each of the settings of a new topic, and returns them as they are stored.
pub fn topic_settings(
    image: &Image,
    settings: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, Error> {
    canonical_values(settings, |level, feature| image.require_level(level, feature))
}

/// Returns the cluster's defaults for an existing topic. There are none while a mirror or a
/// restore has claimed it, because it must have its source's settings.
pub(crate) fn cluster_defaults(
    image: &Image,
    config: &Config,
    topic: &Topic,
) -> Result<BTreeMap<String, String>, Error> {
    if image.origins().get(topic.id).is_some_and(|origin| origin.state == CopyState::Claimed) {
        return Ok(BTreeMap::new());
    }
    topic_settings(image, &config.new_topic_settings.0)
}

/// Validates each change of a topic's settings, and returns them as they are stored.
pub(crate) fn stored_changes(
    image: &Image,
    config: &Config,
    topic: &Topic,
    changes: &Changes,
) -> Result<Changes, Error> {
    let changes = canonical_changes(changes, |level, feature| image.require_level(level, feature))?;
    // Invalid defaults in this node's flags must not prevent a change that does not need them.
    if changes.values().all(Option::is_some) {
        return Ok(changes);
    }
    Ok(topic.settings.resolve_resets(changes, &cluster_defaults(image, config, topic)?))
}

/// Validates changes together with a topic's other settings, and returns them as they are stored.
pub fn topic_changes(
    image: &Image,
    config: &Config,
    name: &TopicName,
    changes: &Changes,
) -> Result<Changes, Error> {
    let topic = image.topic(name)?;
    let changes = stored_changes(image, config, topic, changes)?;
    let settings = topic.settings.with(&changes);
    check_registry(&settings, Some((name, topic.partition_count())))?;
    settings.check_consistent()?;
    settings.check_replacement_of(&topic.settings)?;
    for queue in image.queues().filter(|queue| queue.topics.contains_key(&topic.id)) {
        check_delay(queue, name, &settings)?;
    }
    // A topic that is compacted already must stay changeable.
    if topic.settings.cleaning().is_none() {
        check_keeps_dead_letters(image, name, &settings)?;
    }
    Ok(changes)
}

/// Fails if a queue writes its dead letters to the topic `name`, and `settings` would compact them.
pub fn check_keeps_dead_letters(
    image: &Image,
    name: &TopicName,
    settings: &Settings,
) -> Result<(), Error> {
    let has_letters = image.queues().any(|it| it.settings.dead_letter_topic.as_ref() == Some(name));
    if has_letters && settings.cleaning().is_some() {
        let message = format!(
            "topic {name} cannot be compacted, because a queue writes its dead letters to it; give \
             the queue another dead-letter topic first"
        );
        return Err(Error::new(ErrorKind::InvalidSettings, message));
    }
    Ok(())
}

/// Returns the settings of a new topic: the requested ones on top of the cluster's defaults, with
/// the notes on how they were declared.
pub fn with_defaults(
    image: &Image,
    defaults: &Config,
    requested: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, Error> {
    // The defaults may come from this node's flags, which no other node has validated.
    let defaults = topic_settings(image, &defaults.new_topic_settings.0)?;
    let own = topic_settings(image, requested)?;
    let mut settings = Settings::of(own.clone()).defaults(&defaults);
    settings.extend(own);
    Settings::of(settings.clone()).check_consistent()?;
    if !image.has_level(DECLARED_SETTINGS_LEVEL) {
        return Ok(settings);
    }
    let as_changes = |values: &BTreeMap<String, String>| -> Changes {
        values.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).collect_map()
    };
    let noted = add_notes(as_changes(&settings), &as_changes(requested))?;
    Ok(noted.into_iter().filter_map(|(name, value)| Some((name, value?))).collect_map())
}

/// Checks that only the topic that the schema registry reads is assigned to it. `topic` has the
/// name and the partition count, or is `None` for the defaults of all topics.
pub fn check_registry(settings: &Settings, topic: Option<(&TopicName, u32)>) -> Result<(), Error> {
    if !settings.is_registry() || topic == Some((&registry::topic_name(), 1)) {
        return Ok(());
    }
    let message = format!(
        "{SCHEMA_REGISTRY_BUILTIN} applies only to the topic {}, with one partition",
        registry::TOPIC
    );
    Err(Error::new(ErrorKind::InvalidSettings, message))
}

pub fn check_growth(image: &Image, name: &TopicName, requested: u32) -> Result<(), Error> {
    let topic = image.topic(name)?;
    topic.settings.check_not_registry("add partitions to")?;
    check_partitions(image, name, requested)?;
    let current = topic.partition_count();
    if requested <= current {
        let message = format!(
            "topic {name} has {current} partitions; the new count must be higher, but is {requested}"
        );
        return Err(Error::new(ErrorKind::InvalidSettings, message));
    }
    Ok(())
}

pub fn check_partitions(image: &Image, name: &TopicName, partitions: u32) -> Result<(), Error> {
    let checked = image.check_partition_count(partitions);
    checked
        .map_err(|reason| Error::new(ErrorKind::InvalidSettings, format!("topic {name}: {reason}")))
}

/// Returns every topic setting with its effective value, and with the value that a reset gives.
pub(super) fn setting_views(
    settings: &Settings,
    cluster_defaults: &BTreeMap<String, String>,
) -> Vec<SettingView> {
    let defaults = Settings::of(settings.defaults(cluster_defaults));
    let view = |setting: &'static Setting| SettingView {
        name: setting.name.into(),
        value: settings.value(setting).into(),
        default: defaults.value(setting).into(),
        is_default: settings.is_default(setting),
        documentation: setting.documentation.into(),
    };
    TABLE.iter().map(view).collect()
}
