//! Turns requests that create, grow or configure topics into metadata commands. These are pure
//! functions of the image.

use super::assignment::ReplicaAssignment;
use super::plan::Plan;
use super::queue_plans::check_delay;
use super::queue_plans::check_share_defaults;
use super::request::{Created, NewTopic, count};
use super::status::pluralize;
use super::summary;
use crate::planner::Snapshot;
use crate::planner::creation::{self, NewPartitions};
use crate::planner::requests::REPLICATION_FACTORS;
use protocol::TopicName;
use protocol::api::{CopyState, TopicSummary};
use protocol::canonical;
use protocol::levels::DECLARED_SETTINGS_LEVEL;
use server_core::config::{
    Config, ConfigError, TopicSettings, check_live, plain_value, share_defaults,
};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::settings::{
    SCHEMA_REGISTRY_BUILTIN, add_notes, canonical_changes, canonical_values,
};
use server_core::metadata::{Command, Image, Origin, Settings, Topic};
use server_core::registry;
use std::collections::BTreeMap;

/// The default replication factor, if the cluster has enough brokers.
const REPLICATION_FACTOR_DEFAULT: u32 = 3;

/// Changes of settings by name; `None` resets a setting.
type Changes = BTreeMap<String, Option<String>>;

/// Validates changes of the cluster's settings, and returns them as they are stored.
pub(super) fn cluster_settings(image: &Image, changes: &Changes) -> Result<Changes, Error> {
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
pub(super) fn topic_settings(
    image: &Image,
    settings: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, Error> {
    canonical_values(settings, |level, feature| image.require_level(level, feature))
}

/// Returns the cluster's defaults for an existing topic. There are none while a mirror or a
/// restore has claimed it, because it must have its source's settings.
pub(super) fn cluster_defaults(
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
pub(super) fn stored_changes(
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
pub(super) fn topic_changes(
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
    Ok(changes)
}

/// Returns the settings of a new topic: the requested ones on top of the cluster's defaults, with
/// the notes on how they were declared.
pub(super) fn with_defaults(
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
        values.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).collect()
    };
    let noted = add_notes(as_changes(&settings), &as_changes(requested))?;
    Ok(noted.into_iter().filter_map(|(name, value)| Some((name, value?))).collect())
}

/// Plans a new topic. Without an assignment, the cluster places the replicas.
pub(super) fn plan_create(
    image: &Image,
    snapshot: &Snapshot,
    defaults: &Config,
    new: &NewTopic,
    assignment: Option<&ReplicaAssignment>,
) -> Result<Plan, Error> {
    let requested = topic_settings(image, &new.config)?;
    if let Ok(topic) = image.topic(&new.name) {
        let summary = summary(&new.name, topic);
        return if matches_layout(topic, new) && topic.settings.agrees_with(&requested) {
            let groups = topic.partitions.iter().map(|placement| placement.group).collect();
            Ok(Plan::Done { created: Some(Created::Existed(summary)), groups })
        } else {
            let message = format!(
                "topic {} exists with {} partitions, {} replicas each, or with other settings",
                new.name, summary.partitions, summary.replication_factor
            );
            Err(Error::new(ErrorKind::TopicExists, message))
        };
    }
    let settings = with_defaults(image, defaults, &new.config)?;
    let partitions = new.partitions.unwrap_or(defaults.new_topic_partitions);
    check_partitions(image, &new.name, partitions)?;
    check_registry(&Settings::of(settings.clone()), Some((&new.name, partitions)))?;
    let factor = replication_factor(snapshot.broker_count(image), new)?;
    let subject = format!("topic {}", new.name);
    let placement = if let Some(assignment) = assignment {
        assignment.check(image, 0..partitions, factor)?;
        creation::place_assigned(image, snapshot, &subject, assignment.replicas().to_vec())?
    } else {
        let settings = Settings::of(settings.clone());
        let new = NewPartitions {
            subject: &subject,
            growing: None,
            count: count(partitions),
            factor: count(factor),
            leader_rack: settings.leader_rack(),
        };
        creation::place(image, snapshot, new)?
    };
    let id = canonical::new_topic_id(true);
    let created = Created::New(TopicSummary {
        name: new.name.to_string(),
        id,
        partitions,
        replication_factor: factor,
    });
    if new.validate_only {
        return Ok(Plan::Done { created: Some(created), groups: Vec::new() });
    }
    let command = Command::CreateTopic {
        name: new.name.clone(),
        id,
        placed_at: image.revision(),
        placement,
        settings,
    };
    Ok(Plan::Propose { command, created: Some(created) })
}

/// Plans a new topic that is a copy. It has its source's settings, so the defaults for new topics
/// do not apply.
pub(super) fn plan_copy(
    image: &Image,
    snapshot: &Snapshot,
    config: &Config,
    new: &NewTopic,
    origin: &Origin,
) -> Result<Plan, Error> {
    // The topic may already exist only if this request is a retry.
    if let Ok(topic) = image.topic(&new.name)
        && !image.origins().get(topic.id).is_some_and(|it| it.is_claimed_by(origin.session))
    {
        return Err(Error::new(ErrorKind::TopicExists, format!("topic {} exists", new.name)));
    }
    let config = Config { new_topic_settings: TopicSettings::default(), ..config.clone() };
    Ok(match plan_create(image, snapshot, &config, new, None)? {
        Plan::Propose {
            command: Command::CreateTopic { name, placed_at, placement, settings, .. },
            mut created,
        } => {
            let id = canonical::new_topic_id(canonical::sorts_keys(origin.source_topic));
            if let Some(Created::New(summary)) = &mut created {
                summary.id = id;
            }
            let origin = origin.clone();
            let command = Command::CreateCopy { name, id, placed_at, placement, settings, origin };
            Plan::Propose { command, created }
        }
        plan @ (Plan::Propose { .. } | Plan::Done { .. }) => plan,
    })
}

/// Plans the growth of a topic to `requested` partitions. An assignment covers the new partitions
/// only.
pub(super) fn plan_growth(
    image: &Image,
    snapshot: &Snapshot,
    name: &TopicName,
    requested: u32,
    assignment: Option<&ReplicaAssignment>,
) -> Result<Plan, Error> {
    let topic = image.topic(name)?;
    check_growth(image, name, requested)?;
    let current = topic.partition_count();
    let subject = format!("topic {name}");
    let factor = topic.replication_factor();
    let placement = if let Some(assignment) = assignment {
        assignment.check(image, current..requested, factor)?;
        creation::place_assigned(image, snapshot, &subject, assignment.replicas().to_vec())?
    } else {
        let new = NewPartitions {
            subject: &subject,
            growing: Some(topic),
            count: count(requested - current),
            factor: count(factor),
            leader_rack: topic.settings.leader_rack(),
        };
        creation::place(image, snapshot, new)?
    };
    let command =
        Command::AddPartitions { name: name.clone(), placed_at: image.revision(), placement };
    Ok(Plan::Propose { command, created: None })
}

pub(super) fn check_growth(image: &Image, name: &TopicName, requested: u32) -> Result<(), Error> {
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

/// Returns whether a topic has the partition count and the replication factor that `new` specifies.
fn matches_layout(topic: &Topic, new: &NewTopic) -> bool {
    new.partitions.is_none_or(|partitions| partitions == topic.partition_count())
        && new.replication_factor.is_none_or(|factor| factor == topic.replication_factor())
}

/// Checks that only the topic that the schema registry reads is assigned to it. `topic` has the
/// name and the partition count, or is `None` for the defaults of all topics.
fn check_registry(settings: &Settings, topic: Option<(&TopicName, u32)>) -> Result<(), Error> {
    if !settings.is_registry() || topic == Some((&registry::topic_name(), 1)) {
        return Ok(());
    }
    let message = format!(
        "{SCHEMA_REGISTRY_BUILTIN} applies only to the topic {}, with one partition",
        registry::TOPIC
    );
    Err(Error::new(ErrorKind::InvalidSettings, message))
}

fn check_partitions(image: &Image, name: &TopicName, partitions: u32) -> Result<(), Error> {
    let checked = image.check_partition_count(partitions);
    checked
        .map_err(|reason| Error::new(ErrorKind::InvalidSettings, format!("topic {name}: {reason}")))
}

fn replication_factor(brokers: usize, new: &NewTopic) -> Result<u32, Error> {
    let factor = new.replication_factor.unwrap_or_else(|| default_replication_factor(brokers));
    let invalid = |reason: String| {
        let message = format!("topic {}: replication factor {factor}: {reason}", new.name);
        Err(Error::new(ErrorKind::InvalidReplicationFactor, message))
    };
    if !REPLICATION_FACTORS.contains(&factor) {
        return invalid("1, 3 and 5 are allowed".into());
    }
    if count(factor) > brokers {
        return invalid(format!("the cluster has {}", pluralize(brokers, "broker", "brokers")));
    }
    Ok(factor)
}

/// Returns the replication factor of the coordinators and of topics that specify none.
pub(super) fn default_replication_factor(brokers: usize) -> u32 {
    if brokers >= count(REPLICATION_FACTOR_DEFAULT) { REPLICATION_FACTOR_DEFAULT } else { 1 }
}
