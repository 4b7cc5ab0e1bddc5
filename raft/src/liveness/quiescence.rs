//! Quiescence: an idle group exchanges no Raft messages, as in CockroachDB and TiKV.
//!
//! A heartbeat wakes the cores of all replicas and costs almost as much as a record. Instead, a
//! node sends each peer one message with a claim for each of its idle groups (see `claims`). The
//! peer checks the claims against its replicas without waking any core.
//!
//! ```text
//!           idle for IDLE_AFTER, all entries applied, a quorum responds
//!   awake ───────────────────────────────────────────────────────────────▶ quiescent
//!         ◀───────────────────────────────────────────────────────────────
//!           a write, a read, a membership or leader change; a follower disputes a claim; no quorum
//!           confirms
//! ```
//!
//! Safety does not depend on quiescence. A confirmed claim delays elections and keeps a follower
//! listed as in sync. It commits nothing and grants no lease, so the first write or read after a
//! pause waits for one round of real heartbeats.

use crate::{Member, NodeId, Role};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use storage::{Position, Term};
use tokio::time::Instant;

/// How long a group must be idle before it becomes quiescent.
pub(super) const IDLE_AFTER: Duration = Duration::from_secs(3);

/// The quiescence state of one group on its leader.
#[derive(Debug, Default)]
pub(crate) struct Quiescence(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    phase: Phase,
    /// The followers as of the last time that the group became quiescent.
    followers: Vec<Follower>,
    /// The term in which this leader started a leadership transfer.
    transfer_term: Option<Term>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    /// The group was used since the last round.
    #[default]
    Active,
    /// The group needs heartbeats, but no client has used it.
    Interrupted,
    /// The group is idle, and stays awake at least until `until`.
    Idle { until: Instant },
    /// The group has been quiescent since `since`, and its log ends at `last`.
    Quiescent { since: Instant, last: Position },
}

#[derive(Debug)]
pub(super) struct Follower {
    member: Member,
    is_voter: bool,
    /// The send time of the latest claim that this follower confirmed.
    confirmed_at: Option<Instant>,
}

impl Quiescence {
    /// Marks the group as active. Returns whether it was quiescent.
    pub(crate) fn mark_active(&self) -> bool {
        matches!(std::mem::take(&mut self.state().phase), Phase::Quiescent { .. })
    }

    /// Ends quiescence only until the replicas agree again. Returns whether the group was
    /// quiescent.
    ///
    /// A failover or a restart interrupts thousands of groups at once. If they all stayed awake for
    /// [`IDLE_AFTER`], their heartbeats would delay the remaining elections.
    pub(crate) fn interrupt(&self) -> bool {
        let previous = std::mem::replace(&mut self.state().phase, Phase::Interrupted);
        matches!(previous, Phase::Quiescent { .. })
    }

    /// Prevents quiescence in `term` because a leadership transfer has started. The leader accepts
    /// no more writes in this term, so if the transfer fails, its followers must time out and elect
    /// a new leader.
    pub(crate) fn forbid_in_term(&self, term: Term) {
        self.state().transfer_term = Some(term);
    }

    /// Returns whether claims currently replace the group's heartbeats.
    pub(crate) fn is_quiescent(&self) -> bool {
        matches!(self.state().phase, Phase::Quiescent { .. })
    }

    /// Returns the followers that confirmed a claim within `window`.
    pub(crate) fn confirmed_followers(&self, window: Duration) -> Vec<Member> {
        let state = self.state();
        state
            .followers
            .iter()
            .filter(|it| it.confirmed_within(window))
            .map(|follower| follower.member)
            .collect()
    }

    /// Returns whether the voters that confirmed a claim within `window` form a quorum together
    /// with the leader.
    pub(crate) fn is_confirmed_within(&self, window: Duration) -> bool {
        self.state().is_confirmed_within(window)
    }

    /// Performs the transition of the module's state diagram that is due, if any. If the group is
    /// quiescent afterwards, calls `claim` with each follower and the last entry, and returns
    /// `true`.
    ///
    /// `idle` returns the last entry and the followers if the leader has no outstanding work. All
    /// closures run under the state's lock, so a concurrent [`Quiescence::mark_active`] cannot be
    /// lost.
    pub(super) fn advance(
        &self,
        now: Instant,
        confirm_timeout: Duration,
        role: impl FnOnce() -> Role,
        idle: impl FnOnce() -> Option<(Position, Vec<Follower>)>,
        mut claim: impl FnMut(Member, Position),
    ) -> bool {
        let mut state = self.state();
        match state.phase {
            Phase::Active => state.phase = Phase::Idle { until: now + IDLE_AFTER },
            Phase::Interrupted => state.phase = Phase::Idle { until: now },
            Phase::Idle { until } if now < until => {}
            Phase::Idle { .. } => {
                if let Some((last, followers)) = idle()
                    && state.transfer_term != Some(last.term)
                {
                    state.phase = Phase::Quiescent { since: now, last };
                    state.followers = followers;
                }
            }
            Phase::Quiescent { since, last } => {
                let has_quorum = now < since + confirm_timeout
                    || state.followers.is_empty()
                    || state.is_confirmed_within(confirm_timeout);
                if !has_quorum || role() != (Role::Leading { term: last.term }) {
                    state.phase = Phase::Interrupted;
                }
            }
        }
        let Phase::Quiescent { last, .. } = state.phase else { return false };
        for follower in &state.followers {
            claim(follower.member, last);
        }
        true
    }

    /// Records that `node` confirmed the claim that was sent at `sent_at`.
    pub(super) fn confirm(&self, node: NodeId, sent_at: Instant) {
        for follower in self.state().followers.iter_mut().filter(|it| it.member.node == node) {
            follower.confirmed_at = follower.confirmed_at.max(Some(sent_at));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("nothing panics under this lock")
    }
}

impl State {
    fn is_confirmed_within(&self, window: Duration) -> bool {
        let voters = || self.followers.iter().filter(|follower| follower.is_voter);
        let confirmed = voters().filter(|follower| follower.confirmed_within(window)).count();
        confirmed > 0 && 2 * confirmed >= voters().count()
    }
}

impl Follower {
    pub(super) fn new(member: Member, votes: bool) -> Self {
        Self { member, is_voter: votes, confirmed_at: None }
    }

    fn confirmed_within(&self, window: Duration) -> bool {
        self.confirmed_at.is_some_and(|sent_at| sent_at.elapsed() < window)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_use_keeps_a_group_awake_for_the_idle_time() {
        let last = Position::new(Term::new(1), storage::Index::ZERO);
        let quiescence = Quiescence::default();
        let round = || {
            let role = || Role::Leading { term: last.term };
            let idle = || Some((last, Vec::new()));
            quiescence.advance(Instant::now(), IDLE_AFTER, role, idle, |_, _| ())
        };
        assert!(!quiescence.interrupt());
        assert_eq!([round(), round()], [false, true]);
        assert!(quiescence.mark_active());
        assert_eq!([round(), round()], [false, false]);
        tokio::time::advance(IDLE_AFTER).await;
        assert!(round());
    }

    #[tokio::test(start_paused = true)]
    async fn quorum_counts_only_recently_confirmed_voters() {
        let window = Duration::from_secs(1);
        let follower = |node| Follower {
            member: Member::initial(NodeId(node)),
            is_voter: node <= 5,
            confirmed_at: None,
        };
        let quiescence = Quiescence::default();
        assert!(!quiescence.is_confirmed_within(window), "it was never quiescent");
        quiescence.state().followers = (2..=6).map(follower).collect();
        for (node, is_majority) in [(2, false), (6, false), (3, true)] {
            quiescence.confirm(NodeId(node), Instant::now());
            assert_eq!(quiescence.is_confirmed_within(window), is_majority, "with node {node}");
        }
        tokio::time::advance(window).await;
        assert!(!quiescence.is_confirmed_within(window));
    }
}
