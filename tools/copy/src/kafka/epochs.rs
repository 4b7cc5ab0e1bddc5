//! Derives the leader epochs of a partition, with which a copy notices that its source was
//! truncated.

use super::cluster::KafkaCluster;
use super::codes::{check, omitted};
use super::layout::Leader;
use crate::error::Error;
use protocol::api::EpochStart;
use protocol::kafka::offset_for_leader_epoch::{
    OffsetForLeaderPartition, OffsetForLeaderTopic, Request,
};
use std::ops::RangeInclusive;

const VERSIONS: RangeInclusive<i16> = 3..=4;
/// The maximum number of epochs, each of which takes a request. Before the oldest one, only records
/// are compared.
const EPOCHS_MAX: usize = 64;

impl KafkaCluster {
    /// Returns the epochs from `log_start` on, oldest first. They hold for as long as the leader's
    /// epoch does.
    pub(super) async fn epochs(
        &self,
        topic: &str,
        partition: u32,
        leader: &Leader,
        log_start: u64,
    ) -> Result<Vec<EpochStart>, Error> {
        if !self.supports::<Request>(&leader.address, VERSIONS).await? {
            return Ok(Vec::new());
        }
        let end_of = async |epoch| self.end_of_epoch(topic, partition, leader, epoch).await;
        walk_back(leader.epoch, log_start, end_of).await
    }

    /// Returns the latest epoch up to `epoch` and its end offset, if the leader knows one.
    async fn end_of_epoch(
        &self,
        topic: &str,
        partition: u32,
        leader: &Leader,
        epoch: i32,
    ) -> Result<Option<(i32, u64)>, Error> {
        let partitions = vec![OffsetForLeaderPartition {
            partition: partition.cast_signed(),
            current_leader_epoch: leader.epoch,
            leader_epoch: epoch,
        }];
        let topics = vec![OffsetForLeaderTopic { topic: topic.to_owned(), partitions }];
        let response =
            self.call(&leader.address, VERSIONS, &Request { replica_id: -1, topics }).await?;
        let resource = format!("topic {topic}");
        let found = response.topics.into_iter().flat_map(|it| it.partitions).next();
        let found = found.ok_or_else(|| omitted(&resource))?;
        check(found.error_code, "Describe", &resource)?;
        let end = u64::try_from(found.end_offset).ok();
        Ok(end.map(|end| (found.leader_epoch.min(epoch), end)))
    }
}

/// Lists the epochs up to `current`. Each starts where its predecessor ends.
async fn walk_back(
    current: i32,
    log_start: u64,
    end_of: impl AsyncFn(i32) -> Result<Option<(i32, u64)>, Error>,
) -> Result<Vec<EpochStart>, Error> {
    let mut epochs: Vec<EpochStart> = Vec::new();
    let mut next = current;
    for _ in 0..EPOCHS_MAX {
        let Ok(epoch) = u64::try_from(next) else { break };
        let predecessor = if next == 0 { Some((-1, log_start)) } else { end_of(next - 1).await? };
        let Some((earlier, start_offset)) = predecessor else { break };
        let has_records = epochs.last().is_none_or(|later| start_offset < later.start_offset);
        if has_records {
            epochs.push(EpochStart { epoch, start_offset });
        }
        if start_offset <= log_start {
            break;
        }
        next = earlier;
    }
    epochs.reverse();
    Ok(epochs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn epochs_without_records_and_before_the_log_start_are_left_out() {
        let end_of = async |epoch: i32| {
            Ok([(6, 50), (3, 50), (0, 20)].into_iter().find(|(known, _)| *known <= epoch))
        };
        for (log_start, expected) in
            [(0, &[(0, 0), (3, 20), (9, 50)][..]), (30, &[(3, 20), (9, 50)])]
        {
            let epochs = walk_back(9, log_start, end_of).await.unwrap();
            let epochs: Vec<_> = epochs.iter().map(|it| (it.epoch, it.start_offset)).collect();
            assert_eq!(epochs, expected);
        }
        assert_eq!(walk_back(-1, 0, end_of).await.unwrap(), []);
    }
}
