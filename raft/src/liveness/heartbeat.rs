//! The per-replica state behind heartbeat scheduling: when the leader was last heard, and whether
//! the election timer runs. `ticker` acts on it in each round.

use crate::Role;
use std::sync::Mutex;
use std::time::Duration;
use storage::{Index, Term};
use tokio::time::Instant;

/// An in-sync follower must have every entry that was committed this long ago. Sampling stretches
/// this to at most twice as long.
const SETTLED_AFTER: Duration = Duration::from_secs(2);

/// The heartbeat and election timer state of one group.
#[derive(Debug, Default)]
pub(crate) struct Heartbeat(Mutex<ElectionTimerState>);

#[derive(Debug, Default)]
struct ElectionTimerState {
    /// The time of the last contact with the leader.
    last_contact: Option<Instant>,
    /// The time until which this replica of a new group defers to the preferred leader.
    deferred_until: Option<Instant>,
    /// When this replica last confirmed a quiescence claim. Cleared by a Raft message from the
    /// leader, or when the replica abandons that leader.
    confirmed_at: Option<Instant>,
    /// Two samples of the applied index: `settled` is the older one, `latest_sample` the more
    /// recent.
    settled: Option<Index>,
    latest_sample: Option<(Instant, Index)>,
    /// The start of the leader silence for which a failover check has been scheduled.
    suspected_since: Option<Instant>,
    /// The term whose leader requested a leadership transfer to this replica.
    transfer_term: Option<Term>,
    /// Whether a heartbeat was skipped, so that each round must decide about it again.
    is_postponed: bool,
    /// Whether the core's election timer is running.
    timer_running: bool,
}

/// The action that a group takes in a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HeartbeatAction {
    Send,
    Skip,
    RunElectionTimer,
}

impl Heartbeat {
    /// Creates the state of a replica that does not campaign for `delay`, unless its group elects a
    /// leader and then loses it.
    pub(crate) fn deferred(delay: Duration) -> Self {
        let waits_until = Some(Instant::now() + delay);
        Self(Mutex::new(ElectionTimerState {
            deferred_until: waits_until,
            ..ElectionTimerState::default()
        }))
    }

    /// Records a message from a leader that this replica accepted.
    pub(crate) fn record_contact(&self) {
        let mut state = self.state();
        state.last_contact = Some(Instant::now());
        state.confirmed_at = None;
    }

    /// Records that this replica confirmed a claim of its quiescent leader.
    pub(crate) fn confirm(&self, now: Instant) {
        let mut state = self.state();
        state.last_contact = Some(now);
        state.confirmed_at = Some(now);
    }

    /// Returns whether this replica confirmed a claim within `window` and has not retracted it.
    pub(crate) fn has_confirmed_within(&self, window: Duration) -> bool {
        self.state().confirmed_at.is_some_and(|confirmed| confirmed.elapsed() < window)
    }

    /// Retracts the last confirmation, because this replica no longer supports that leader.
    pub(crate) fn retract(&self) {
        self.state().confirmed_at = None;
    }

    /// Returns the time of the last contact with the leader.
    pub(crate) fn last_contact(&self) -> Option<Instant> {
        self.state().last_contact
    }

    /// Marks the leader silence that began at `since` as handled. Returns whether it was not marked
    /// before.
    pub(crate) fn mark_suspected(&self, since: Instant) -> bool {
        self.state().suspected_since.replace(since) != Some(since)
    }

    /// Records that the leader of `term` requested a leadership transfer to this replica.
    pub(crate) fn record_transfer_request(&self, term: Term) {
        self.state().transfer_term = Some(term);
    }

    /// Returns whether this replica's campaign in `term` was caused by a leadership transfer.
    pub(crate) fn is_transfer_election(&self, term: Term) -> bool {
        self.state().transfer_term.is_some_and(|requested| requested.get() + 1 == term.get())
    }

    /// Returns whether the last contact with the leader was within `window`.
    pub(crate) fn has_contact_within(&self, window: Duration) -> bool {
        self.last_contact().is_some_and(|contact| contact.elapsed() < window)
    }

    /// Returns the most recent sample of the applied index that is at least [`SETTLED_AFTER`] old.
    pub(crate) fn settled(&self) -> Option<Index> {
        self.state().settled
    }

    /// Returns whether this replica confirmed a claim of its quiescent leader after `cutoff` and so
    /// has nothing to do.
    pub(super) fn is_quiescent_after(&self, cutoff: Instant) -> bool {
        let state = self.state();
        !state.timer_running && state.confirmed_at > Some(cutoff)
    }

    pub(super) fn action(&self, role: Role, is_due: bool, since: Instant) -> HeartbeatAction {
        let state = self.state();
        match role {
            Role::Leading { .. } | Role::Taking { .. } if is_due || state.is_postponed => {
                HeartbeatAction::Send
            }
            Role::Leading { .. } | Role::Taking { .. } => HeartbeatAction::Skip,
            Role::Following { .. } | Role::Electing { .. } => match state.last_contact {
                Some(contact) if contact >= since => HeartbeatAction::Skip,
                None if state.deferred_until.is_some_and(|until| until > Instant::now()) => {
                    HeartbeatAction::Skip
                }
                Some(_) | None => HeartbeatAction::RunElectionTimer,
            },
        }
    }

    pub(super) fn set_postponed(&self, is_postponed: bool) {
        self.state().is_postponed = is_postponed;
    }

    /// Samples the applied index for [`Heartbeat::settled`].
    pub(super) fn sample_applied(&self, applied: Option<Index>, now: Instant) {
        let mut state = self.state();
        let Some(applied) = applied else { return };
        match state.latest_sample {
            Some((since, _)) if now.duration_since(since) < SETTLED_AFTER => {}
            previous => {
                state.settled = previous.map(|(_, index)| index);
                state.latest_sample = Some((now, applied));
            }
        }
    }

    /// Records whether the core's election timer runs. Returns whether that is a change.
    pub(super) fn set_timer_running(&self, running: bool) -> bool {
        std::mem::replace(&mut self.state().timer_running, running) != running
    }

    fn state(&self) -> std::sync::MutexGuard<'_, ElectionTimerState> {
        self.0.lock().expect("nothing panics under this lock")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;

    const TERM: Term = Term::new(3);
    const LEADER: Role = Role::Leading { term: TERM };
    const FOLLOWER: Role = Role::Following { term: TERM, leader: Some(NodeId(2)) };

    #[test]
    fn leader_sends_heartbeats_only_in_its_scheduled_round() {
        let heartbeat = Heartbeat::default();
        let now = Instant::now();
        for role in [LEADER, Role::Taking { term: TERM }] {
            assert_eq!(heartbeat.action(role, false, now), HeartbeatAction::Skip);
            assert_eq!(heartbeat.action(role, true, now), HeartbeatAction::Send);
        }
    }

    #[test]
    fn follower_election_timer_runs_unless_a_heartbeat_arrived() {
        let heartbeat = Heartbeat::default();
        let before = Instant::now();
        for role in [FOLLOWER, Role::Electing { term: TERM }] {
            assert_eq!(heartbeat.action(role, true, before), HeartbeatAction::RunElectionTimer);
        }
        heartbeat.record_contact();
        assert_eq!(heartbeat.action(FOLLOWER, true, before), HeartbeatAction::Skip);
        let later = Instant::now() + Duration::from_millis(1);
        assert_eq!(heartbeat.action(FOLLOWER, true, later), HeartbeatAction::RunElectionTimer);
    }

    #[test]
    fn new_group_replica_delays_its_election_for_the_preferred_leader() {
        let now = Instant::now();
        let action = |heartbeat: &Heartbeat| heartbeat.action(FOLLOWER, true, now);
        assert_eq!(action(&Heartbeat::deferred(Duration::ZERO)), HeartbeatAction::RunElectionTimer);
        let deferred = Heartbeat::deferred(Duration::from_hours(1));
        assert_eq!(action(&deferred), HeartbeatAction::Skip);
        deferred.record_contact();
        let later = Instant::now() + Duration::from_millis(1);
        assert_eq!(
            deferred.action(FOLLOWER, true, later),
            HeartbeatAction::RunElectionTimer,
            "the group lost its leader"
        );
    }

    #[test]
    fn applied_index_becomes_settled_after_a_delay() {
        let heartbeat = Heartbeat::default();
        let start = Instant::now();
        let at = |count: u32| start + SETTLED_AFTER * count;
        heartbeat.sample_applied(Some(Index::new(7)), at(0));
        assert_eq!(heartbeat.settled(), None);
        heartbeat.sample_applied(Some(Index::new(8)), at(0) + SETTLED_AFTER / 2);
        heartbeat.sample_applied(Some(Index::new(9)), at(1));
        assert_eq!(heartbeat.settled(), Some(Index::new(7)));
        heartbeat.sample_applied(Some(Index::new(9)), at(2));
        assert_eq!(heartbeat.settled(), Some(Index::new(9)));
    }
}
