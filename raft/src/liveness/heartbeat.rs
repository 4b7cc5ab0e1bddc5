//! The per-replica state behind heartbeat scheduling: when the leader was last heard, and whether the election timer
//! runs. `ticker` acts on it in each round.

use crate::Role;
use std::sync::Mutex;
use std::time::Duration;
use storage::{Index, Term};
use tokio::time::Instant;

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
pub(super) enum HeartbeatAction {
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
    pub(super) fn rests_beyond(&self, moment: Instant) -> bool {
        let signs = self.signs();
        !signs.clock_runs && signs.confirmed > Some(moment)
    }

    pub(super) fn act(&self, role: Role, is_turn: bool, since: Instant) -> HeartbeatAction {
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
    pub(super) fn settle(&self, applied: Option<Index>, now: Instant) {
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

    /// Records whether the core's election timer runs. Returns whether that is a change.
    pub(super) fn set_timer_running(&self, running: bool) -> bool {
        std::mem::replace(&mut self.signs().clock_runs, running) != running
    }

    fn signs(&self) -> std::sync::MutexGuard<'_, ElectionTimerState> {
        self.0.lock().expect("nothing panics under this lock")
    }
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
