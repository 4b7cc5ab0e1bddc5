//! A replica's replies to its leader. The message of an error describes the replica to an operator.

use super::calls::{
    ExpiryLimit, GetContents, GetExpiryLimit, GetStateDigest, REPLICA_WAIT, ReplicaId,
    ShareDifferences, StateDigest,
};
use crate::repair::Repairs;
use raft::{Differences, Group, GroupHealth, Offset};
use server_broker::routing::{NotServed, Serve, Target};
use server_core::compaction::PassTimes;
use server_core::error::{Error, ErrorKind};
use server_core::partition::{Contents, DigestError, PartitionReadError, PartitionState};
use server_core::tasks::blocking;
use std::io;
use std::time::Duration;
use storage::planted;
use tokio::time::{Instant, timeout, timeout_at};

/// The kind of the errors after which the leader repeats its call.
pub(super) const BUSY: ErrorKind = ErrorKind::ReadTimedOut;
pub(super) const CATCHING_UP: &str = "it is catching up";

fn busy(reason: &str) -> NotServed {
    Error::new(BUSY, reason).into()
}

fn unable(reason: String) -> NotServed {
    Error::new(ErrorKind::BrokerUnavailable, reason).into()
}

impl Repairs {
    fn addressed(&self, replica: ReplicaId) -> Result<Group, NotServed> {
        let group = self.router.node().group(replica.group);
        let group = group.filter(|group| group.member().incarnation == replica.incarnation);
        let Some(group) = group else {
            const CLOSED: &str = "its replica is not open";
            let is_opening =
                self.replicas.hosted().reconciliation_backlog(&self.router.image()).is_some();
            return Err(if is_opening { busy(CLOSED) } else { unable(CLOSED.to_owned()) });
        };
        match group.health() {
            GroupHealth::Running => Ok(group),
            GroupHealth::Broken(reason) => {
                Err(unable(format!("its replica has stopped: {reason}")))
            }
        }
    }

    /// Records the time of a local replica's last pass unless it has one, and returns the offset
    /// below which the replica lets tombstones expire.
    pub(crate) async fn update_pass_times(
        &self,
        group: &Group,
        state: &PartitionState,
        retention: Duration,
    ) -> io::Result<Offset> {
        let log = group.log().clone();
        let incarnation = group.member().incarnation;
        let upto = state.compactions.reached().upto;
        let now_ms = self.cluster.liveness().now_ms();
        blocking(move || PassTimes::update(&log, incarnation, upto, retention, now_ms)).await?
    }
}

/// Stores a group's differences. A failure is only logged, because the other replicas have them
/// too.
pub(super) async fn store_differences(group: &Group) {
    if let Err(error) = group.store_differences().await {
        tracing::debug!(partition = group.name(), %error, "cannot store the differences");
    }
}

impl Serve<ShareDifferences> for Repairs {
    async fn serve(
        &self,
        _: &Target,
        call: ShareDifferences,
        _: Instant,
    ) -> Result<Differences, NotServed> {
        let group = self.addressed(call.replica)?;
        if group.adopt_differences(call.differences) {
            store_differences(&group).await;
        }
        Ok(group.shared_differences())
    }
}

impl Serve<GetStateDigest> for Repairs {
    async fn serve(
        &self,
        _: &Target,
        call: GetStateDigest,
        _: Instant,
    ) -> Result<StateDigest, NotServed> {
        let group = self.addressed(call.replica)?;
        Ok(match timeout(REPLICA_WAIT, group.state_digest(call.at)).await {
            Ok(Some(digest)) => StateDigest::Digest(digest),
            Ok(None) => StateDigest::Passed,
            Err(_elapsed) => StateDigest::Behind,
        })
    }
}

impl Serve<GetContents> for Repairs {
    async fn serve(
        &self,
        _: &Target,
        call: GetContents,
        _: Instant,
    ) -> Result<Contents, NotServed> {
        let GetContents { replica, applied, goal, offsets } = call;
        let group = self.addressed(replica)?;
        if offsets.is_empty() {
            return Err(Error::new(ErrorKind::InvalidRequest, "no offsets to compare").into());
        }
        let wait_until = Instant::now() + REPLICA_WAIT;
        let mut watermarks = group.watch_watermark();
        let caught_up = timeout_at(wait_until, watermarks.wait_for(|it| it.applied >= applied));
        if !matches!(caught_up.await, Ok(Ok(_))) {
            return Err(busy(CATCHING_UP));
        }
        let local =
            self.replicas.local_replica(group.id()).zip(self.replicas.replicated(group.id()));
        // Check again, because a replica that was reopened during the wait must reapply its
        // entries.
        let local = local.filter(|(it, _)| it.raft_group().watermark().applied >= applied);
        let (partition, state) = local.ok_or_else(|| busy(CATCHING_UP))?;
        let mut passes = state.compactions.watch_progress();
        let permit = timeout_at(wait_until, self.comparisons.digests.acquire()).await;
        let permit = permit.map_err(|_elapsed| busy("its disk is busy"))?;
        let contents = partition.contents(offsets, goal).await;
        drop(permit);
        match contents {
            Ok(contents) => Ok(contents),
            Err(DigestError::Compacting) => {
                if let Some(missing) = group.lasting_gap() {
                    return Err(unable(format!("it cannot compact, because {missing}")));
                }
                self.comparisons.pass_wanted.notify_one();
                drop(timeout_at(wait_until, passes.changed()).await);
                Err(busy("it is compacting"))
            }
            Err(DigestError::Unreadable(PartitionReadError::Damaged(reason))) => {
                Err(unable(format!("its log is damaged: {reason}")))
            }
            Err(DigestError::Unreadable(PartitionReadError::Broken(reason))) => {
                Err(busy(&format!("its log is unreadable: {reason}")))
            }
            Err(DigestError::CatchingUp | DigestError::Unreadable(_)) => Err(busy(CATCHING_UP)),
        }
    }
}

impl Serve<GetExpiryLimit> for Repairs {
    async fn serve(
        &self,
        _: &Target,
        call: GetExpiryLimit,
        _: Instant,
    ) -> Result<ExpiryLimit, NotServed> {
        let group = self.addressed(call.replica)?;
        if planted!(ExpiredUncompacted) {
            return Ok(ExpiryLimit(group.watermark().high_watermark));
        }
        let state = self.replicas.replicated(group.id());
        let state = state.filter(|_| self.cluster.liveness().has_compared_clocks());
        let state = state.ok_or_else(|| busy(CATCHING_UP))?;
        let permit = timeout(REPLICA_WAIT, self.comparisons.digests.acquire()).await;
        let _permit = permit.map_err(|_elapsed| busy("its disk is busy"))?;
        let limit = self.update_pass_times(&group, &state, call.retention).await;
        limit.map(ExpiryLimit).map_err(|error| unable(error.to_string()))
    }
}
