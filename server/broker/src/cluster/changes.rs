//! Requests to change the metadata. Any broker accepts one and sends it to the controller. The
//! request then waits until every reachable broker has applied the change, so that all of them
//! reflect it as soon as the request completes.

use super::{AwaitReconciliation, Change, ChangeResult, Cluster};
use crate::routing::{Call, NotServed, Serve, Target};
use futures::future::BoxFuture;
use raft::{GroupId, NodeId};
use server_core::error::{Error, ErrorKind};
use server_core::fan_out::join_all;
use server_core::metadata::METADATA_GROUP;
use server_core::stages::{self};
use server_core::tasks::boxed;
use std::sync::Weak;
use std::time::Duration;
use tokio::time::Instant;

/// How long a change waits for a reachable broker that is slow to apply it.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The part of this node that executes changes while the node is the controller.
pub trait LocalController: Send + Sync {
    fn execute(
        &self,
        change: Change,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<ChangeResult, NotServed>>;
}

impl Serve<Change> for Cluster {
    async fn serve(
        &self,
        _: &Target,
        call: Change,
        deadline: Instant,
    ) -> Result<ChangeResult, NotServed> {
        // The controller is missing only while the broker starts or stops.
        let controller = self.local_controller.get().and_then(Weak::upgrade);
        controller.ok_or_else(NotServed::no_leader)?.execute(call, deadline).await
    }
}

impl Serve<AwaitReconciliation> for Cluster {
    async fn serve(
        &self,
        _: &Target,
        call: AwaitReconciliation,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        Ok(self.replicas.hosted().await_reconciled(call.revision, &call.groups, deadline).await?)
    }
}

impl Cluster {
    /// Sets the component that executes changes while this node is the controller.
    pub fn set_local_controller(&self, controller: Weak<dyn LocalController>) {
        self.local_controller.get_or_init(|| controller);
    }

    /// Sends a change to the controller.
    #[boxed]
    pub async fn change(&self, change: Change, deadline: Instant) -> Result<ChangeResult, Error> {
        self.call_controller(self, change, deadline).await
    }

    /// Sends a call to the controller. `local` serves it if this node is the controller.
    pub async fn call_controller<C: Call<Reply = ChangeResult>>(
        &self,
        local: &impl Serve<C>,
        call: C,
        deadline: Instant,
    ) -> Result<ChangeResult, Error> {
        let target = Target::metadata(self.metadata_candidates());
        self.router.route(local, &target, call, deadline).await.map_err(|mut error| {
            // Name the loss of the quorum in the message, because most of the errors that it causes
            // do not mention it.
            let image = self.router.image();
            if error.kind == ErrorKind::NotReady
                && self.liveness.controller().is_none()
                && self.liveness.describe_unresponsive(&image).is_some()
            {
                error.message = self.liveness.describe_quorum_loss(&image);
            }
            if error.row().retriable {
                stages::record_cause(&error.message);
            }
            error
        })
    }

    /// Sends a change to the controller and waits until every reachable broker has applied it.
    #[boxed]
    pub async fn change_and_propagate(
        &self,
        change: Change,
        deadline: Instant,
    ) -> Result<ChangeResult, Error> {
        let result = self.change(change, deadline).await?;
        self.await_propagation(result.revision, result.groups.clone(), deadline).await;
        Ok(result)
    }

    /// Waits until every reachable broker has applied `revision`, or until the deadline. A timeout
    /// is not an error, because the change is already committed.
    #[boxed]
    pub async fn await_propagation(&self, revision: u64, groups: Vec<GroupId>, deadline: Instant) {
        let deadline = deadline.min(Instant::now() + PROPAGATION_TIMEOUT);
        let image = self.router.image();
        let others = image.brokers().map(|broker| broker.id).filter(|id| *id != self.router.id());
        // A call to a machine that is switched off would use the whole timeout.
        let others =
            others.filter(|id| self.liveness.is_alive(*id) || !self.router.node().is_silent(*id));
        let others = join_all(others.map(|broker| {
            let call = AwaitReconciliation { revision, groups: groups.clone() };
            self.router.call_broker(broker, METADATA_GROUP, call, deadline)
        }));
        let local = self.replicas.hosted().await_reconciled(revision, &groups, deadline);
        let (local, others) = futures::future::join(local, others).await;
        let unconfirmed = others.iter().filter(|response| !matches!(response, Ok(Ok(())))).count();
        if local.is_err() || unconfirmed > 0 {
            tracing::debug!(
                revision,
                unsettled = unconfirmed,
                here = local.is_ok(),
                "not every broker has applied the change"
            );
        }
    }

    /// Returns the nodes to try for metadata requests when the local replica knows no leader.
    pub fn metadata_candidates(&self) -> Vec<NodeId> {
        let mut candidates = self.router.peers().ids();
        candidates.push(self.router.id());
        candidates.extend(&self.startup.initial_members);
        candidates.sort_unstable();
        candidates.dedup();
        if !self.startup.join.is_empty() {
            candidates.push(NodeId::WHOEVER);
        }
        candidates
    }
}
