//! Passes proposals to the Raft core, at once or with the node's next [wave](crate::pacer).

use super::state::Inner;
use crate::NotAppended;
use crate::adapter::handle::Submission;
use crate::pacer::{NextWave, Pacing};
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

/// The largest batch that is paced. A producer gets one paced batch into each wave, so the full
/// batches of a producer with a backlog must not wait.
const PACED_BYTES_MAX: usize = 4 << 10;

/// Submits a proposal, after which it cannot be withdrawn. After an error, it is definitely not in
/// the log.
pub(super) async fn submit(
    group: &Arc<Inner>,
    mut submission: Submission,
    may_be_paced: bool,
    deadline: Instant,
) -> Result<(), NotAppended> {
    // A larger window means that rounds spend their time on the network, where waiting for one
    // would save nothing.
    let is_paced = may_be_paced
        && submission.data.payload.len() <= PACED_BYTES_MAX
        && (group.replica.window().requests == 1 || group.paced.is_forced());
    if is_paced {
        match group.paced.offer(submission) {
            Pacing::Now(returned, round) => {
                submission = returned;
                submission.completion.round = Some(round);
            }
            Pacing::FirstHeld(wave) => {
                // A separate task submits the held proposals, because any of their proposers may be
                // cancelled.
                group.tasks.spawn(submit_held(Arc::clone(group), wave));
                return Ok(());
            }
            Pacing::Held => return Ok(()),
        }
    }
    match timeout_at(deadline, group.raft.submit(submission)).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_fatal)) => Err(group.stop_reason()),
        // The core's queue stayed full, so the core never saw the proposal.
        Err(_elapsed) => Err(NotAppended::Busy),
    }
}

/// Submits the held proposals back to back, so that the core appends them in one step.
async fn submit_held(group: Arc<Inner>, wave: NextWave) {
    let (submissions, round) = group.paced.take_at(wave, &group.closing).await;
    for mut submission in submissions {
        group.counters.paced_proposals.increment();
        submission.completion.round.clone_from(&round);
        // If the core has stopped, the proposer sees its completion dropped.
        drop(group.raft.submit(submission).await);
    }
}
