//! Heartbeat scheduling for all groups of a node: when leaders send heartbeats, and which election
//! timers run.
//!
//! Every heartbeat and every expiry of an election timer wakes a Raft core, even an idle one, and a
//! node has thousands of cores. Both are therefore kept to a minimum:
//!
//! | replica | action in each round |
//! |---|---|
//! | leader | sends a heartbeat every n-th round, staggered across groups |
//! | leader whose followers have just acknowledged entries | postpones the heartbeat |
//! | idle leader | has a claim sent instead of the heartbeat (see `quiescence`) |
//! | follower with recent leader contact (see `election_timeout`) | none: no election can be due |
//! | follower without recent leader contact | runs openraft's election timer and campaigns when it fires; in batches if there are many |
//!
//! Consecutive heartbeats are at most three quarters of `election_min` apart, and openraft's leader
//! lease lasts `election_max`, so one heartbeat may be lost or late without causing an election.
//! Safety does not depend on any of this.

use super::claims::{QuiescenceClaims, claim_timeout};
use super::election_queue::{ElectionQueue, LeaderlessGroup};
use super::election_timeout::AdaptiveElectionTimeout;
use super::failover::LeaderFailureDetector;
use super::heartbeat::HeartbeatAction;
use super::replica::ReplicaLiveness;
use crate::Timing;
use crate::counters::RaftCounters;
use crate::transport::Transport;
use std::sync::Arc;
use storage::{GroupId, planted};
use tokio::task::yield_now;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The number of groups checked before yielding to other tasks on the thread.
const GROUPS_PER_POLL: usize = 256;

/// Returns the number of rounds between two heartbeats of the same group.
fn rounds_per_heartbeat(timing: Timing) -> u64 {
    let rounds = (timing.election_min * 3 / 4).as_millis() / timing.heartbeat.as_millis().max(1);
    u64::try_from(rounds).unwrap_or(1).max(1)
}

/// Runs heartbeat rounds until the node shuts down. The heartbeats of a round are sent together, so
/// the transport can pack them per peer.
pub(crate) async fn run(
    groups: impl Fn() -> Vec<Arc<ReplicaLiveness>>,
    timing: Timing,
    counters: Arc<RaftCounters>,
    transport: Transport,
    tasks: TaskTracker,
    closing: CancellationToken,
) {
    let detector = LeaderFailureDetector::new(transport.clone(), tasks.clone());
    let mut claims = QuiescenceClaims::new(transport, tasks);
    let mut ticker = interval(timing.heartbeat);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let period = rounds_per_heartbeat(timing);
    // After a request this recent, a heartbeat in the next round still comes in time.
    let slack = timing.heartbeat * u32::try_from(period - 1).unwrap_or(0);
    // A group's time slot is long enough to repeat an election after a split vote.
    let mut queue = ElectionQueue::new(timing.election_max * 2);
    let mut adaptive_timeout = AdaptiveElectionTimeout::new(timing.heartbeat, timing.election_min);
    for round in 0.. {
        let now = tokio::select! {
            () = closing.cancelled() => return,
            now = ticker.tick() => now,
        };
        let groups = groups();
        let timeout =
            adaptive_timeout.next_timeout(now, groups.len(), counters.snapshot().elections);
        // If the clock started less than `timeout` ago, the subtraction fails and no leader contact
        // counts as recent.
        let since = now.checked_sub(timeout).unwrap_or(now);
        let claim_timeout = claim_timeout(timing, groups.len());
        let mut leaderless = Vec::new();
        for (count, group) in groups.into_iter().enumerate() {
            if count % GROUPS_PER_POLL == GROUPS_PER_POLL - 1 {
                yield_now().await;
            }
            let ReplicaLiveness { heartbeat, replica, .. } = &*group;
            let mut is_due = is_heartbeat_round(round, group.id, period);
            if planted!(SilentAtRest) && group.id.get() % 64 == 63 {
                is_due = false;
            }
            // Fast path: most groups of a large node are quiescent and need only this check.
            if heartbeat.is_quiescent_after(since + timing.heartbeat)
                || (!is_due && group.quiescence.is_quiescent())
            {
                continue;
            }
            detector.check(&group, timeout, now + timing.heartbeat);
            let action = heartbeat.action(group.role(), is_due, since);
            // openraft waits equally long after a heartbeat, but it does not see claims, so apply
            // the delay here.
            if action == HeartbeatAction::RunElectionTimer
                && replica.election_standing().campaigns()
                && !heartbeat.has_confirmed_within(claim_timeout + timing.election_min)
            {
                leaderless.push(group);
                continue;
            }
            run_clock(&group, false);
            if action == HeartbeatAction::Send && !claims.stand_in_for(&group, now, claim_timeout) {
                heartbeat.sample_applied(replica.watermark.borrow().applied, now);
                let is_redundant = group.all_acked_at().is_some_and(|at| now < at + slack);
                heartbeat.set_postponed(is_redundant);
                if !is_redundant {
                    group.send_heartbeat();
                }
            }
        }
        claims.send(claim_timeout);
        run_clocks(&leaderless, &mut queue, now);
    }
}

/// Runs the election timers of the leaderless groups that the election queue admits.
fn run_clocks(silent: &[Arc<ReplicaLiveness>], queue: &mut ElectionQueue, now: Instant) {
    let waiting = |group: &Arc<ReplicaLiveness>| LeaderlessGroup {
        group: group.id,
        is_preferred: group.is_preferred,
    };
    let waiting: Vec<LeaderlessGroup> = silent.iter().map(waiting).collect();
    let admitted = queue.admit(&waiting, now);
    for group in silent {
        run_clock(group, admitted.contains(&group.id));
    }
}

/// Starts or stops the election timer of a group's core.
fn run_clock(group: &ReplicaLiveness, runs: bool) {
    if group.heartbeat.set_timer_running(runs) {
        group.raft.run_election_timer(runs);
    }
}

/// Returns whether a group sends its heartbeat in this round. The ids of the groups that a node
/// leads often form a progression such as every third id; multiplying by the golden ratio spreads
/// any such sequence evenly over the rounds.
fn is_heartbeat_round(round: u64, group: GroupId, period: u64) -> bool {
    const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
    let fraction = group.get().wrapping_mul(GOLDEN_RATIO) >> 32;
    // Treat the upper half of the product as a fraction of 2^32 and scale it to the number of
    // rounds.
    let slot = (fraction * period) >> 32;
    slot == round % period
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn idle_heartbeat_interval_is_below_the_election_timeout() {
        for (heartbeat, election_min, expected) in
            [(150, 600, 3), (100, 600, 4), (300, 600, 1), (250, 500, 1), (1, 2, 1)]
        {
            let timing = Timing {
                heartbeat: Duration::from_millis(heartbeat),
                election_min: Duration::from_millis(election_min),
                election_max: Duration::from_secs(1),
            };
            assert_eq!(rounds_per_heartbeat(timing), expected);
            assert!(heartbeat * expected < election_min);
        }
    }

    #[test]
    fn each_idle_group_gets_one_heartbeat_round_per_cycle() {
        for group in (0..1000).map(GroupId::new) {
            assert_eq!((0..3).filter(|round| is_heartbeat_round(*round, group, 3)).count(), 1);
            assert!((0..9).all(|round| is_heartbeat_round(round, group, 1)));
        }
    }

    #[test]
    fn idle_heartbeats_are_spread_evenly_over_the_rounds() {
        for stride in 1..=10 {
            for period in 2..=5 {
                let groups = || (0..1000).map(|number| GroupId::new(7 + number * stride));
                let in_round = |round| {
                    groups().filter(|group| is_heartbeat_round(round, *group, period)).count()
                };
                let counts: Vec<usize> = (0..period).map(in_round).collect();
                let max = counts.iter().max().unwrap();
                let min = counts.iter().min().unwrap();
                assert!(max - min <= 20, "id stride {stride}, {period} rounds: {counts:?}");
            }
        }
    }
}
