//! Consults the replicas before a command that deletes records on all of them.

use super::calls::{ExpiryLimit, GetExpiryLimit};
use super::session::{Effort, Session, all_members};
use super::sides::is_majority;
use crate::repair::Repairs;
use raft::{Group, Offset};
use server_core::partition::Digest;
use std::io;
use std::ops::Range;
use std::time::Duration;

impl Repairs {
    /// Returns the digest of the records at `offsets` if this leader and a majority have the same
    /// records, no other replica dissents, and the log has no known difference. Also fails while
    /// any replica is busy, because the replica with the most records takes the longest to compact.
    pub(crate) async fn agreed_digest(
        &self,
        group: &Group,
        offsets: Range<Offset>,
    ) -> io::Result<Digest> {
        let session = Session::begin(self, group, Effort::AGREEMENT).await;
        let mut session = session.ok_or_else(|| io::Error::other("this replica does not lead"))?;
        session.leave_out_lagging().await;
        let role = group.role();
        let mut roles = group.watch_role();
        let digest = tokio::select! {
            biased;
            digest = Box::pin(session.verify(offsets.start.get()..offsets.end.get())) => digest,
            _ = roles.wait_for(|current| *current != role) => {
                return Err(io::Error::other("this replica no longer leads"));
            }
        };
        if session.has_skipped {
            return Err(io::Error::other("a replica has released some of the offsets"));
        }
        let digest = digest.filter(|_| group.differences().is_empty());
        let digest = digest.ok_or_else(|| io::Error::other("a replica dissents"))?;
        let Session { mut members, voters, unchecked, has_left_out_busy, .. } = session;
        members.retain(|member| !unchecked.contains_key(&member.node));
        if !has_left_out_busy && members.contains(&group.member()) && is_majority(&members, &voters)
        {
            return Ok(digest);
        }
        let reasons: Vec<String> =
            unchecked.iter().map(|(node, reason)| format!("broker {node}: {reason}")).collect();
        Err(io::Error::other(format!("too few replicas were compared; {}", reasons.join("; "))))
    }

    /// Returns the offset below which every replica has been compacted for `retention`. Learners
    /// count, because a learner may have copied a value but not yet its tombstone. A replica that
    /// joins later copies from a log that is already compacted.
    pub(crate) async fn expiry_limit(&self, group: &Group, retention: Duration) -> Offset {
        let members = all_members(group).unwrap_or_default();
        let call = |replica| GetExpiryLimit { replica, retention };
        let replies = self.call_each(group, &members, Duration::ZERO, call).await;
        let limits =
            replies.into_iter().map(|reply| reply.map_or(Offset::ZERO, |ExpiryLimit(it)| it));
        limits.min().unwrap_or(Offset::ZERO)
    }
}
