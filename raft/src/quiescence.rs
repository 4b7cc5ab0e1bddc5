//! Quiescence: a group that nobody uses exchanges no Raft messages, as in CockroachDB and TiKV.
//!
//! A heartbeat wakes the cores of all replicas, and costs almost as much as a record. For its idle groups a node sends each peer
//! one message instead, with a [`Claim`] for each group. The peer compares them with its replicas and wakes no core.
//!
//! ```text
//!           unused for IDLE_AFTER, everything applied, a majority answers
//!   awake ───────────────────────────────────────────────────────────────▶ quiescent
//!         ◀───────────────────────────────────────────────────────────────
//!           a write, a read, a change of members or of the leader; a follower disputes a claim; no majority confirms
//! ```
//!
//! Safety does not depend on it. A confirmed claim delays elections and keeps a follower listed as in sync. It commits nothing
//! and gives no lease: the first write or read after a pause waits for one round of real heartbeats.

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

/// How long a group is unused before it becomes quiescent.
const IDLE_AFTER: Duration = Duration::from_secs(3);

/// A leader's statement that it still leads a group, and that the follower lacks nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    group: GroupId,
    /// The replica that it is for, see [`Member`].
    incarnation: u32,
    /// The last entry, which is applied and of the leader's term.
    last: Position,
}

/// The quiescence of one group at its leader.
#[derive(Debug, Default)]
pub(crate) struct Quiescence(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    phase: Phase,
    /// The followers as of the last time that the group became quiescent.
    followers: Vec<Follower>,
    /// The term in which the leader began to hand over.
    forbidden_in: Option<Term>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    /// The group was used since the last round.
    #[default]
    Used,
    /// It is awake, and unused since then.
    Unused { since: Instant },
    /// It is quiescent since then, and its log ends there.
    Quiescent { since: Instant, last: Position },
}

#[derive(Debug)]
struct Follower {
    member: Member,
    votes: bool,
    /// When the last claim was sent that it confirmed.
    confirmed: Option<Instant>,
}

impl Quiescence {
    /// Notes that the group is used; returns whether it was quiescent.
    pub(crate) fn end(&self) -> bool {
        matches!(std::mem::take(&mut self.state().phase), Phase::Quiescent { .. })
    }

    /// Keeps a leader awake that hands over. It takes no more writes in this term, so if the transfer fails its followers have to
    /// miss it, and elect.
    pub(crate) fn forbid_in(&self, term: Term) {
        self.state().forbidden_in = Some(term);
    }

    /// Whether claims stand in for the group's heartbeats.
    pub(crate) fn is_on(&self) -> bool {
        matches!(self.state().phase, Phase::Quiescent { .. })
    }

    /// The followers that have confirmed a claim within that time.
    pub(crate) fn confirming(&self, time: Duration) -> Vec<Member> {
        let state = self.state();
        state.followers.iter().filter(|it| it.confirmed_within(time)).map(|it| it.member).collect()
    }

    /// Whether followers have confirmed a claim within that time that are a majority with the leader.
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

    /// Takes the step of the picture above that is due.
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

/// The last entry and the followers of a leader that has nothing left to do. One whose core hangs has no
/// answers to its heartbeats: it stays awake, and is succeeded.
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

/// The claims of a round of heartbeats, by the peer that they go to.
pub(crate) struct Claims {
    transport: Transport,
    tasks: TaskTracker,
    by_peer: BTreeMap<NodeId, (Vec<Claim>, Vec<Group>)>,
}

impl Claims {
    pub(crate) fn new(transport: Transport, tasks: TaskTracker) -> Self {
        Self { transport, tasks, by_peer: BTreeMap::new() }
    }

    /// Takes the claims of a leader whose heartbeat is due, if its group is quiescent; returns whether it is.
    pub(crate) fn stand_in_for(&mut self, group: &Group, now: Instant) -> bool {
        let mut state = group.inner.quiescence.state();
        state.advance(group, now);
        let Phase::Quiescent { last, .. } = state.phase else { return false };
        for Follower { member, .. } in &state.followers {
            let (claims, groups) = self.by_peer.entry(member.node).or_default();
            claims.push(Claim { group: group.id(), incarnation: member.incarnation, last });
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
                // Heartbeats would not reach a peer that is away either.
                let Ok(reply) = call.await else { return };
                // A peer of an earlier version refuses the message, and so disputes all of it.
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

/// Answers a peer's claims: for each, whether the replica here follows that peer in that term and has applied that entry.
pub(crate) fn answer(
    from: NodeId,
    body: &[u8],
    group: impl Fn(GroupId) -> Option<Group>,
) -> Answer {
    let claims: Vec<Claim> =
        storage::codec::decode(body).map_err(|error| Breach(format!("claims: {error}")))?;
    let now = Instant::now();
    let confirms = |claim: &Claim| {
        let agrees = |group: &Group| {
            group.inner.member.incarnation == claim.incarnation
                && group.role() == Role::Following { term: claim.last.term, leader: Some(from) }
                && group.watermark().applied == Some(claim.last.index)
        };
        group(claim.group).filter(agrees).inspect(|it| it.inner.heartbeat.confirm(now)).is_some()
    };
    Ok(codec::encode_reply(Ok(claims.iter().map(confirms).collect::<Vec<bool>>()), None))
}

/// Whether this replica knows by claims that its group has a leader. It then gives no vote (Raft thesis, section 4.2.3); its core
/// would, since that has seen no heartbeat for long.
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
    async fn a_majority_is_made_of_voters_that_confirmed_lately() {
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
