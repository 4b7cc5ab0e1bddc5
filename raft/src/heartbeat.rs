//! The heartbeats of a node's groups: when a leader sends heartbeats, and whose election clock runs.
//!
//! Each heartbeat and each tick of openraft's clock wakes a core, used or not, and a node has thousands of
//! them. So there are few of either:
//!
//! | a group that | does, in a round |
//! |---|---|
//! | leads | send a heartbeat in every n-th round, in turn with others |
//! | leads and is idle | have a claim sent in its place (see `quiescence`) |
//! | follows and has heard its leader lately (see `patience`) | nothing: no election can be due |
//! | follows and has not | let openraft's clock run, and stand when that says so; many of them in batches |
//!
//! Two heartbeats are at most three quarters of `election_min` apart, and openraft's lease on a leader
//! lasts `election_max`: one may be lost or late without an election. None of this is needed for safety.

use crate::election_queue::{ElectionQueue, Leaderless};
use crate::group::Inner;
use crate::patience::Patience;
use crate::quiescence::Claims;
use crate::succession::Silences;
use crate::tally::Tally;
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

/// Groups that are looked at before other tasks of the thread have their turn.
const GROUPS_PER_POLL: usize = 256;

/// A follower in sync has everything that was committed so long ago, or up to twice as long.
const SETTLED_AFTER: Duration = Duration::from_secs(2);

/// What is known of one group.
#[derive(Debug, Default)]
pub(crate) struct Heartbeat(Mutex<Signs>);

#[derive(Debug, Default)]
struct Signs {
    /// When its leader was heard last.
    heard: Option<Instant>,
    /// Until when it leaves a new group to the preferred leader.
    waits_until: Option<Instant>,
    /// When it last confirmed a claim of its leader, unless it has heard more of that leader or given it up since.
    confirmed: Option<Instant>,
    /// What was applied a while ago, and lately.
    settled: Option<Index>,
    settling: Option<(Instant, Index)>,
    /// When the silence of its leader and the leader's node began that is looked at.
    doubted: Option<Instant>,
    /// The term whose leader asked this replica to take over.
    asked_in: Option<Term>,
    /// Whether the election clock of its core runs.
    clock_runs: bool,
}

/// What a group does in a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Act {
    Beat,
    Rest,
    RunClock,
}

impl Heartbeat {
    /// Of a replica that does not stand for so long, unless its group had a leader and lost it.
    pub(crate) fn waiting(time: Duration) -> Self {
        let waits_until = Some(Instant::now() + time);
        Self(Mutex::new(Signs { waits_until, ..Signs::default() }))
    }

    /// Its leader spoke, and was accepted as such.
    pub(crate) fn hear(&self) {
        let mut signs = self.signs();
        (signs.heard, signs.confirmed) = (Some(Instant::now()), None);
    }

    /// It confirms a claim of its quiescent leader.
    pub(crate) fn confirm(&self, now: Instant) {
        let mut signs = self.signs();
        (signs.heard, signs.confirmed) = (Some(now), Some(now));
    }

    /// Whether it has confirmed a claim within that time, and stands by it.
    pub(crate) fn has_confirmed_within(&self, time: Duration) -> bool {
        self.signs().confirmed.is_some_and(|confirmed| confirmed.elapsed() < time)
    }

    /// It gives up the leader whose claim it has confirmed.
    pub(crate) fn retract(&self) {
        self.signs().confirmed = None;
    }

    /// When its leader was heard last.
    pub(crate) fn heard(&self) -> Option<Instant> {
        self.signs().heard
    }

    /// Whether nobody has looked yet at the silence of its leader that began then.
    pub(crate) fn doubt(&self, since: Instant) -> bool {
        self.signs().doubted.replace(since) != Some(since)
    }

    /// The leader of `term` asks this replica to take over.
    pub(crate) fn ask_to_lead(&self, term: Term) {
        self.signs().asked_in = Some(term);
    }

    /// Whether it stands in `term` because it was asked to.
    pub(crate) fn was_asked_to_lead(&self, term: Term) -> bool {
        self.signs().asked_in.is_some_and(|asked| asked.get() + 1 == term.get())
    }

    /// Whether its leader was heard within that time.
    pub(crate) fn heard_within(&self, time: Duration) -> bool {
        self.heard().is_some_and(|heard| heard.elapsed() < time)
    }

    /// What was applied here [`SETTLED_AFTER`] ago or earlier, of late.
    pub(crate) fn settled(&self) -> Option<Index> {
        self.signs().settled
    }

    /// Whether it follows a quiescent leader that it has heard after that moment, and so has nothing to do.
    fn rests_beyond(&self, moment: Instant) -> bool {
        let signs = self.signs();
        !signs.clock_runs && signs.confirmed > Some(moment)
    }

    fn act(&self, role: Role, is_turn: bool, since: Instant) -> Act {
        let signs = self.signs();
        match role {
            Role::Leading { .. } | Role::Taking { .. } if is_turn => Act::Beat,
            Role::Leading { .. } | Role::Taking { .. } => Act::Rest,
            Role::Following { .. } | Role::Electing { .. } => match signs.heard {
                Some(heard) if heard >= since => Act::Rest,
                None if signs.waits_until.is_some_and(|until| until > Instant::now()) => Act::Rest,
                Some(_) | None => Act::RunClock,
            },
        }
    }

    /// Remembers what was applied, for [`Heartbeat::settled`].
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

    fn signs(&self) -> std::sync::MutexGuard<'_, Signs> {
        self.0.lock().expect("no one panics while noting a sign")
    }
}

/// Asks a group's core for a round of heartbeats, without waiting. A core whose queue is full sends none, and
/// that is counted.
///
/// The send stands outside of tokio's cooperative budget: within it only the first 128 sends of one poll of a
/// task succeed, and the heartbeats of all groups after them would be lost.
pub(crate) fn beat(group: &Inner) {
    let asking = group.raft.call(|raft| async move { raft.trigger().heartbeat().await });
    match coop::unconstrained(asking).now_or_never() {
        Some(Ok(())) => group.tally.heartbeats.add_one(),
        Some(Err(_stopped)) => {}
        None => group.tally.heartbeats_dropped.add_one(),
    }
}

/// Notes that a leader's group is used. If it was quiescent, its heartbeats go on at once.
pub(crate) fn wake(group: &Inner) {
    if group.quiescence.end() {
        beat(group);
    }
}

/// In how many rounds a group at rest sends heartbeats once.
fn rounds_at_rest(timing: Timing) -> u64 {
    let rounds = (timing.election_min * 3 / 4).as_millis() / timing.heartbeat.as_millis().max(1);
    u64::try_from(rounds).unwrap_or(1).max(1)
}

/// Goes its rounds until the node closes. The heartbeats of a round leave together: the transport packs them
/// per peer.
pub(crate) async fn run(
    groups: impl Fn() -> Vec<Group>,
    timing: Timing,
    tally: Arc<Tally>,
    (transport, tasks): (Transport, TaskTracker),
    closing: CancellationToken,
) {
    let silences = Silences::new(transport.clone(), tasks.clone());
    let mut claims = Claims::new(transport, tasks);
    let mut rounds = interval(timing.heartbeat);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let at_rest = rounds_at_rest(timing);
    // Long enough for an election that was tied to be held again.
    let mut queue = ElectionQueue::new(timing.election_max * 2);
    let mut patience = Patience::new(timing.heartbeat, timing.election_min);
    for round in 0.. {
        let now = tokio::select! {
            () = closing.cancelled() => return,
            now = rounds.tick() => now,
        };
        let groups = groups();
        let silence = patience.silence(now, groups.len(), tally.read().elections);
        // A clock that began less than that ago has no such moment: then nobody counts as heard.
        let since = now.checked_sub(silence).unwrap_or(now);
        let mut silent = Vec::new();
        for (count, group) in groups.into_iter().enumerate() {
            if count % GROUPS_PER_POLL == GROUPS_PER_POLL - 1 {
                yield_now().await;
            }
            let Inner { heartbeat, replica, .. } = &*group.inner;
            let is_turn = is_turn(round, group.id(), at_rest)
                && !(planted!(SilentAtRest) && group.id().get() % 64 == 63);
            // Most groups of a large node end here, at the cost of one look at each.
            if heartbeat.rests_beyond(since + timing.heartbeat)
                || (!is_turn && group.is_quiescent())
            {
                continue;
            }
            silences.look(&group, silence, now + timing.heartbeat);
            let act = heartbeat.act(group.role(), is_turn, since);
            // openraft waits as long after a heartbeat, but it has not seen the claims.
            if act == Act::RunClock
                && !heartbeat.has_confirmed_within(timing.election_max + timing.election_min)
            {
                silent.push(group);
                continue;
            }
            run_clock(&group.inner, false);
            if act == Act::Beat && !claims.stand_in_for(&group, now) {
                heartbeat.settle(replica.watermark.borrow().applied, now);
                beat(&group.inner);
            }
        }
        claims.send(timing.election_max);
        run_clocks(&silent, &mut queue, now);
    }
}

/// Lets the election clocks run of as many groups without a leader as may stand now.
fn run_clocks(silent: &[Group], queue: &mut ElectionQueue, now: Instant) {
    let waiting =
        |group: &Group| Leaderless { group: group.id(), is_ours: group.inner.is_preferred };
    let waiting: Vec<Leaderless> = silent.iter().map(waiting).collect();
    let standing = queue.admit(&waiting, now);
    for group in silent {
        run_clock(&group.inner, standing.contains(&group.id()));
    }
}

/// Starts or stops the election clock of a group's core.
fn run_clock(group: &Inner, runs: bool) {
    if std::mem::replace(&mut group.heartbeat.signs().clock_runs, runs) != runs {
        group.raft.tick(runs);
    }
}

/// Whether a group at rest sends heartbeats in this round. The groups that one node leads are often every third
/// one or so: multiplied by the golden ratio, any such sequence spreads evenly over the rounds.
fn is_turn(round: u64, group: GroupId, at_rest: u64) -> bool {
    const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
    let place = group.get().wrapping_mul(GOLDEN_RATIO) >> 32;
    // The upper half of the product, as a fraction of all places.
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
    fn a_leader_beats_in_its_turn() {
        let (heartbeat, now) = (Heartbeat::default(), Instant::now());
        for role in [LEADS, Role::Taking { term: TERM }] {
            assert_eq!(heartbeat.act(role, false, now), Act::Rest);
            assert_eq!(heartbeat.act(role, true, now), Act::Beat);
        }
    }

    #[test]
    fn the_clock_of_a_follower_runs_unless_its_leader_was_heard() {
        let heartbeat = Heartbeat::default();
        let before = Instant::now();
        for role in [FOLLOWS, Role::Electing { term: TERM }] {
            assert_eq!(heartbeat.act(role, true, before), Act::RunClock);
        }
        heartbeat.hear();
        assert_eq!(heartbeat.act(FOLLOWS, true, before), Act::Rest);
        let later = Instant::now() + Duration::from_millis(1);
        assert_eq!(heartbeat.act(FOLLOWS, true, later), Act::RunClock);
    }

    #[test]
    fn a_replica_of_a_new_group_leaves_it_to_the_preferred_leader_for_a_while() {
        let now = Instant::now();
        let act = |heartbeat: &Heartbeat| heartbeat.act(FOLLOWS, true, now);
        assert_eq!(act(&Heartbeat::waiting(Duration::ZERO)), Act::RunClock);
        let waiting = Heartbeat::waiting(Duration::from_hours(1));
        assert_eq!(act(&waiting), Act::Rest);
        waiting.hear();
        let later = Instant::now() + Duration::from_millis(1);
        assert_eq!(waiting.act(FOLLOWS, true, later), Act::RunClock, "it had one, and lost it");
    }

    #[test]
    fn at_rest_beats_are_less_than_an_election_timeout_apart() {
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
    fn each_group_at_rest_has_one_turn() {
        for group in (0..1000).map(GroupId::new) {
            assert_eq!((0..3).filter(|round| is_turn(*round, group, 3)).count(), 1);
            assert!((0..9).all(|round| is_turn(round, group, 1)));
        }
    }

    #[test]
    fn the_groups_that_one_node_leads_are_spread_over_the_rounds() {
        for every in 1..=10 {
            for at_rest in 2..=5 {
                let led = || (0..1000).map(|place| GroupId::new(7 + place * every));
                let in_round =
                    |round| led().filter(|group| is_turn(round, *group, at_rest)).count();
                let counts: Vec<usize> = (0..at_rest).map(in_round).collect();
                let (most, least) = (counts.iter().max().unwrap(), counts.iter().min().unwrap());
                assert!(most - least <= 20, "every {every}. group, {at_rest} rounds: {counts:?}");
            }
        }
    }

    #[test]
    fn what_was_applied_settles_after_a_while() {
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
