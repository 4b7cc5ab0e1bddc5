//! Takes a moment of a cluster, at which every transaction is whole or absent.

use super::offsets::Offsets;
use super::remote::RemoteCluster;
use crate::error::Error;
use client::Call;
use protocol::api::{self, MomentEnds};
use server_core::maps::CollectMap;
use std::collections::BTreeMap;
use uuid::Uuid;

/// The ends of a cluster's partitions, and its group offsets, while no transaction was committing.
#[derive(Debug, Clone)]
pub(crate) struct Moment {
    pub(crate) taken_at_ms: i64,
    /// The name and the partitions of each topic.
    pub(crate) topics: BTreeMap<Uuid, (String, Vec<Option<MomentEnds>>)>,
    pub(crate) offsets: Offsets,
}

impl Moment {
    /// Makes one attempt.
    pub(crate) async fn take(cluster: &RemoteCluster) -> Result<Self, Error> {
        let client = cluster.client();
        let deadline = tokio::time::Instant::now() + client.timeout();
        let moment: api::Moment = client.send(&Call::get("/v1/moment"), deadline).await?.json()?;
        let rows = moment.offsets.into_iter();
        let rows =
            rows.map(|row| ((row.group, row.topic_id, row.partition), (row.offset, row.metadata)));
        Ok(Self {
            taken_at_ms: moment.taken_at_ms,
            topics: moment
                .topics
                .into_iter()
                .map(|topic| (topic.id, (topic.name, topic.partitions)))
                .collect_map(),
            offsets: Offsets {
                rows: rows.collect_map(),
                hidden_groups: moment.hidden_groups.unwrap_or(0),
            },
        })
    }

    /// Returns the ends of a partition. One that did not exist yet was empty.
    pub(crate) fn ends(&self, topic: Uuid, partition: u32) -> MomentEnds {
        let partitions = self.topics.get(&topic).map(|(_, partitions)| partitions);
        let ends = partitions.and_then(|it| *it.get(usize::try_from(partition).ok()?)?);
        ends.unwrap_or_default()
    }

    /// Returns the first selected partition whose ends are missing.
    pub(crate) fn first_missing(&self, is_selected: &dyn Fn(&str) -> bool) -> Option<String> {
        self.topics.values().filter(|(name, _)| is_selected(name)).find_map(|(name, partitions)| {
            Some(format!("{name}-{}", partitions.iter().position(Option::is_none)?))
        })
    }
}

/// Formats the time of a moment.
pub(crate) fn format_time(ms: i64) -> String {
    protocol::timestamp::format(ms).unwrap_or_else(|| ms.to_string())
}
