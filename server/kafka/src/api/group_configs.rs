//! The settings of groups, which are those of queues. The first setting of an unused name creates a
//! queue without topics.

use super::share::authorize;
use super::topics::{TopicRequestError, admin_error};
use crate::state::Client;
use protocol::api::SettingView;
use protocol::kafka::ErrorCode;
use server_admin::GuardedChange;
use server_broker::QueueEdit;
use server_core::config::share_defaults;
use server_core::metadata::Image;
use server_core::queue::{QUEUE_SETTINGS, QueueSetting, SettingChanges, names};
use server_core::security::Operation;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::time::Instant;

/// Returns the settings of a queue, or the defaults if it does not exist.
pub(super) fn queue_settings(image: &Image, name: &str) -> Vec<SettingView> {
    let overrides = image.queue(name).ok().map(|queue| queue.settings.overrides());
    let defaults = share_defaults::of(image.settings());
    let view = |setting: &QueueSetting| {
        let value = overrides.and_then(|overrides| overrides.get(setting.name));
        let default = defaults.get(setting.name).map_or(setting.default, String::as_str);
        let unset = if overrides.is_some() { setting.default } else { default };
        SettingView {
            name: setting.name.to_owned(),
            value: value.map_or(unset, String::as_str).to_owned(),
            default: default.to_owned(),
            is_default: value.is_none(),
            documentation: setting.about.to_owned(),
        }
    };
    QUEUE_SETTINGS.iter().map(view).collect()
}

/// Returns the current settings of a group, or an error if the client cannot change them.
pub(super) fn alterable_settings(
    client: &Client,
    name: &str,
) -> Result<Vec<SettingView>, TopicRequestError> {
    authorize(client, name, Operation::AlterConfigs)?;
    let cluster = client.broker().cluster();
    cluster.check_caught_up().map_err(|error| admin_error(&error))?;
    Ok(queue_settings(&cluster.metadata(), name))
}

/// Changes the settings of a group. `omitted` lists the resets that the request does not name.
pub(super) async fn alter(
    client: &Client,
    name: &str,
    mut changes: SettingChanges,
    omitted: &[String],
    validate_only: bool,
    deadline: Instant,
) -> Result<(), TopicRequestError> {
    let group = authorize(client, name, Operation::AlterConfigs)?;
    // Kafka lets a client reset a setting that does not exist.
    changes.retain(|name, value| value.is_some() || QueueSetting::named(name).is_ok());
    if changes.keys().any(|name| name.starts_with("consumer.")) {
        let message = "the settings of consumer groups are read-only";
        return Err((ErrorCode::INVALID_CONFIG, message.to_owned()));
    }
    client.broker().guard().confirm_metadata().await.map_err(|error| admin_error(&error))?;
    let image = client.broker().cluster().metadata();
    if !image.has_queue(name) && changes.values().all(Option::is_none) {
        return Ok(());
    }
    authorize_topics(client, &image, name, &changes)?;
    let queues = client.broker().queues();
    let mut edit =
        QueueEdit { creates: true, settings: changes, validate_only, ..Default::default() };
    queues.add_share_defaults(&group, &mut edit);
    if image.has_queue(name) {
        queues.validate(&group, &edit).map_err(|error| admin_error(&error))?;
        let change = GuardedChange::QueueSettings(group.clone(), edit.settings.clone());
        let omission = GuardedChange::Omit {
            queue: group.clone(),
            topics: BTreeSet::new(),
            dead_letter_topic: omitted.iter().any(|setting| setting == names::DEAD_LETTER_TOPIC),
        };
        for change in [change, omission] {
            let admitted =
                client.broker().guard().admit_as_in_kafka(change, &client.permissions()).await;
            admitted.map_err(|error| admin_error(&error))?;
        }
    }
    let result = Box::pin(queues.edit(&group, edit, deadline)).await;
    result.map(drop).map_err(|error| admin_error(&error))
}

/// Checks that the client could itself copy records from the queue's topics to its dead-letter
/// topic.
fn authorize_topics(
    client: &Client,
    image: &Image,
    name: &str,
    changes: &SettingChanges,
) -> Result<(), TopicRequestError> {
    let queue = image.queue(name).ok();
    let current = queue.map_or_default(|queue| Arc::clone(&queue.settings));
    let target = current.with(changes).map_err(|error| admin_error(&error))?.dead_letter_topic;
    let mut sources =
        queue.into_iter().flat_map(|it| it.topics.keys()).filter_map(|id| image.topic_of(*id));
    let denied = if !sources.all(|(topic, _)| client.may_topic(topic.as_str(), Operation::Read)) {
        "read all topics"
    } else if target.is_some_and(|topic| !client.may_topic(topic.as_str(), Operation::Write)) {
        "write to the dead-letter topic"
    } else {
        return Ok(());
    };
    Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, format!("not allowed to {denied} of queue {name}")))
}
