//! Detects when a group member has read all existing records, so that `--no-follow` can exit.
//!
//! The member reads each partition up to the high watermark that it had when it was assigned. Other members read their
//! own partitions. The group must also be stable, because a rebalance could still assign more partitions to this
//! member.

use client::{Consumer, Error};
use protocol::TopicPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The end offset up to which a member reads each of its partitions.
#[derive(Debug, Default)]
pub(super) struct DrainEndOffsets {
    ends: BTreeMap<Arc<TopicPartition>, u64>,
}

impl DrainEndOffsets {
    /// Returns whether the consumer has reached the end offset of every assigned partition and the group is stable.
    pub(super) async fn is_all(&mut self, consumer: &Consumer, group: &str) -> Result<bool, Error> {
        let ours = consumer.partitions();
        for at in &ours {
            if !self.ends.contains_key(at) {
                let ends = consumer.client().ends(&at.topic, at.partition).await?;
                self.ends.insert(Arc::clone(at), ends.high_watermark);
            }
        }
        let is_read =
            |at: &Arc<TopicPartition>| consumer.position(at) >= self.ends.get(at).copied();
        if !ours.iter().all(is_read) {
            return Ok(false);
        }
        let Some(id) = consumer.member_id() else { return Ok(false) };
        let group = match consumer.client().describe_group(group).await {
            Ok(group) => group,
            Err(error) if error.is_passing() => return Ok(false),
            Err(error) => return Err(error),
        };
        let ours: BTreeSet<(&str, u32)> =
            ours.iter().map(|at| (at.topic.as_str(), at.partition.0)).collect();
        let has_all =
            group.members.iter().find(|member| member.member_id == id).is_some_and(|us| {
                us.assigned
                    .iter()
                    .map(|at| (at.topic.as_str(), at.partition))
                    .collect::<BTreeSet<_>>()
                    == ours
            });
        Ok(has_all && group.state == AT_REST)
    }
}

/// The state of a group in which every member has its target assignment.
const AT_REST: &str = "stable";
