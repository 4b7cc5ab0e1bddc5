//! Proposals that record the stages in which they wait.

use super::{CURRENT, Stage, record_current};
use raft::{Condition, Group, NodeId, NotAppended, Ordered, Outcome, Proposal, Queued, Timeline};
use std::sync::Arc;
use std::time::Instant;

/// A proposal in progress. It records its parts on drop, so they are recorded even if the caller is
/// cancelled.
pub struct TimedProposal {
    group: Group,
    proposed_at: Instant,
    /// `None` until the proposal is admitted.
    queued: Option<Queued>,
    is_recorded: bool,
}

impl TimedProposal {
    /// Returns the proposal in the inbox of its group.
    pub fn queued(&self) -> &Queued {
        self.queued.as_ref().expect("only an admitted proposal is returned")
    }

    /// Leaves the parts of all `proposals` unrecorded, except those of the one that took longest.
    /// The others are not on the critical path of their request, which may have hundreds.
    pub fn record_only_slowest<'a>(proposals: impl Iterator<Item = &'a mut Self>) {
        let committed_at = proposals.map(|proposal| {
            proposal.is_recorded = false;
            (proposal.queued().timeline().committed, proposal)
        });
        if let Some((_, slowest)) = committed_at.max_by_key(|(at, _)| (at.is_none(), *at)) {
            slowest.is_recorded = true;
        }
    }
}

impl Drop for TimedProposal {
    fn drop(&mut self) {
        if !self.is_recorded {
            return;
        }
        let timeline = self.queued.as_ref().map_or_default(Queued::timeline);
        let (mut started, ended) = (self.proposed_at, Instant::now());
        // A held proposal waits for whatever delays the round ahead of it.
        if let Some(ahead) = self.queued.as_ref().and_then(Queued::timeline_ahead) {
            let released =
                ahead.committed.unwrap_or(ended).min(timeline.submitted.unwrap_or(ended));
            record(&self.group, ahead, started, released);
            started = started.max(released);
        }
        record(&self.group, timeline, started, ended);
    }
}

fn record(group: &Group, timeline: Timeline, started: Instant, ended: Instant) {
    for (stage, started, ended) in parts_of(timeline, started, ended) {
        let peer = if stage != Stage::Replicate {
            None
        } else if timeline.committed.is_some() {
            timeline.follower
        } else {
            missing_follower(group)
        };
        record_current(stage, Some(group.id()), peer, started, ended);
    }
}

/// Returns the voting follower that is furthest behind, which is the likeliest reason for a missing
/// quorum.
fn missing_follower(group: &Group) -> Option<NodeId> {
    let voters = group.replicas()?.into_iter().filter(|follower| follower.voter);
    // A follower that has just stopped still counts as in sync.
    let missing = voters.min_by_key(|follower| (follower.in_sync, follower.matching));
    missing.map(|follower| follower.member.node)
}

/// Adds a proposal to the inbox of its group; see [`Group::enqueue_if`].
pub(crate) async fn enqueue(
    group: &Group,
    proposal: Proposal,
    condition: Option<Arc<dyn Condition>>,
    ordered: Option<Ordered>,
    deadline: tokio::time::Instant,
) -> Result<TimedProposal, NotAppended> {
    let followers =
        CURRENT.try_with(|stages| stages.sampled_trace()?.followers.clone()).ok().flatten();
    let proposed_at = Instant::now();
    let mut timed =
        TimedProposal { group: group.clone(), proposed_at, queued: None, is_recorded: true };
    timed.queued = Some(group.enqueue_if(proposal, condition, ordered, followers, deadline).await?);
    Ok(timed)
}

/// Submits a proposal to a group and records the stages that it waits in.
pub async fn propose(
    group: &Group,
    proposal: Proposal,
    ordered: Option<Ordered>,
    deadline: tokio::time::Instant,
) -> Outcome {
    match enqueue(group, proposal, None, ordered, deadline).await {
        Ok(timed) => timed.queued().wait(deadline).await,
        Err(reason) => Outcome::NotAppended(reason),
    }
}

/// Splits a proposal's timeline into stages. The leader replicates while its own disk flushes, so a
/// quorum can form without the leader. In that case the time is attributed only to replication.
fn parts_of(
    timeline: Timeline,
    proposed_at: Instant,
    ended: Instant,
) -> impl Iterator<Item = (Stage, Instant, Instant)> {
    let Timeline { submitted, flushed, committed, follower: _ } = timeline;
    let submitted_at = submitted.unwrap_or(ended);
    let committed_at = committed.unwrap_or(ended);
    let flushed = match flushed {
        Some(flushed) if flushed <= committed_at => flushed,
        Some(_) => submitted_at,
        None if committed.is_some() => submitted_at,
        None => committed_at,
    };
    let parts = [
        (Stage::Turn, proposed_at, submitted_at),
        (Stage::Log, submitted_at, flushed),
        (Stage::Replicate, flushed, committed_at),
        (Stage::Apply, committed_at, ended),
    ];
    let within = move |(stage, from, to): (Stage, Instant, Instant)| {
        (stage, from.max(proposed_at), to.min(ended))
    };
    parts.into_iter().map(within).filter(|(_, started, ended)| started < ended)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// Returns the parts of a proposal that started at 0 ms and ended at 100 ms.
    fn split(submitted: u64, flushed: Option<u64>, committed: Option<u64>) -> Vec<(Stage, u64)> {
        let proposed_at = Instant::now();
        let at = |ms: u64| proposed_at + Duration::from_millis(ms);
        let timeline = Timeline {
            submitted: Some(at(submitted)),
            flushed: flushed.map(at),
            committed: committed.map(at),
            follower: None,
        };
        let parts = parts_of(timeline, proposed_at, at(100));
        let millis =
            |started: Instant, ended: Instant| (ended - started).as_millis().try_into().unwrap();
        parts.map(|(stage, started, ended)| (stage, millis(started, ended))).collect()
    }

    #[test]
    fn proposal_latency_is_attributed_to_the_stage_that_finished_last() {
        use Stage::{Apply, Log, Replicate, Turn};
        let typical = split(10, Some(30), Some(90));
        assert_eq!(typical, [(Turn, 10), (Log, 20), (Replicate, 60), (Apply, 10)]);
        // A quorum had the entry before the leader flushed it, so the flush does not count.
        assert_eq!(split(0, Some(95), Some(90)), [(Replicate, 90), (Apply, 10)]);
        assert_eq!(split(0, None, Some(100)), [(Replicate, 100)]);
        // The deadline passed because the disk or the followers stalled.
        assert_eq!(split(0, None, None), [(Log, 100)]);
        assert_eq!(split(0, Some(5), None), [(Log, 5), (Replicate, 95)]);
        let mut unsubmitted = parts_of(Timeline::default(), Instant::now(), Instant::now());
        assert!(unsubmitted.all(|(stage, ..)| stage == Turn));
    }
}
