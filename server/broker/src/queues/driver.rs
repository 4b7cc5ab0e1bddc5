//! The task of a queue's leader in one partition. It replicates one update at a time, so all
//! requests that arrive meanwhile share the next one. An idle queue proposes nothing, so that its
//! partition can become quiescent.

use super::Queues;
use super::leader::QueueLeader;
use raft::{Offset, Ordered, Outcome, Proposal, ProposalObserver, Role};
use server_core::partition::encode_queue_command;
use server_core::queue::QueueCommand;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The time after which an update is proposed again. It is long, because each attempt may add an
/// entry to the log.
const PROPOSAL_TIMEOUT: Duration = Duration::from_mins(1);
/// The delay after a failed proposal.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

impl Queues {
    /// Runs a leader until its term or its cursor ends.
    pub(super) async fn drive(self: Arc<Self>, leader: Arc<QueueLeader>) {
        let _close = leader.closed.drop_guard_ref();
        let mut roles = leader.replica.watch_role();
        let work = async {
            // Drop old cursors first, which bounds the number of cursors in the partition's
            // checkpoint.
            Box::pin(self.drop_old_cursors(&leader.replica)).await;
            tokio::join!(
                replicate(&leader),
                self.write_dead_letters(&leader),
                self.keep_schedule(&leader),
                self.keep_counting_expired(&leader)
            );
        };
        tokio::select! {
            biased;
            _ = roles.wait_for(|role| *role != Role::Leading { term: leader.term }) => {}
            () = leader.closed.cancelled() => {}
            () = work => {}
        }
    }
}

async fn replicate(leader: &QueueLeader) {
    loop {
        let next_timer = leader.update(|dispatcher, _| dispatcher.next_timer_ms());
        if let Some((number, command)) = take_update(leader) {
            Box::pin(propose(leader, command)).await;
            leader.committed.send_replace(number);
        } else if let Some(at_ms) = next_timer {
            drop(timeout(leader.time_until(at_ms), leader.changed.notified()).await);
        } else {
            leader.changed.notified().await;
        }
        // Yield, so that requests that are ready to run add their changes to the next update.
        tokio::task::yield_now().await;
    }
}

/// Returns the next update and its number, if one is needed.
fn take_update(leader: &QueueLeader) -> Option<(u64, QueueCommand)> {
    let mut state = leader.state.lock();
    if state.awaited <= state.taken && !state.dispatcher.has_changes() {
        return None;
    }
    if state.dispatcher.dying().next().is_some() {
        leader.has_dying.notify_one();
    }
    state.taken += 1;
    Some((state.taken, state.dispatcher.take_update(leader.cursor)))
}

/// Proposes an update until it is committed. Later updates build on it, so it can be neither
/// skipped nor appended in another term.
async fn propose(leader: &QueueLeader, command: QueueCommand) {
    let proposal = Proposal::command(encode_queue_command(command));
    loop {
        let ordered = Ordered { term: leader.term, observer: Arc::new(Unobserved) };
        let deadline = Instant::now() + PROPOSAL_TIMEOUT;
        if let Outcome::Appended(_) =
            leader.replica.propose_ordered(proposal.clone(), ordered, deadline).await
        {
            return;
        }
        sleep(RETRY_BACKOFF).await;
    }
}

struct Unobserved;

impl ProposalObserver for Unobserved {
    fn submitted(&self) {}

    fn placed(&self, _base_offset: Offset) {}
}
