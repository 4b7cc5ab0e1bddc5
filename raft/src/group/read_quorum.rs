//! Confirms a leader for a read from the terms that its replicas report, without a Raft message.
//!
//! This is ReadIndex (Raft §6.4) with the reader collecting the acknowledgments. One that calls
//! several nodes anyway thus confirms all their groups without a further round trip.
//!
//! A later leader needs the stored votes of a quorum. If a quorum still reports the leader's term
//! after a read began, nothing was committed in a later term before that read. The claim and the
//! reports may therefore be taken in any order, as long as each is taken after the read began.

use super::handle::Group;
use super::state::GroupHealth;
use crate::adapter::config::position;
use crate::{Member, ReadRefused, Role};
use serde::{Deserialize, Serialize};
use std::sync::atomic::Ordering;
use storage::{Index, Term, planted};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// The newest term for which a replica has begun to store a vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TermReport {
    member: Member,
    term: Term,
}

/// A leader's statement that it has applied all that it had committed. It may have been deposed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderClaim {
    term: Term,
    /// The voters of the applied membership; two sets while that is joint. A membership that is not
    /// applied yet is at most one step ahead, so its quorums overlap with these.
    voter_sets: Vec<Vec<Member>>,
}

impl LeaderClaim {
    /// Returns whether a read on the leader after this claim is linearizable.
    pub fn is_confirmed_by(&self, reports: &[TermReport]) -> bool {
        if planted!(NoReadIndex) {
            return true;
        }
        // A lower term does not count, because that replica may have lost its vote.
        let agrees = |member: &&Member| reports.contains(&TermReport::new(**member, self.term));
        let has_majority =
            |voters: &Vec<Member>| voters.iter().filter(agrees).count() > voters.len() / 2;
        !self.voter_sets.is_empty() && self.voter_sets.iter().all(has_majority)
    }
}

impl TermReport {
    fn new(member: Member, term: Term) -> Self {
        Self { member, term }
    }
}

impl Group {
    /// Returns this replica's contribution to the confirmation of a [`LeaderClaim`].
    pub fn report_term(&self) -> TermReport {
        // Read the term of the vote, because the role is published only after a vote has been
        // granted, and could show an older term.
        let term = self.inner.replica.vote_term.load(Ordering::SeqCst);
        TermReport::new(self.inner.member, Term::new(term))
    }

    /// Waits until this leader has applied what it has committed. It does not wake an idle group.
    pub async fn claim(&self, deadline: Instant) -> Result<LeaderClaim, ReadRefused> {
        if let GroupHealth::Broken(reason) = self.health() {
            return Err(ReadRefused::Broken(reason));
        }
        let Role::Leading { term } = self.role() else {
            return Err(ReadRefused::NotLeader { leader: self.leader() });
        };
        let last = self.inner.log.state().last.map(|last| last.index);
        if self.watermark().applied < last {
            let applied = timeout_at(deadline, Box::pin(self.await_committed())).await;
            applied.ok().flatten().ok_or(ReadRefused::TimedOut)?;
        }
        Ok(LeaderClaim { term, voter_sets: self.inner.replica.voter_sets() })
    }

    /// Waits until this leader has applied all that it has committed, because a follower may
    /// already serve those entries. Returns `None` if the core has stopped.
    async fn await_committed(&self) -> Option<()> {
        let (reply, committed) = oneshot::channel::<Option<Index>>();
        let request = self.inner.raft.call(|raft| async move {
            raft.external_request(move |state| {
                reply
                    .send(state.local_committed().map(|id| position(id).index))
                    .unwrap_or_default();
            })
            .await
        });
        request.await.ok()?;
        let committed = committed.await.ok()?;
        self.watch_watermark().wait_for(|it| it.applied >= committed).await.ok().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;

    #[test]
    fn a_claim_needs_its_own_term_from_a_majority_of_each_voter_set() {
        let member = |node| Member::initial(NodeId(node));
        let report = |node, term| TermReport::new(member(node), Term::new(term));
        let replaced = TermReport::new(member(2).successor(), Term::new(5));
        for (voter_sets, reports, expected) in [
            (vec![vec![1]], vec![report(1, 5)], true),
            (vec![vec![1, 2, 3]], vec![report(1, 5), report(2, 5)], true),
            (vec![vec![1, 2, 3]], vec![report(1, 5), report(2, 5), report(3, 6)], true),
            (vec![vec![1, 2, 3]], vec![report(1, 5), report(1, 5)], false),
            (vec![vec![1, 2, 3]], vec![report(1, 5), report(2, 6), report(3, 6)], false),
            (vec![vec![1, 2, 3]], vec![report(1, 5), report(2, 4)], false),
            (vec![vec![1, 2, 3]], vec![report(1, 5), report(4, 5)], false),
            (vec![vec![1, 2, 3]], vec![report(1, 5), replaced], false),
            (vec![vec![1, 2]], vec![report(1, 5)], false),
            (vec![vec![1, 2, 3], vec![1, 4, 5]], vec![report(1, 5), report(2, 5)], false),
            (vec![vec![1, 2, 3], vec![1, 2, 4]], vec![report(1, 5), report(2, 5)], true),
            (vec![], vec![report(1, 5)], false),
        ] {
            let members = |nodes: Vec<u64>| nodes.into_iter().map(member).collect();
            let voter_sets = voter_sets.into_iter().map(members).collect();
            let claim = LeaderClaim { term: Term::new(5), voter_sets };
            assert_eq!(claim.is_confirmed_by(&reports), expected, "{claim:?} {reports:?}");
        }
    }
}
