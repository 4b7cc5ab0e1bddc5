//! Reads Kafka's share groups as queues. Kafka exports only their start offsets, below which all
//! records are finished.

use super::cluster::KafkaCluster;
use super::codes::{check, is_denied, omitted};
use super::groups::{DENIED_HINT, Group, GroupKind};
use super::settings::{self, Translated};
use crate::error::Error;
use crate::transfer::queues::{SourceQueue, StartOffsets};
use crate::transfer::remote::CONCURRENT_REQUESTS_MAX;
use futures::{StreamExt, stream};
use protocol::kafka::describe_share_group_offsets::{
    Request, RequestGroup, Response, ResponseTopic,
};
use server_core::fan_out::FanOut;
use server_core::queue::names;
use std::collections::BTreeMap;
use uuid::Uuid;

/// The resource type of a group in `DescribeConfigs`.
const GROUP_RESOURCE: i8 = 32;

/// The id of each topic, and offsets that its partitions have reached already.
type KnownEnds = BTreeMap<String, (Uuid, Vec<u64>)>;

/// The share groups that read some topics.
#[derive(Debug, Default)]
pub(crate) struct ShareGroups {
    pub(crate) queues: BTreeMap<String, SourceQueue>,
    /// By group, the number of offsets after its start offsets that it may have finished, if there
    /// are any.
    pub(crate) finished_ahead: BTreeMap<String, u64>,
    /// The lines of a plan about settings that do not carry over.
    pub(crate) warnings: Vec<String>,
    /// The errors for the groups that the user may not read.
    pub(crate) denied: Vec<Error>,
}

impl KafkaCluster {
    /// Returns the share groups that read one of `topics`, without their other topics.
    pub(crate) async fn share_groups(&self, topics: &KnownEnds) -> Result<ShareGroups, Error> {
        self.retry(|| async {
            let groups =
                self.groups().await?.into_iter().filter(|group| group.kind == GroupKind::Share);
            let reads = stream::iter(groups).map(|group| async move {
                let read = self.read_share_group(&group, topics).await;
                (group, read)
            });
            let mut reads = reads.in_order(CONCURRENT_REQUESTS_MAX);
            let mut result = ShareGroups::default();
            while let Some((group, read)) = reads.next().await {
                match read {
                    Ok(Some((offsets, settings))) => {
                        result.add(&group, offsets, settings, topics)?;
                    }
                    Ok(None) => {}
                    Err(error) if is_denied(&error) => result.denied.push(error.hint(DENIED_HINT)),
                    Err(error) => return Err(error),
                }
            }
            Ok(result)
        })
        .await
    }

    /// Returns a group's offsets in `topics` and its settings, or `None` if it reads none of them.
    async fn read_share_group(
        &self,
        group: &Group,
        topics: &KnownEnds,
    ) -> Result<Option<(Vec<ResponseTopic>, Translated)>, Error> {
        let request =
            Request { groups: vec![RequestGroup { group_id: group.name.clone(), topics: None }] };
        let code_of = |it: &Response| it.groups.first().map_or(0, |group| group.error_code);
        let response = self.call_coordinator(group, 0..=1, &request, code_of).await?;
        let mut offsets = response.unwrap_or_default().groups.pop().unwrap_or_default().topics;
        offsets.retain(|it| topics.get(&it.topic_name).is_some_and(|(id, _)| *id == it.topic_id));
        if offsets.is_empty() {
            return Ok(None);
        }
        Ok(Some((offsets, self.share_group_settings(group).await?)))
    }

    async fn share_group_settings(&self, group: &Group) -> Result<Translated, Error> {
        let mut results = self.describe_configs(GROUP_RESOURCE, [group.name.as_str()]).await?;
        let result = results.remove(&group.name).ok_or_else(|| omitted(&group.resource()))?;
        check(result.error_code, "DescribeConfigs", &group.resource())?;
        Ok(settings::of_share_group(&group.name, &result.configs))
    }
}

impl ShareGroups {
    fn add(
        &mut self,
        group: &Group,
        offsets: Vec<ResponseTopic>,
        settings: Translated,
        topics: &KnownEnds,
    ) -> Result<(), Error> {
        // A partition that was never fetched has no start offset. By default, the first fetch
        // starts at its end.
        let starts_at_end = !settings.values.contains_key(names::INITIAL_OFFSET);
        let mut queue = SourceQueue { config: settings.values, topics: BTreeMap::new() };
        let mut finished_ahead: u64 = 0;
        for topic in offsets {
            let Some((_, ends)) = topics.get(&topic.topic_name) else { continue };
            let mut reported = BTreeMap::new();
            for row in topic.partitions {
                check(row.error_code, "Describe", &group.resource())?;
                if let Ok(start) = u64::try_from(row.start_offset) {
                    reported.insert(
                        row.partition_index.cast_unsigned(),
                        (start, u64::try_from(row.lag).ok()),
                    );
                }
            }
            let mut starts = StartOffsets::new();
            for (partition, &end) in (0..).zip(ends) {
                let start = match reported.get(&partition).copied() {
                    None if starts_at_end => end,
                    None => 0,
                    // A lag of 0 means that all records are finished. Kafka's lag is exact, whereas
                    // its stored start offset trails the last acknowledgement.
                    Some((start, Some(0))) => start.max(end),
                    Some((start, lag)) => {
                        let finished = end.saturating_sub(start).saturating_sub(lag.unwrap_or(0));
                        finished_ahead = finished_ahead.saturating_add(finished);
                        start
                    }
                };
                starts.insert(partition, start);
            }
            queue.topics.insert(topic.topic_name, starts);
        }
        if finished_ahead > 0 {
            self.finished_ahead.insert(group.name.clone(), finished_ahead);
        }
        self.queues.insert(group.name.clone(), queue);
        self.warnings.extend(settings.warnings);
        Ok(())
    }
}
