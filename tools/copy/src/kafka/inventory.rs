//! Reads the offsets and settings of a Kafka cluster's topics.

use super::cluster::{KafkaCluster, TopicSettings};
use super::codes::{check, is_denied, omitted};
use super::layout::{Leader, Topic};
use super::settings::{self, Translated};
use crate::error::{Error, ErrorKind};
use protocol::api::{InventoryTopic, PartitionEnds};
use protocol::kafka::{describe_configs, list_offsets};
use server_core::fan_out::join_all;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

/// The supported `ListOffsets` versions. Version 2 is the first with an isolation level.
const LIST_OFFSETS_VERSIONS: RangeInclusive<i16> = 2..=6;
/// How long the settings of a topic are used before they are read again.
const SETTINGS_TTL: Duration = Duration::from_secs(5);
/// The maximum number of topics whose settings one request reads.
const TOPICS_PER_REQUEST: usize = 200;
/// How long a poll of all partitions waits for one broker. Its partitions then count as leaderless.
const BROKER_TIMEOUT: Duration = Duration::from_secs(10);
/// The resource type of a topic in `DescribeConfigs`.
const TOPIC_RESOURCE: i8 = 2;

/// An end of a partition's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bound {
    LogStart,
    LastStable,
    HighWatermark,
}

/// Offsets by topic and partition.
type Bounds = BTreeMap<String, BTreeMap<u32, u64>>;

impl KafkaCluster {
    /// Describes the selected topics, except Kafka's internal ones.
    pub(crate) async fn topics(
        &self,
        is_selected: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<Vec<InventoryTopic>, Error> {
        self.retry(|| async {
            let layout = self.refresh(Instant::now()).await?;
            let topics =
                layout.topics.iter().filter(|(name, it)| !it.is_internal && is_selected(name));
            let topics: Vec<_> = topics.collect();
            self.load_settings(&topics).await?;
            // Read the log starts before the high watermarks, so that no start exceeds its end.
            let starts = self.bounds(Bound::LogStart, is_selected).await;
            let ends = self.bounds(Bound::HighWatermark, is_selected).await;
            let describe = |(name, topic): (&String, &Topic)| {
                let partition_ends = |(number, leader): (u32, &Option<Leader>)| {
                    Some(PartitionEnds {
                        log_start_offset: *starts.get(name)?.get(&number)?,
                        high_watermark: *ends.get(name)?.get(&number)?,
                        leader_epoch: u64::try_from(leader.as_ref()?.epoch).unwrap_or(0),
                    })
                };
                InventoryTopic {
                    name: name.clone(),
                    id: topic.id,
                    replication_factor: topic.replication_factor,
                    config: self.translated(topic.id).map(|settings| settings.values),
                    origin: None,
                    partitions: (0..).zip(&topic.leaders).map(partition_ends).collect(),
                }
            };
            Ok(topics.into_iter().map(describe).collect())
        })
        .await
    }

    /// Returns the warnings about the settings of a topic that do not carry over.
    pub(crate) fn setting_warnings(&self, topic: Uuid) -> Vec<String> {
        self.translated(topic).map_or_default(|settings| settings.warnings)
    }

    fn translated(&self, topic: Uuid) -> Option<Translated> {
        self.settings.lock().get(&topic)?.translated.clone()
    }

    /// Reads the settings of those topics whose cached ones are missing or old.
    async fn load_settings(&self, topics: &[(&String, &Topic)]) -> Result<(), Error> {
        let read_at = Instant::now();
        let is_stale = |topic: &Topic| {
            self.settings.lock().get(&topic.id).is_none_or(|it| it.read_at + SETTINGS_TTL < read_at)
        };
        let stale: Vec<_> = topics.iter().filter(|(_, topic)| is_stale(topic)).collect();
        for chunk in stale.chunks(TOPICS_PER_REQUEST) {
            let names = chunk.iter().map(|(name, _)| name.as_str());
            let mut results = self.describe_configs(TOPIC_RESOURCE, names).await?;
            for (name, topic) in chunk {
                let resource = format!("topic {name}");
                let result = results.remove(*name).ok_or_else(|| omitted(&resource))?;
                let translated = match check(result.error_code, "DescribeConfigs", &resource) {
                    Ok(()) => Some(settings::of_topic(name, topic.leaders.len(), &result.configs)),
                    Err(error) if is_denied(&error) => None,
                    Err(error) => return Err(error),
                };
                self.settings.lock().insert(topic.id, TopicSettings { read_at, translated });
            }
        }
        if !stale.is_empty() {
            let layout = self.layout();
            let existing = layout.topics.values().chain(topics.iter().map(|(_, topic)| *topic));
            let mut cached = self.settings.lock();
            *cached = existing.filter_map(|topic| cached.remove_entry(&topic.id)).collect();
        }
        Ok(())
    }

    /// Returns the effective settings of resources of one type, by name.
    pub(super) async fn describe_configs(
        &self,
        resource_type: i8,
        names: impl IntoIterator<Item = &str>,
    ) -> Result<BTreeMap<String, describe_configs::ConfigsResult>, Error> {
        let resources = names.into_iter().map(|name| describe_configs::Resource {
            resource_type,
            resource_name: name.to_owned(),
            configuration_keys: None,
        });
        let request =
            describe_configs::Request { resources: resources.collect(), ..Default::default() };
        let results = self.call_any(1..=4, &request).await?.results;
        Ok(results.into_iter().map(|result| (result.resource_name.clone(), result)).collect())
    }

    /// Returns one end of the selected topics' partitions. A partition whose leader does not report
    /// it is left out.
    pub(crate) async fn bounds(
        &self,
        bound: Bound,
        is_selected: &(dyn Fn(&str) -> bool + Sync),
    ) -> Bounds {
        let layout = self.layout();
        let mut requests: BTreeMap<&str, list_offsets::Request> = BTreeMap::new();
        let topics = layout.topics.iter().filter(|(name, it)| !it.is_internal && is_selected(name));
        for (name, topic) in topics {
            for (number, leader) in (0..).zip(&topic.leaders) {
                let Some(leader) = leader else { continue };
                let request = requests.entry(&leader.address).or_insert_with(|| bound.request());
                bound.add_partition(request, name, number, leader);
            }
        }
        let responses = requests.iter().map(|(address, request)| {
            timeout(BROKER_TIMEOUT, self.call(address, LIST_OFFSETS_VERSIONS, request))
        });
        let responses = join_all(responses).await.into_iter().flatten().flatten();
        let mut bounds = Bounds::new();
        for topic in responses.flat_map(|response| response.topics) {
            let reported =
                topic.partitions.iter().filter(|it| it.error_code == 0).filter_map(|partition| {
                    u32::try_from(partition.partition_index)
                        .ok()
                        .zip(u64::try_from(partition.offset).ok())
                });
            bounds.entry(topic.name).or_default().extend(reported);
        }
        bounds
    }

    /// Returns one end of one partition.
    pub(super) async fn bound(
        &self,
        bound: Bound,
        topic: &str,
        partition: u32,
        leader: &Leader,
    ) -> Result<u64, Error> {
        let mut request = bound.request();
        bound.add_partition(&mut request, topic, partition, leader);
        let response = self.call(&leader.address, LIST_OFFSETS_VERSIONS, &request).await?;
        let resource = format!("topic {topic}");
        let found = response.topics.into_iter().flat_map(|it| it.partitions).next();
        let found = found.ok_or_else(|| omitted(&resource))?;
        check(found.error_code, "Describe", &resource)?;
        u64::try_from(found.offset).map_err(|_negative| {
            let message = format!("the source reports no offsets for {topic}-{partition}");
            Error::new(ErrorKind::Unavailable, message)
        })
    }

    /// Returns the current high watermark of a partition.
    pub(crate) async fn high_watermark(
        &self,
        topic: &str,
        id: Uuid,
        partition: u32,
    ) -> Result<u64, Error> {
        self.retry(|| async {
            let leader = self.layout().leader(topic, id, partition)?;
            self.bound(Bound::HighWatermark, topic, partition, &leader).await
        })
        .await
    }
}

impl Bound {
    fn request(self) -> list_offsets::Request {
        let isolation_level = i8::from(self == Self::LastStable);
        list_offsets::Request { replica_id: -1, isolation_level, ..Default::default() }
    }

    /// Adds a partition to a request. The partitions of one topic must be added consecutively.
    fn add_partition(
        self,
        request: &mut list_offsets::Request,
        topic: &str,
        partition: u32,
        leader: &Leader,
    ) {
        const EARLIEST: i64 = -2;
        const LATEST: i64 = -1;
        let partition = list_offsets::Partition {
            partition_index: partition.cast_signed(),
            current_leader_epoch: leader.epoch,
            timestamp: if self == Self::LogStart { EARLIEST } else { LATEST },
        };
        if let Some(last) = request.topics.last_mut().filter(|last| last.name == topic) {
            last.partitions.push(partition);
        } else {
            let partitions = vec![partition];
            request.topics.push(list_offsets::Topic { name: topic.to_owned(), partitions });
        }
    }
}
