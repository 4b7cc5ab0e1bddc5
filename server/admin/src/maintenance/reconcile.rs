//! Reconciles this node with the metadata: opens, removes and reconfigures the replicas of
//! partitions and coordinators, and updates the peer addresses. Passes run one at a time, and the
//! groups within a pass run concurrently.

use crate::membership::Membership;
use futures::StreamExt;
use futures::stream;
use raft::{GroupId, GroupSpec};
use server_broker::groups::ConsumerGroups;
use server_broker::replicas::Replicas;
use server_broker::routing::Router;
use server_broker::transactions::Transactions;
use server_core::fan_out::FanOut;
use server_core::metadata::Image;
use server_core::metadata::reconcile::{LocalReplicaState, Plan};
use server_core::metadata::settings::Tuning;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The maximum number of groups that are opened or removed concurrently. Each waits for the disk,
/// and a node may have hundreds.
const GROUPS_IN_FLIGHT_MAX: usize = 16;
/// The delay before retrying a failed removal, or an open that failed for a transient reason.
const RETRY_BACKOFF: Duration = Duration::from_secs(5);

/// Reconciles this node's replicas with the metadata.
pub(crate) struct Reconciler {
    pub(crate) router: Arc<Router>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) groups: Arc<ConsumerGroups>,
    pub(crate) transactions: Arc<Transactions>,
}

impl Reconciler {
    /// Reconciles after every metadata change, for the lifetime of the broker.
    pub(crate) async fn run(self) {
        let mut images = self.router.images();
        let mut reconciled: Option<Arc<Image>> = None;
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            self.membership.update_peers(&image);
            if image.is_below_floor() {
                if images.changed().await.is_err() {
                    return;
                }
                continue;
            }
            let is_complete = self.reconcile(reconciled.as_deref(), &image).await;
            self.replicas.hosted().mark_reconciled(image.revision());
            reconciled = is_complete.then_some(image);
            let retry_at = Instant::now() + RETRY_BACKOFF;
            tokio::select! {
                changed = images.changed() => if changed.is_err() { return },
                () = self.replicas.hosted().await_reopen_request() => {}
                () = sleep_until(retry_at), if !is_complete => {}
            }
        }
    }

    /// Runs one reconciliation pass. Returns `false` if something must be retried.
    async fn reconcile(&self, previous: Option<&Image>, image: &Image) -> bool {
        let commands = Tuning::of_commands(self.replicas.store().segment_bytes());
        let local = self.replicas.hosted().holdings();
        let plan = match previous {
            Some(previous) => Plan::since(previous, image, self.router.id(), &local, commands),
            None => Plan::new(image, self.router.id(), &local, commands),
        };
        for (group, tuning) in plan.tune {
            if let Some(replica) = self.router.node().group(group) {
                replica.log().set_flush(tuning.flush);
                replica.log().set_roll(tuning.roll);
                self.replicas.hosted().set_state(group, Some(LocalReplicaState::Open(tuning)));
            }
        }
        for spec in &plan.take_over {
            self.replicas.close(spec.id).await;
        }
        let replaced = plan.replace.into_iter().map(|spec| (spec, true));
        let opened =
            plan.open.into_iter().chain(plan.take_over).map(|spec| (spec, false)).chain(replaced);
        let opening = opened.map(|(spec, has_old_files)| async move {
            // The files of an earlier replica belong to a different member of the group, so remove
            // them first.
            (!has_old_files || self.remove(spec.id).await) && self.open(spec, image).await
        });
        let opened = stream::iter(opening).in_any_order(GROUPS_IN_FLIGHT_MAX);
        let opened = opened.fold(true, |all, opened| async move { all && opened }).await;
        let removing = plan.remove.into_iter().map(|group| self.remove(group));
        let removed = stream::iter(removing).in_any_order(GROUPS_IN_FLIGHT_MAX);
        removed.fold(opened, |all, removed| async move { all && removed }).await
    }

    /// Opens a replica. Returns `false` if the attempt must be retried.
    async fn open(&self, spec: GroupSpec, image: &Image) -> bool {
        let group = spec.id;
        let tuning = Tuning { flush: spec.flush, roll: spec.roll };
        if let Err(error) = self.replicas.hosted().record_arrival(&spec, image.revision()) {
            tracing::warn!(%group, %error, "cannot persist the arrival of a replica");
            return false;
        }
        let opened = if image.is_coordinator(group) {
            let opened = Arc::clone(&self.groups).open(spec).await;
            opened.map(|(replica, state)| self.transactions.add_coordinator(replica, state))
        } else {
            self.replicas.open(spec).await
        };
        let state = match opened {
            Ok(()) => LocalReplicaState::Open(tuning),
            Err(error) => state_after_error(&error),
        };
        self.replicas.hosted().set_state(group, Some(state));
        state != LocalReplicaState::Closed
    }

    /// Removes a replica. Returns `false` if the attempt must be retried.
    async fn remove(&self, group: GroupId) -> bool {
        self.groups.remove_coordinator(group);
        self.transactions.remove_coordinator(group);
        let removed = self.replicas.remove(group).await;
        if let Err(error) = &removed {
            tracing::warn!(%group, %error, "cannot delete the files of a removed replica");
        }
        removed.is_ok()
    }
}

/// Returns the state of a replica that could not be opened. The node has already logged the reason
/// and lists it as broken. A lack of disk space or file descriptors is retried.
fn state_after_error(error: &io::Error) -> LocalReplicaState {
    match storage::fault::of_storage(error) {
        Some(fault) if fault.is_transient() => LocalReplicaState::Closed,
        Some(_) | None => LocalReplicaState::Broken,
    }
}
