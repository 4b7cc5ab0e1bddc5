//! Heartbeat scheduling for all groups of a node: when leaders send heartbeats, and which election timers run.
//!
//! Every heartbeat and every tick of openraft's timer wakes a Raft core, even an idle one, and a node has thousands of
//! cores. Both are therefore kept to a minimum:
//!
//! | replica | action in each round |
//! |---|---|
//! | leader | sends a heartbeat every n-th round, staggered across groups |
//! | idle leader | has a claim sent instead of the heartbeat (see `quiescence`) |
//! | follower with recent leader contact (see `patience`) | none: no election can be due |
//! | follower without recent leader contact | runs openraft's election timer and campaigns when it fires; in batches if there are many |
//!
//! Consecutive heartbeats are at most three quarters of `election_min` apart, and openraft's leader lease lasts
//! `election_max`, so one heartbeat may be lost or late without causing an election. Safety does not depend on any of
//! this.

use crate::counters::RaftCounters;
use crate::election_queue::{ElectionQueue, LeaderlessGroup};
use crate::election_timeout::AdaptiveElectionTimeout;
use crate::failover::LeaderFailureDetector;
use crate::group::Inner;
use crate::quiescence::QuiescenceClaims;
use crate::transport::Transport;
use crate::{Group, Role, Timing};
use futures::future::FutureExt;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use storage::{GroupId, Index, Term, planted};
use tokio::task::{coop, yield_now};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The number of groups checked before yielding to other tasks on the thread.
const GROUPS_PER_POLL: usize = 256;

/// An in-sync follower must have every entry that was committed this long ago. Sampling stretches this to at most twice
/// as long.
const SETTLED_AFTER: Duration = Duration::from_secs(2);

/// The heartbeat and election timer state of one group.
#[derive(Debug, Default)]
pub(crate) struct Heartbeat(Mutex<ElectionTimerState>);

#[derive(Debug, Default)]
struct ElectionTimerState {
    /// The time of the last contact with the leader.
    heard: Option<Instant>,
    /// The time until which this replica of a new group defers to the preferred leader.
    waits_until: Option<Instant>,
    /// When this replica last confirmed a quiescence claim. Cleared by a Raft message from the leader, or when the
    /// replica abandons that leader.
    confirmed: Option<Instant>,
    /// Two samples of the applied index: `settled` is the older one, `settling` the more recent.
    settled: Option<Index>,
    settling: Option<(Instant, Index)>,
    /// The start of the leader silence for which a failover check has been scheduled.
    doubted: Option<Instant>,
    /// The term whose leader requested a leadership transfer to this replica.
    asked_in: Option<Term>,
    /// Whether the core's election timer is running.
    clock_runs: bool,
}

/// The action that a group takes in a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HeartbeatAction {
    Beat,
    Rest,
    RunClock,
}

impl Heartbeat {
    /// Creates the state of a replica that does not campaign for `time`, unless its group elects a leader and then
    /// loses it.
    pub(crate) fn waiting(time: Duration) -> Self {
        let waits_until = Some(Instant::now() + time);
        Self(Mutex::new(ElectionTimerState { waits_until, ..ElectionTimerState::default() }))
    }

    /// Records a message from a leader that this replica accepted.
    pub(crate) fn hear(&self) {
        let mut signs = self.signs();
        (signs.heard, signs.confirmed) = (Some(Instant::now()), None);
    }

    /// Records that this replica confirmed a claim of its quiescent leader.
    pub(crate) fn confirm(&self, now: Instant) {
        let mut signs = self.signs();
        (signs.heard, signs.confirmed) = (Some(now), Some(now));
    }

    /// Returns whether this replica confirmed a claim within `time` and has not retracted it.
    pub(crate) fn has_confirmed_within(&self, time: Duration) -> bool {
        self.signs().confirmed.is_some_and(|confirmed| confirmed.elapsed() < time)
    }

    /// Retracts the last confirmation, because this replica no longer supports that leader.
    pub(crate) fn retract(&self) {
        self.signs().confirmed = None;
    }

    /// Returns the time of the last contact with the leader.
    pub(crate) fn heard(&self) -> Option<Instant> {
        self.signs().heard
    }

    /// Marks the leader silence that began at `since` as handled. Returns whether it was not marked before.
    pub(crate) fn doubt(&self, since: Instant) -> bool {
        self.signs().doubted.replace(since) != Some(since)
    }

    /// Records that the leader of `term` requested a leadership transfer to this replica.
    pub(crate) fn ask_to_lead(&self, term: Term) {
        self.signs().asked_in = Some(term);
    }

    /// Returns whether this replica's campaign in `term` was caused by a leadership transfer.
    pub(crate) fn was_asked_to_lead(&self, term: Term) -> bool {
        self.signs().asked_in.is_some_and(|asked| asked.get() + 1 == term.get())
    }

    /// Returns whether the last contact with the leader was within `time`.
    pub(crate) fn heard_within(&self, time: Duration) -> bool {
        self.heard().is_some_and(|heard| heard.elapsed() < time)
    }

    /// Returns the most recent sample of the applied index that is at least [`SETTLED_AFTER`] old.
    pub(crate) fn settled(&self) -> Option<Index> {
        self.signs().settled
    }

    /// Returns whether this replica confirmed a claim of its quiescent leader after `moment` and so has nothing to do.
    fn rests_beyond(&self, moment: Instant) -> bool {
        let signs = self.signs();
        !signs.clock_runs && signs.confirmed > Some(moment)
    }

    fn act(&self, role: Role, is_turn: bool, since: Instant) -> HeartbeatAction {
        let signs = self.signs();
        match role {
            Role::Leading { .. } | Role::Taking { .. } if is_turn => HeartbeatAction::Beat,
            Role::Leading { .. } | Role::Taking { .. } => HeartbeatAction::Rest,
            Role::Following { .. } | Role::Electing { .. } => match signs.heard {
                Some(heard) if heard >= since => HeartbeatAction::Rest,
                None if signs.waits_until.is_some_and(|until| until > Instant::now()) => {
                    HeartbeatAction::Rest
                }
                Some(_) | None => HeartbeatAction::RunClock,
            },
        }
    }

    /// Samples the applied index for [`Heartbeat::settled`].
    fn settle(&self, applied: Option<Index>, now: Instant) {
        let mut signs = self.signs();
        let Some(applied) = applied else { return };
        match signs.settling {
            Some((since, _)) if now.duration_since(since) < SETTLED_AFTER => {}
            earlier => {
                signs.settled = earlier.map(|(_, index)| index);
                signs.settling = Some((now, applied));
            }
        }
    }

    fn signs(&self) -> std::sync::MutexGuard<'_, ElectionTimerState> {
        self.0.lock().expect("nothing panics under this lock")
    }
}

/// Triggers a heartbeat round on a group's core without waiting. If the core's queue is full, the round is dropped and
/// counted.
///
/// The send bypasses tokio's cooperative budget. Under that budget, only the first 128 sends in one poll of a task
/// succeed, and the heartbeats of all later groups would be lost.
pub(crate) fn beat(group: &Inner) {
    let asking = group.raft.call(|raft| async move { raft.trigger().heartbeat().await });
    match coop::unconstrained(asking).now_or_never() {
        Some(Ok(())) => group.tally.heartbeats.add_one(),
        Some(Err(_stopped)) => {}
        None => group.tally.heartbeats_dropped.add_one(),
    }
}

/// Marks a leader's group as active. If it was quiescent, heartbeats resume immediately.
pub(crate) fn wake(group: &Inner) {
    if group.quiescence.end() {
        beat(group);
    }
}

/// Returns the number of rounds between two heartbeats of the same group.
fn rounds_at_rest(timing: Timing) -> u64 {
    let rounds = (timing.election_min * 3 / 4).as_millis() / timing.heartbeat.as_millis().max(1);
    u64::try_from(rounds).unwrap_or(1).max(1)
}

/// Runs heartbeat rounds until the node shuts down. The heartbeats of a round are sent together, so the transport can
/// pack them per peer.
pub(crate) async fn run(
    groups: impl Fn() -> Vec<Group>,
    timing: Timing,
    tally: Arc<RaftCounters>,
    (transport, tasks): (Transport, TaskTracker),
    closing: CancellationToken,
) {
    let silences = LeaderFailureDetector::new(transport.clone(), tasks.clone());
    let mut claims = QuiescenceClaims::new(transport, tasks);
    let mut rounds = interval(timing.heartbeat);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let at_rest = rounds_at_rest(timing);
    // Long enough to repeat an election after a split vote.
    let mut queue = ElectionQueue::new(timing.election_max * 2);
    let mut patience = AdaptiveElectionTimeout::new(timing.heartbeat, timing.election_min);
    for round in 0.. {
        let now = tokio::select! {
            () = closing.cancelled() => return,
            now = rounds.tick() => now,
        };
        let groups = groups();
        let silence = patience.silence(now, groups.len(), tally.read().elections);
        // If the clock started less than `silence` ago, the subtraction fails and no leader contact counts as recent.
        let since = now.checked_sub(silence).unwrap_or(now);
        let mut silent = Vec::new();
        for (count, group) in groups.into_iter().enumerate() {
            if count % GROUPS_PER_POLL == GROUPS_PER_POLL - 1 {
                yield_now().await;
            }
            let Inner { heartbeat, replica, .. } = &*group.inner;
            let is_turn = is_turn(round, group.id(), at_rest)
                && !(planted!(SilentAtRest) && group.id().get() % 64 == 63);
            // Fast path: most groups of a large node are quiescent and need only this check.
            if heartbeat.rests_beyond(since + timing.heartbeat)
                || (!is_turn && group.is_quiescent())
            {
                continue;
            }
            silences.look(&group, silence, now + timing.heartbeat);
            let act = heartbeat.act(group.role(), is_turn, since);
            // openraft waits equally long after a heartbeat, but it does not see claims, so apply the delay here.
            if act == HeartbeatAction::RunClock
                && !heartbeat.has_confirmed_within(timing.election_max + timing.election_min)
            {
                silent.push(group);
                continue;
            }
            run_clock(&group.inner, false);
            if act == HeartbeatAction::Beat && !claims.stand_in_for(&group, now) {
                heartbeat.settle(replica.watermark.borrow().applied, now);
                beat(&group.inner);
            }
        }
        claims.send(timing.election_max);
        run_clocks(&silent, &mut queue, now);
    }
}

/// Runs the election timers of the leaderless groups that the election queue admits.
fn run_clocks(silent: &[Group], queue: &mut ElectionQueue, now: Instant) {
    let waiting =
        |group: &Group| LeaderlessGroup { group: group.id(), is_ours: group.inner.is_preferred };
    let waiting: Vec<LeaderlessGroup> = silent.iter().map(waiting).collect();
    let standing = queue.admit(&waiting, now);
    for group in silent {
        run_clock(&group.inner, standing.contains(&group.id()));
    }
}

/// Starts or stops the election timer of a group's core.
fn run_clock(group: &Inner, runs: bool) {
    if std::mem::replace(&mut group.heartbeat.signs().clock_runs, runs) != runs {
        group.raft.tick(runs);
    }
}

/// Returns whether a group sends its heartbeat in this round. The ids of the groups that a node leads often form a
/// progression such as every third id; multiplying by the golden ratio spreads any such sequence evenly over the
/// rounds.
fn is_turn(round: u64, group: GroupId, at_rest: u64) -> bool {
    const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
    let place = group.get().wrapping_mul(GOLDEN_RATIO) >> 32;
    // Treat the upper half of the product as a fraction of 2^32 and scale it to the number of rounds.
    let turn = (place * at_rest) >> 32;
    turn == round % at_rest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;

    const TERM: Term = Term::new(3);
    const LEADS: Role = Role::Leading { term: TERM };
    const FOLLOWS: Role = Role::Following { term: TERM, leader: Some(NodeId(2)) };

    #[test]
    fn leader_sends_heartbeats_only_in_its_scheduled_round() {
        let (heartbeat, now) = (Heartbeat::default(), Instant::now());
        for role in [LEADS, Role::Taking { term: TERM }] {
            assert_eq!(heartbeat.act(role, false, now), HeartbeatAction::Rest);
            assert_eq!(heartbeat.act(role, true, now), HeartbeatAction::Beat);
        }
    }

    #[test]
    fn follower_election_timer_runs_unless_a_heartbeat_arrived() {
        let heartbeat = Heartbeat::default();
        let before = Instant::now();
        for role in [FOLLOWS, Role::Electing { term: TERM }] {
            assert_eq!(heartbeat.act(role, true, before), HeartbeatAction::RunClock);
        }
        heartbeat.hear();
        assert_eq!(heartbeat.act(FOLLOWS, true, before), HeartbeatAction::Rest);
        let later = Instant::now() + Duration::from_millis(1);
        assert_eq!(heartbeat.act(FOLLOWS, true, later), HeartbeatAction::RunClock);
    }

    #[test]
    fn new_group_replica_delays_its_election_for_the_preferred_leader() {
        let now = Instant::now();
        let act = |heartbeat: &Heartbeat| heartbeat.act(FOLLOWS, true, now);
        assert_eq!(act(&Heartbeat::waiting(Duration::ZERO)), HeartbeatAction::RunClock);
        let waiting = Heartbeat::waiting(Duration::from_hours(1));
        assert_eq!(act(&waiting), HeartbeatAction::Rest);
        waiting.hear();
        let later = Instant::now() + Duration::from_millis(1);
        assert_eq!(
            waiting.act(FOLLOWS, true, later),
            HeartbeatAction::RunClock,
            "the group lost its leader"
        );
    }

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
            assert_eq!(rounds_at_rest(timing), expected);
            assert!(heartbeat * expected < election_min);
        }
    }

    #[test]
    fn each_idle_group_gets_one_heartbeat_round_per_cycle() {
        for group in (0..1000).map(GroupId::new) {
            assert_eq!((0..3).filter(|round| is_turn(*round, group, 3)).count(), 1);
            assert!((0..9).all(|round| is_turn(round, group, 1)));
        }
    }

    #[test]
    fn idle_heartbeats_are_spread_evenly_over_the_rounds() {
        for every in 1..=10 {
            for at_rest in 2..=5 {
                let led = || (0..1000).map(|place| GroupId::new(7 + place * every));
                let in_round =
                    |round| led().filter(|group| is_turn(round, *group, at_rest)).count();
                let counts: Vec<usize> = (0..at_rest).map(in_round).collect();
                let (most, least) = (counts.iter().max().unwrap(), counts.iter().min().unwrap());
                assert!(most - least <= 20, "id stride {every}, {at_rest} rounds: {counts:?}");
            }
        }
    }

    #[test]
    fn applied_index_becomes_settled_after_a_delay() {
        let (heartbeat, start) = (Heartbeat::default(), Instant::now());
        let at = |count: u32| start + SETTLED_AFTER * count;
        heartbeat.settle(Some(Index::new(7)), at(0));
        assert_eq!(heartbeat.settled(), None);
        heartbeat.settle(Some(Index::new(8)), at(0) + SETTLED_AFTER / 2);
        heartbeat.settle(Some(Index::new(9)), at(1));
        assert_eq!(heartbeat.settled(), Some(Index::new(7)));
        heartbeat.settle(Some(Index::new(9)), at(2));
        assert_eq!(heartbeat.settled(), Some(Index::new(9)));
    }
}
