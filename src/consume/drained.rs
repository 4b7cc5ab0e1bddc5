//! Whether a member of a group has read what there was, so that `--no-follow` can end it.
//!
//! A partition is read to the end that it had when the member got it. Partitions of other members are theirs
//! to read; so the group must be at rest, or the member might still be given some.

use client::{Consumer, Error};
use protocol::TopicPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The ends to which a member reads.
#[derive(Debug, Default)]
pub(super) struct Drained {
    ends: BTreeMap<Arc<TopicPartition>, u64>,
}

impl Drained {
    /// Whether everything was given out.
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

/// The state of a group in which everybody has what it is to have.
const AT_REST: &str = "stable";
