//! Turns requests that create, grow or configure topics into metadata commands. These are pure
//! functions of the image.

use crate::census::default_replication_factor;
use crate::planner::Snapshot;
use crate::planner::creation::{self, NewPartitions};
use protocol::api::TopicSummary;
use protocol::{TopicName, canonical};
use server_broker::cluster::{
    Created, NewTopic, Plan, ReplicaAssignment, check_growth, check_keeps_dead_letters,
    check_partitions, check_registry, count, summary, topic_settings, with_defaults,
};
use server_broker::text::pluralize;
use server_core::config::{Config, TopicSettings};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{Command, Image, Origin, REPLICATION_FACTORS, Settings, Topic};

/// Plans a new topic. Without an assignment, the cluster places the replicas.
pub(crate) fn plan_create(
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
    // A queue keeps the name of a dead-letter topic that was deleted.
    check_keeps_dead_letters(image, &new.name, &Settings::of(settings.clone()))?;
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
pub(crate) fn plan_copy(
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
pub(crate) fn plan_growth(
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

/// Returns whether a topic has the partition count and the replication factor that `new` specifies.
fn matches_layout(topic: &Topic, new: &NewTopic) -> bool {
    new.partitions.is_none_or(|partitions| partitions == topic.partition_count())
        && new.replication_factor.is_none_or(|factor| factor == topic.replication_factor())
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
