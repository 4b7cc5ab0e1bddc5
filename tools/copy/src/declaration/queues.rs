//! The queues of a declaration.

use super::{Declaration, fields};
use crate::error::{Error, ErrorKind};
use crate::transfer::queue_plan::setting_changes;
use crate::transfer::queues::{ClusterQueues, SourceQueue, StartOffsets};
use protocol::api::InventoryTopic;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use server_core::config::plain_value;
use server_core::maps::CollectMap;
use server_core::queue::{QUEUE_SETTINGS, QueueSettings};
use std::collections::{BTreeMap, BTreeSet};

/// The topics, settings and start offsets of a queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct QueueDeclaration {
    /// The topics that the queue reads.
    pub topics: BTreeSet<String>,
    /// The settings that are set explicitly, by their Kafka names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "settings")]
    config: BTreeMap<String, String>,
    /// The start offsets by topic and partition.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub offsets: BTreeMap<String, BTreeMap<String, u64>>,
}

/// Returns the Kafka name of a setting that is given by that name or by its field in the HTTP API.
pub fn parse_setting_name(text: &str) -> Result<String, String> {
    let field = text.replace('-', "_");
    let setting =
        QUEUE_SETTINGS.iter().find(|it| it.name == text || it.field == Some(field.as_str()));
    setting.map(|setting| setting.name.to_owned()).ok_or_else(|| {
        let known: Vec<&str> =
            QUEUE_SETTINGS.iter().map(|it| it.field.unwrap_or(it.name)).collect();
        format!("a queue has no setting {text:?}; its settings are {}", known.join(", "))
    })
}

/// Deserializes settings, which may also have the names of the HTTP API. Validation reports unknown
/// names.
fn settings<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    let mut settings = BTreeMap::new();
    for (name, value) in fields::settings(deserializer)? {
        let name = parse_setting_name(&name).unwrap_or(name);
        if settings.insert(name.clone(), plain_value(&name, &value)).is_some() {
            return Err(D::Error::custom(format!("{name} is set twice")));
        }
    }
    Ok(settings)
}

impl<Count> Declaration<Count> {
    /// Returns the queues with their start offsets.
    pub fn source_queues(&self) -> Result<BTreeMap<String, SourceQueue>, Error> {
        let convert = |(name, queue): (&String, &QueueDeclaration)| {
            let invalid =
                |reason| Error::new(ErrorKind::InvalidInput, format!("queue {name}: {reason}"));
            queue.to_source().map(|queue| (name.clone(), queue)).map_err(invalid)
        };
        self.queues.iter().map(convert).collect()
    }
}

impl Declaration {
    /// Adds the queues that read these topics, and those without topics.
    pub(crate) fn add_queues(&mut self, topics: &[InventoryTopic], queues: &ClusterQueues) {
        let ids = topics.iter().map(|topic| (topic.name.clone(), topic.id)).collect();
        for (name, SourceQueue { config, topics }) in queues.on_topics(&ids) {
            let offsets = topics.iter().map(|(topic, starts)| {
                (
                    topic.clone(),
                    starts.iter().map(|(number, start)| (number.to_string(), *start)).collect(),
                )
            });
            let offsets = offsets.collect();
            self.queues.insert(
                name,
                QueueDeclaration { topics: topics.into_keys().collect(), config, offsets },
            );
        }
    }

    /// Describes the start offsets that could not be read, once for each queue and topic.
    pub fn missing_start_offsets(&self) -> Vec<String> {
        let mut missing = Vec::new();
        for (name, queue) in &self.queues {
            for (topic, starts) in &queue.offsets {
                let known = u32::try_from(starts.len()).unwrap_or(u32::MAX);
                if self.topics.get(topic).is_some_and(|it| known < it.partitions) {
                    missing.push(format!(
                        "the start offsets of queue {name:?}: a partition of {topic} is unavailable"
                    ));
                }
            }
        }
        missing
    }
}

impl QueueDeclaration {
    fn to_source(&self) -> Result<SourceQueue, String> {
        let mut topics: BTreeMap<_, _> =
            self.topics.iter().map(|topic| (topic.clone(), StartOffsets::new())).collect_map();
        for (topic, offsets) in &self.offsets {
            let starts = topics
                .get_mut(topic)
                .ok_or_else(|| format!("{topic} has offsets, but is not in its topics"))?;
            for (partition, offset) in offsets {
                let number = partition
                    .parse()
                    .map_err(|_not_a_number| format!("{topic} has no partition {partition:?}"))?;
                starts.insert(number, *offset);
            }
        }
        // The cluster returns values in their canonical form.
        let config = self.settings().map_or_else(|_invalid| self.config.clone(), BTreeMap::from);
        Ok(SourceQueue { config, topics })
    }

    /// Parses the settings, or returns why they are invalid.
    pub fn settings(&self) -> Result<QueueSettings, String> {
        let changes = setting_changes(&BTreeMap::new(), &self.config);
        QueueSettings::default().with(&changes).map_err(|error| error.message)
    }
}
