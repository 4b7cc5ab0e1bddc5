//! Compares the queues of a declaration with those of a cluster, and validates the changes.

use super::{Declaration, Desired};
use crate::queue::parse_name;
use cli::exit::Exit;
use cli::failure::Failure;
use client::queue::{QueueOffset, QueueSpec};
use client::{Client, Error};
use copy::transfer::queue_plan::{QueueStep, setting_changes};
use server_core::metadata::Settings;
use server_core::queue::names;
use std::collections::BTreeSet;

/// Returns one step for each declared queue that differs. A queue loses its unlisted topics only
/// with `prune`.
pub(super) fn diff(
    current: &Declaration,
    desired: &Desired,
    prune: bool,
) -> Result<Vec<QueueStep>, Failure> {
    let mut existing = current.source_queues()?;
    let mut steps = Vec::new();
    for (name, queue) in desired.source_queues()? {
        let is_new = !existing.contains_key(&name);
        let previous = existing.remove(&name).unwrap_or_default();
        let kept = previous.topics.keys().filter(|_| !prune);
        let topics: BTreeSet<String> = queue.topics.keys().chain(kept).cloned().collect();
        let has_other_topics = is_new || topics.iter().ne(previous.topics.keys());
        let mut spec = QueueSpec {
            topics: has_other_topics.then(|| topics.into_iter().collect()),
            overrides: setting_changes(&previous.config, &queue.config),
            ..QueueSpec::default()
        };
        for (topic, starts) in queue.topics {
            for (partition, offset) in starts {
                if previous.topics.get(&topic).and_then(|it| it.get(&partition)) != Some(&offset) {
                    spec.offsets.push(QueueOffset { topic: topic.clone(), partition, offset });
                }
            }
        }
        if spec != QueueSpec::default() {
            steps.push(QueueStep { name, is_new, spec, added_topics: None });
        }
    }
    Ok(steps)
}

/// Checks the values of a step against the topics that exist once the file is applied.
pub(super) fn check(
    step: &QueueStep,
    current: &Declaration,
    desired: &Desired,
) -> Result<(), String> {
    parse_name(&step.name)?;
    let Some(queue) = desired.queues.get(&step.name) else { return Ok(()) };
    let config = |name: &str| {
        let existing = current.topics.get(name).map(|it| &it.config);
        let declared = desired.topics.get(name).map(|it| &it.config);
        declared.or(existing).ok_or_else(|| format!("there is no topic {name}"))
    };
    queue.topics.iter().try_for_each(|name| config(name).map(drop))?;
    if let Some(name) = queue.settings()?.dead_letter_topic {
        if queue.topics.contains(name.as_str()) {
            return Err(format!("the dead-letter topic {name} is one of the queue's own topics"));
        }
        if step.spec.overrides.contains_key(names::DEAD_LETTER_TOPIC)
            && Settings::of(config(name.as_str())?.clone()).cleaning().is_some()
        {
            return Err(format!("the dead-letter topic {name} is compacted"));
        }
    }
    for QueueOffset { topic: name, partition, .. } in &step.spec.offsets {
        let existing = current.topics.get(name).map(|it| it.partitions);
        let declared = desired.topics.get(name).and_then(|it| it.partitions);
        let count = declared.or(existing).ok_or_else(|| format!("there is no topic {name}"))?;
        if *partition >= count {
            return Err(format!("topic {name} has no partition {partition}: it has {count}"));
        }
    }
    Ok(())
}

/// Returns a failure if a consumer group has the name of a new queue, or if a reset would discard
/// the locks of workers.
pub(super) async fn conflict(step: &QueueStep, client: &Client) -> Result<Option<Failure>, Error> {
    let QueueStep { name, is_new, spec, .. } = step;
    let reason = if *is_new {
        let is_taken = client.groups().await?.iter().any(|group| group.group == *name);
        is_taken.then_some("a consumer group has this name")
    } else if spec.offsets.is_empty() {
        None
    } else {
        let is_in_use = client.queue(name).describe().await?.summary.counts.locked > 0;
        is_in_use.then_some("it has locked records; stop its workers before changing its offsets")
    };
    Ok(reason.map(|reason| Failure::new(Exit::Conflict, format!("queue {name}: {reason}"))))
}

/// Returns the part of a step that can destroy work. The rest may need topics that the file has yet
/// to create.
pub(super) async fn removals(step: &QueueStep, client: &Client) -> Result<QueueStep, Failure> {
    let current = client.queue(&step.name).describe().await?;
    let mut step = step.clone();
    step.added_topics = None;
    step.spec.overrides.clear();
    let reads = |topic: &String| current.summary.topics.contains(topic);
    step.spec.topics.get_or_insert_with(|| current.summary.topics.clone()).retain(reads);
    step.spec.offsets.retain(|at| {
        current.partitions.iter().any(|it| it.topic == at.topic && it.partition == at.partition)
    });
    Ok(step)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse<T: serde::de::DeserializeOwned>(queue: &str) -> T {
        let shape = "partitions = 1, replication_factor = 1";
        let topics =
            format!("a = {{ {shape} }}\nb = {{ {shape}, config.cleanup.policy = 'compact' }}");
        toml::from_str(&format!("[topics]\n{topics}\n[queues.q]\n{queue}")).unwrap()
    }

    #[test]
    fn settings_are_compared_by_value_and_only_prune_removes_a_topic() {
        let current: Declaration = parse(
            "topics = ['a', 'b']\nconfig.share.record.lock.duration.ms = 60000\noffsets.a.0 = 7",
        );
        let desired = parse("topics = ['a']\nconfig.lock_ms = '1m'");
        assert!(diff(&current, &desired, false).unwrap().is_empty());
        assert_eq!(diff(&current, &desired, true).unwrap()[0].line(), "~ queue q: reads a");
        assert_eq!(
            toml::from_str::<Declaration>(&toml::to_string(&current).unwrap()).unwrap(),
            current
        );
    }

    #[test]
    fn an_invalid_queue_is_reported_with_the_cause() {
        for (text, expected) in [
            ("topics = ['x']", "there is no topic x"),
            ("topics = ['a']\nconfig.lock_ms = 1", "must be 100 to"),
            ("topics = ['a']\nconfig.preallocate = true", "no setting"),
            ("topics = ['a']\nconfig.dead_letter_topic = 'a'", "own topics"),
            ("topics = ['a']\nconfig.dead_letter_topic = 'b'", "is compacted"),
            ("topics = ['a']\noffsets.a.1 = 7", "no partition 1"),
        ] {
            let current = Declaration::default();
            let desired = parse(text);
            let steps = diff(&current, &desired, false).unwrap();
            let problem = check(&steps[0], &current, &desired).unwrap_err();
            assert!(problem.contains(expected), "{text}: {problem}");
        }
    }
}
