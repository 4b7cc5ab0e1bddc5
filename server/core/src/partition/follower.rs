//! Reads from a follower (KIP-392).
//!
//! A follower serves only entries that it has applied, so its records, its last stable offset and
//! its aborted transactions are those that the leader had at some earlier time. A lease bounds how
//! long ago that was.

use super::{Partition, PartitionReadError, StableEnds};
use parking_lot::Mutex;
use raft::{GroupHealth, NodeId, Role, Term};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// How long a follower serves reads after it requested the last confirmation that it received.
const LEASE_DURATION: Duration = Duration::from_secs(3);
/// How long a read waits for a follower to reach its offset. A reader that comes from the leader is
/// usually a little ahead, and would never leave the leader if it were sent back at once.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);

/// The state of a follower that must not change while it holds a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerState {
    pub leader: NodeId,
    pub term: Term,
    /// The number of restored checkpoints. A snapshot replaces the open transactions before it
    /// moves the watermark, so a concurrent read could take the records of an open transaction for
    /// committed.
    restores: u64,
}

/// A leader's confirmation that a follower is in sync, which allows the follower to serve reads.
#[derive(Debug)]
pub struct FollowerLease {
    pub state: FollowerState,
    /// The leader's high watermark when it granted the lease. The follower reaches it before its
    /// first read.
    initial_end: u64,
    requested_at: Mutex<Instant>,
    revoked: CancellationToken,
}

impl FollowerLease {
    pub fn new(state: FollowerState, initial_end: u64, requested_at: Instant) -> Self {
        let revoked = CancellationToken::new();
        Self { state, initial_end, requested_at: Mutex::new(requested_at), revoked }
    }

    /// Extends the lease by a confirmation that was requested at the given time.
    pub fn renew(&self, requested_at: Instant) {
        *self.requested_at.lock() = requested_at;
    }

    /// Ends the lease and the reads that wait under it.
    pub fn revoke(&self) {
        self.revoked.cancel();
    }

    /// Returns whether the lease still allows `replica` to serve reads.
    pub fn is_valid_for(&self, replica: &Partition) -> bool {
        !self.revoked.is_cancelled()
            && self.requested_at.lock().elapsed() < LEASE_DURATION
            && replica.follower_state() == Some(self.state)
    }
}

impl Partition {
    /// Returns the state of this replica if it is a running follower that is in contact with its
    /// leader.
    pub fn follower_state(&self) -> Option<FollowerState> {
        let Role::Following { term, leader: Some(leader) } = self.group.role() else { return None };
        let is_live =
            self.group.health() == GroupHealth::Running && self.group.live_leader() == Some(leader);
        (is_live && self.group.has_log_start()).then(|| FollowerState {
            leader,
            term,
            restores: self.state.transactions.restores(),
        })
    }

    /// Returns the offsets and the in-sync voting followers if this replica leads and has a quorum.
    /// Does not wake a quiescent group.
    pub fn readable_followers(&self) -> Option<(StableEnds, Vec<NodeId>)> {
        let term = self.leader_term().ok().filter(|_| self.group.has_quorum())?;
        let followers = self.group.replicas()?.into_iter();
        let in_sync = followers.filter(|it| it.voter && it.in_sync).map(|it| it.member.node);
        Some((self.ends_from(term, &self.group.watermark()), in_sync.collect()))
    }

    /// Returns a handle that serves reads under `lease`, or `None` if this follower does not reach
    /// `offset` in time.
    pub async fn into_follower(self, lease: Arc<FollowerLease>, offset: u64) -> Option<Self> {
        self.group.request_prompt_commits();
        let end = offset.max(lease.initial_end);
        let mut watermarks = self.group.watch_watermark();
        let caught_up = watermarks.wait_for(|watermark| watermark.high_watermark.get() >= end);
        let is_caught_up = matches!(timeout(CATCH_UP_TIMEOUT, caught_up).await, Ok(Ok(_)));
        is_caught_up.then(|| Self { follower_lease: Some(lease), ..self })
    }

    /// Returns the current term if this replica may serve reads, as the leader or under a
    /// follower's lease.
    pub(super) fn read_term(&self) -> Result<Term, PartitionReadError> {
        let Some(lease) = &self.follower_lease else { return self.leader_term() };
        if lease.is_valid_for(self) {
            Ok(lease.state.term)
        } else {
            Err(PartitionReadError::NotLeader { leader: self.group.leader() })
        }
    }

    /// Checks the lease under which this replica serves reads. A leader renews its lease if it has
    /// expired.
    pub(super) async fn confirm_lease(&self, deadline: Instant) -> Result<(), PartitionReadError> {
        if self.follower_lease.is_some() {
            return self.read_term().map(drop);
        }
        Ok(self.group.renew_lease(deadline).await?)
    }

    /// Completes when a follower's lease is revoked, and never on a leader.
    pub(super) async fn lease_revoked(&self) {
        match &self.follower_lease {
            Some(lease) => lease.revoked.cancelled().await,
            None => std::future::pending().await,
        }
    }
}
