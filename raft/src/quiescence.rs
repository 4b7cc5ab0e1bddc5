//! Quiescence: an idle group exchanges no Raft messages, as in CockroachDB and TiKV.
//!
//! A heartbeat wakes the cores of all replicas and costs almost as much as a record. Instead, a node sends each peer
//! one message with a [`QuiescenceClaim`] for each of its idle groups. The peer checks the claims against its replicas without
//! waking any core.
//!
//! ```text
//!           idle for IDLE_AFTER, all entries applied, a quorum responds
//!   awake ───────────────────────────────────────────────────────────────▶ quiescent
//!         ◀───────────────────────────────────────────────────────────────
//!           a write, a read, a membership or leader change; a follower disputes a claim; no quorum confirms
//! ```
//!
//! Safety does not depend on quiescence. A confirmed claim delays elections and keeps a follower listed as in sync. It
//! commits nothing and grants no lease, so the first write or read after a pause waits for one round of real
//! heartbeats.

use crate::adapter::codec::{self, Kind};
use crate::group::Inner;
use crate::heartbeat::wake;
use crate::transport::{Answer, Breach, Lane, Transport};
use crate::{Group, Member, NodeId, Role};
use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use storage::{GroupId, Position, Term};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

/// How long a group must be idle before it becomes quiescent.
const IDLE_AFTER: Duration = Duration::from_secs(3);

/// A leader's assertion that it still leads a group and that the follower is fully caught up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QuiescenceClaim {
    group: GroupId,
    /// The incarnation of the target replica; see [`Member`].
    incarnation: u32,
    /// The last entry in the log. It is applied and belongs to the leader's term.
    last: Position,
}

/// The quiescence state of one group on its leader.
#[derive(Debug, Default)]
pub(crate) struct Quiescence(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    phase: Phase,
    /// The followers as of the last time that the group became quiescent.
    followers: Vec<Follower>,
    /// The term in which this leader started a leadership transfer.
    forbidden_in: Option<Term>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    /// The group was used since the last round.
    #[default]
    Used,
    /// The group is awake and has been idle since `since`.
    Unused { since: Instant },
    /// The group has been quiescent since `since`, and its log ends at `last`.
    Quiescent { since: Instant, last: Position },
}

#[derive(Debug)]
struct Follower {
    member: Member,
    votes: bool,
    /// The send time of the latest claim that this follower confirmed.
    confirmed: Option<Instant>,
}

impl Quiescence {
    /// Marks the group as active. Returns whether it was quiescent.
    pub(crate) fn end(&self) -> bool {
        matches!(std::mem::take(&mut self.state().phase), Phase::Quiescent { .. })
    }

    /// Prevents quiescence in `term` because a leadership transfer has started. The leader accepts no more writes in
    /// this term, so if the transfer fails, its followers must time out and elect a new leader.
    pub(crate) fn forbid_in(&self, term: Term) {
        self.state().forbidden_in = Some(term);
    }

    /// Returns whether claims currently replace the group's heartbeats.
    pub(crate) fn is_on(&self) -> bool {
        matches!(self.state().phase, Phase::Quiescent { .. })
    }

    /// Returns the followers that confirmed a claim within `time`.
    pub(crate) fn confirming(&self, time: Duration) -> Vec<Member> {
        let state = self.state();
        state.followers.iter().filter(|it| it.confirmed_within(time)).map(|it| it.member).collect()
    }

    /// Returns whether the voters that confirmed a claim within `time` form a quorum together with the leader.
    pub(crate) fn is_confirmed_within(&self, time: Duration) -> bool {
        self.state().is_confirmed_within(time)
    }

    fn confirm(&self, node: NodeId, sent: Instant) {
        for follower in self.state().followers.iter_mut().filter(|it| it.member.node == node) {
            follower.confirmed = follower.confirmed.max(Some(sent));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("nothing panics under this lock")
    }
}

impl State {
    fn is_confirmed_within(&self, time: Duration) -> bool {
        let voters = || self.followers.iter().filter(|follower| follower.votes);
        let confirmed = voters().filter(|follower| follower.confirmed_within(time)).count();
        confirmed > 0 && 2 * confirmed >= voters().count()
    }

    /// Performs the transition of the module's state diagram that is due, if any.
    fn advance(&mut self, group: &Group, now: Instant) {
        match self.phase {
            Phase::Used => self.phase = Phase::Unused { since: now },
            Phase::Unused { since } if now < since + IDLE_AFTER => {}
            Phase::Unused { .. } => {
                if let Some((last, followers)) = at_rest(&group.inner)
                    && self.forbidden_in != Some(last.term)
                {
                    (self.phase, self.followers) =
                        (Phase::Quiescent { since: now, last }, followers);
                }
            }
            Phase::Quiescent { since, last } => {
                let patience = group.inner.timing.election_max;
                let is_followed = now < since + patience
                    || self.followers.is_empty()
                    || self.is_confirmed_within(patience);
                if !is_followed || group.role() != (Role::Leading { term: last.term }) {
                    self.phase = Phase::Used;
                }
            }
        }
    }
}

impl Follower {
    fn confirmed_within(&self, time: Duration) -> bool {
        self.confirmed.is_some_and(|sent| sent.elapsed() < time)
    }
}

/// Returns the last entry and the followers if this leader has no outstanding work. A leader whose core hangs gets no
/// heartbeat responses, so it stays awake and the group fails over.
fn at_rest(group: &Inner) -> Option<(Position, Vec<Follower>)> {
    let last = group.log.state().last?;
    let is_done = *group.role.borrow() == Role::Leading { term: last.term }
        && group.replica.watermark.borrow().applied == Some(last.index)
        && group.is_followed_within(group.timing.election_max.min(IDLE_AFTER));
    let metrics = group.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let (members, us) = (metrics.membership_config.membership(), group.member.raft_id());
    let [voters] = members.get_joint_config().as_slice() else { return None };
    let follower =
        |id: u64| Follower { member: Member::of(id), votes: voters.contains(&id), confirmed: None };
    let followers = members.nodes().map(|(id, _)| *id).filter(|id| *id != us).map(follower);
    (is_done && voters.contains(&us)).then(|| (last, followers.collect()))
}

/// The claims of one heartbeat round, grouped by destination peer.
pub(crate) struct QuiescenceClaims {
    transport: Transport,
    tasks: TaskTracker,
    by_peer: BTreeMap<NodeId, (Vec<QuiescenceClaim>, Vec<Group>)>,
}

impl QuiescenceClaims {
    pub(crate) fn new(transport: Transport, tasks: TaskTracker) -> Self {
        Self { transport, tasks, by_peer: BTreeMap::new() }
    }

    /// Queues claims instead of a due heartbeat if the group is quiescent. Returns whether it is.
    pub(crate) fn stand_in_for(&mut self, group: &Group, now: Instant) -> bool {
        let mut state = group.inner.quiescence.state();
        state.advance(group, now);
        let Phase::Quiescent { last, .. } = state.phase else { return false };
        for Follower { member, .. } in &state.followers {
            let (claims, groups) = self.by_peer.entry(member.node).or_default();
            claims.push(QuiescenceClaim {
                group: group.id(),
                incarnation: member.incarnation,
                last,
            });
            groups.push(group.clone());
        }
        true
    }

    /// Sends each peer its claims, and wakes the groups whose claims it disputes.
    pub(crate) fn send(&mut self, patience: Duration) {
        for (peer, (claims, groups)) in std::mem::take(&mut self.by_peer) {
            let (transport, sent) = (self.transport.clone(), Instant::now());
            let (kind, body) = (Kind::CLAIMS, vec![storage::codec::encode(&claims).into()]);
            self.tasks.spawn(async move {
                let call =
                    transport.call(peer, Lane::Control, kind, GroupId::ZERO, body, sent + patience);
                // Do not wake the groups: heartbeats would not reach an unreachable peer either.
                let Ok(reply) = call.await else { return };
                // A peer of an earlier version rejects the message, which counts as disputing every claim.
                let verdicts = codec::decode_reply::<Vec<bool>>(&reply).ok();
                let verdicts = verdicts.and_then(|(verdicts, _)| verdicts.ok()).unwrap_or_default();
                for (at, group) in groups.iter().enumerate() {
                    if verdicts.get(at) == Some(&true) {
                        group.inner.quiescence.confirm(peer, sent);
                    } else {
                        wake(&group.inner);
                    }
                }
            });
        }
    }
}

/// Responds to a peer's claims. A claim is confirmed if the local replica follows that peer in the claimed term and has
/// applied the claimed entry.
pub(crate) fn answer(
    from: NodeId,
    body: &[u8],
    group: impl Fn(GroupId) -> Option<Group>,
) -> Answer {
    let claims: Vec<QuiescenceClaim> =
        storage::codec::decode(body).map_err(|error| Breach(format!("claims: {error}")))?;
    let now = Instant::now();
    let confirms = |claim: &QuiescenceClaim| {
        let agrees = |group: &Group| {
            group.inner.member.incarnation == claim.incarnation
                && group.role() == Role::Following { term: claim.last.term, leader: Some(from) }
                && group.watermark().applied == Some(claim.last.index)
        };
        group(claim.group).filter(agrees).inspect(|it| it.inner.heartbeat.confirm(now)).is_some()
    };
    Ok(codec::encode_reply(Ok(claims.iter().map(confirms).collect::<Vec<bool>>()), None))
}

/// Returns whether recent claims show that the group has a leader. If so, this replica must reject vote requests (Raft
/// thesis, section 4.2.3). Its core would grant them, because it has not seen a recent heartbeat.
pub(crate) fn vouches_for_leader(group: &Inner) -> bool {
    let lately = group.timing.election_max;
    let role = *group.role.borrow();
    match role {
        Role::Leading { .. } => group.quiescence.is_confirmed_within(lately),
        Role::Following { .. } => group.heartbeat.has_confirmed_within(lately),
        Role::Electing { .. } | Role::Taking { .. } => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn quorum_counts_only_recently_confirmed_voters() {
        let lately = Duration::from_secs(1);
        let follower = |node| Follower {
            member: Member::founder(NodeId(node)),
            votes: node <= 5,
            confirmed: None,
        };
        let quiescence = Quiescence::default();
        assert!(!quiescence.is_confirmed_within(lately), "it was never quiescent");
        quiescence.state().followers = (2..=6).map(follower).collect();
        for (node, is_majority) in [(2, false), (6, false), (3, true)] {
            quiescence.confirm(NodeId(node), Instant::now());
            assert_eq!(quiescence.is_confirmed_within(lately), is_majority, "with node {node}");
        }
        tokio::time::advance(lately).await;
        assert!(!quiescence.is_confirmed_within(lately));
    }
}
