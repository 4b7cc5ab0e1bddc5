//! Detects when a group member has read all existing records, so that `--no-follow` can exit.
//!
//! The member reads each partition up to the end that it had when it was assigned. Other members
//! read their own partitions. The group must also be stable, because a rebalance could still assign
//! more partitions to this member.

use crate::held_back;
use client::{Consumer, Error, Isolation};
use futures::future::try_join_all;
use protocol::TopicPartition;
use protocol::api::GroupStatus;
use protocol::api::HeldPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of end offsets that are looked up concurrently.
const LOOKUPS_MAX: usize = 256;

/// The end offset up to which a member reads each of its partitions.
#[derive(Debug, Default)]
pub(super) struct DrainEndOffsets {
    ends: BTreeMap<Arc<TopicPartition>, u64>,
    /// The partitions whose end is an open transaction.
    pub(super) held: Vec<HeldPartition>,
}

impl DrainEndOffsets {
    /// Returns whether the consumer has reached the end offset of every assigned partition and the
    /// group is stable.
    pub(super) async fn is_drained(
        &mut self,
        consumer: &Consumer,
        group: &str,
    ) -> Result<bool, Error> {
        let assigned = consumer.partitions();
        let client = consumer.client();
        let added: Vec<_> = assigned.iter().filter(|it| !self.ends.contains_key(*it)).collect();
        for partitions in added.chunks(LOOKUPS_MAX) {
            let lookups: Vec<_> =
                partitions.iter().map(|it| client.log_offsets(&it.topic, it.partition)).collect();
            for (partition, log) in partitions.iter().zip(try_join_all(lookups).await?) {
                self.ends.insert(Arc::clone(partition), log.readable(client.isolation()).end);
                if client.isolation() == Isolation::Committed {
                    self.held.extend(held_back::from_offsets(partition, log));
                }
            }
        }
        let mut past_end = Vec::new();
        for partition in &assigned {
            let (position, end) = (consumer.position(partition), self.ends.get(partition).copied());
            if position < end {
                return Ok(false);
            }
            past_end.extend((position > end).then_some((partition, position)));
        }
        // Either the log has grown, or the committed offset is out of range and will be reset.
        for (partition, position) in past_end {
            let log = client.log_offsets(&partition.topic, partition.partition).await?;
            if position > Some(log.high_watermark) {
                return Ok(false);
            }
        }
        let Some(id) = consumer.member_id() else { return Ok(false) };
        let group = match consumer.client().describe_group(group).await {
            Ok(group) => group,
            Err(error) if error.is_transient() => return Ok(false),
            Err(error) => return Err(error),
        };
        let assigned: BTreeSet<(&str, u32)> = assigned
            .iter()
            .map(|partition| (partition.topic.as_str(), partition.partition.0))
            .collect();
        let has_target_assignment =
            group.members.iter().find(|member| member.member_id == id).is_some_and(|member| {
                member
                    .assigned
                    .iter()
                    .map(|partition| (partition.topic.as_str(), partition.partition))
                    .collect::<BTreeSet<_>>()
                    == assigned
            });
        Ok(has_target_assignment && GroupStatus::parse(&group.state) == GroupStatus::Stable)
    }
}
