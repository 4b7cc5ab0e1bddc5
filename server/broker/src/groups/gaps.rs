//! Reports the records that retention or a trim has removed before a polling member read them.

use super::ConsumerGroups;
use super::request::{Gaps, NewOffset, Poll, SeekTo};
use protocol::TopicPartition;
use server_core::coordinator::Committer;
use server_core::error::{Error, ErrorKind};
use std::ops::Range;
use tokio::time::Instant;

/// The maximum number of gaps that a message names.
const GAPS_NAMED_MAX: usize = 8;

impl ConsumerGroups {
    /// Moves a member and its group past `gaps`, and then fails with an error that names them. The
    /// commit keeps a program that exits at the error from meeting it again after every restart.
    pub(super) async fn report_gaps(
        &self,
        poll: &Poll,
        mut gaps: Vec<(TopicPartition, Range<u64>)>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let Poll { group, member, gaps: Gaps::Report(received), .. } = poll else { return Ok(()) };
        gaps.retain_mut(|(at, gap)| {
            gap.start = received.get(at).map_or(gap.start, |next| gap.start.max(*next));
            !gap.is_empty()
        });
        if gaps.is_empty() {
            return Ok(());
        }
        gaps.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        let partitions = gaps.iter().map(|(at, _)| at.clone()).collect();
        let committed = self.committed_offsets(group, Some(partitions)).await?;
        // Commit only where the offset advances, because after a seek the position can be below the
        // committed offset.
        let behind =
            gaps.iter().zip(committed).filter(|((_, gap), row)| row.offset < Some(gap.end));
        let offsets: Vec<_> = behind
            .map(|((at, gap), _)| NewOffset {
                at: at.clone(),
                offset: gap.end,
                metadata: String::new(),
                leader_epoch: None,
            })
            .collect();
        let message = format!("group {group} has missed records: {}", describe(&gaps));
        if !offsets.is_empty() {
            let by = Committer::Member { id: member.clone(), generation: None };
            self.store_offsets(group, by, offsets, deadline).await?;
            // Record an event too, because the response may be lost and the next poll does not
            // report the gap again.
            self.replicas.remote_tier().add_event("records-missed", message.clone());
        }
        let starts = gaps.iter().map(|(at, gap)| (at.clone(), SeekTo::Offset(gap.end)));
        // Ignore a failed seek, because the next poll then finds the gap again.
        self.seek(group, member, starts.collect()).await.ok();
        let message = format!("{message}; poll again to continue after them");
        Err(Error::new(ErrorKind::OffsetOutOfRange, message))
    }
}

fn describe(gaps: &[(TopicPartition, Range<u64>)]) -> String {
    let named = gaps.iter().take(GAPS_NAMED_MAX);
    let named = named.map(|(at, gap)| format!("offsets {} to {} of {at}", gap.start, gap.end - 1));
    let mut parts: Vec<String> = named.collect();
    if gaps.len() > GAPS_NAMED_MAX {
        parts.push(format!("those of {} more partitions", gaps.len() - GAPS_NAMED_MAX));
    }
    format!("retention or a trim has removed {}", parts.join(", "))
}
