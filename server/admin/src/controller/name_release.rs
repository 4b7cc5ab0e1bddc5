//! Frees the names of deleted topics, once enough of their replicas are known to be gone.

use super::Controller;
use protocol::TopicName;
use raft::{NodeId, Role};
use serde::{Deserialize, Serialize};
use server_broker::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use server_core::error::{Error, ErrorKind};
use server_core::fan_out::join_all;
use server_core::metadata::image::{NameRelease, Reservation};
use server_core::metadata::{Image, METADATA_GROUP};
use server_core::tasks::boxed;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time that a broker has to confirm deletions, and the controller to release their names.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The delay of a release that no creation asks for. It lets many deletions share one entry.
const RELEASE_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of names in one entry.
const NAMES_MAX: usize = 1000;

/// Waits until a broker has removed its replicas of the topics that were deleted up to a revision.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ConfirmDeletions(u64);

declare_call!(ConfirmDeletions => (), 142, Safe);

plain_messages!(ConfirmDeletions);

impl Serve<ConfirmDeletions> for Controller {
    async fn serve(
        &self,
        _: &Target,
        ConfirmDeletions(revision): ConfirmDeletions,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        self.replicas.hosted().await_reconciled(revision, &[], deadline).await?;
        // The new image is not enough, because a restart could return to an older one.
        let image = self.router.image();
        let open = self.router.node().groups().into_iter().map(|group| group.id());
        let deleted: Vec<_> = open.filter(|group| image.is_deleted(*group)).collect();
        Ok(self.replicas.hosted().await_reconciled(revision, &deleted, deadline).await?)
    }
}

impl Controller {
    /// Releases names while this node is the controller. Runs for the lifetime of the broker.
    pub(crate) async fn release_names_periodically(self: Arc<Self>) {
        let mut images = self.router.images();
        while images.wait_for(|image| image.reservations().next().is_some()).await.is_ok() {
            sleep(RELEASE_INTERVAL).await;
            if matches!(self.metadata.role(), Role::Leading { .. }) {
                let image = self.router.image();
                let reservations: Vec<_> = image.reservations().collect();
                if let Err(error) = self.release(&image, &reservations).await {
                    tracing::debug!(why = ?error, "the names of deleted topics stay reserved");
                }
            }
        }
    }

    /// Releases a name if it is reserved, so that a new topic can have it.
    #[boxed]
    pub(crate) async fn release_name(&self, name: &TopicName) -> Result<(), NotServed> {
        let image = self.router.image();
        let Some(reservation) = image.reservation(name) else { return Ok(()) };
        if !matches!(self.metadata.role(), Role::Leading { .. }) {
            return Err(self.router.not_leader(self.metadata.leader()));
        }
        let writers = self.release(&image, &[(name, reservation)]).await?;
        if writers.is_empty() {
            return Ok(());
        }
        let brokers: Vec<String> = writers.iter().map(NodeId::to_string).collect();
        let message = format!(
            "the name {name} is reserved, because the replicas of the deleted topic on broker {} may \
             still accept writes; start or reconnect them, or give up a lost one with `ottla broker \
             decommission`",
            brokers.join(" and ")
        );
        Err(Error::new(ErrorKind::BrokerUnavailable, message).into())
    }

    /// Releases the names that can be, and returns the brokers for which the others wait.
    async fn release(
        &self,
        image: &Image,
        reservations: &[(&TopicName, &Reservation)],
    ) -> Result<BTreeSet<NodeId>, NotServed> {
        let brokers = reservations.iter().flat_map(|(_, reservation)| reservation.brokers());
        let brokers: BTreeSet<NodeId> = brokers.collect();
        let replies = join_all(brokers.iter().map(|id| self.has_stopped(image, *id))).await;
        let stopped: BTreeSet<NodeId> =
            brokers.into_iter().zip(replies).filter(|(_, it)| *it).map(|(id, _)| id).collect();
        let mut released = Vec::new();
        let mut awaited = BTreeSet::new();
        for (name, reservation) in reservations {
            let writers = reservation.writers(|broker| stopped.contains(&broker));
            if writers.is_empty() {
                released.push(((*name).clone(), reservation.revision));
            }
            awaited.extend(writers);
        }
        for names in released.chunks(NAMES_MAX) {
            let deadline = Instant::now() + TIMEOUT;
            // A change that is being planned would become stale by this one.
            let _permit = self.lock_changes(deadline).await?;
            drop(self.propose_entry(NameRelease(names.to_vec()).encode(), deadline).await?);
        }
        Ok(awaited)
    }

    /// Returns whether a broker has removed its replicas of all deleted topics, or is given up.
    async fn has_stopped(&self, image: &Image, broker: NodeId) -> bool {
        let (call, deadline) = (ConfirmDeletions(image.revision()), Instant::now() + TIMEOUT);
        if image.broker(broker).is_none() {
            true
        } else if broker == self.router.id() {
            self.serve(&Target::metadata(Vec::new()), call, deadline).await.is_ok()
        } else if !self.liveness.is_alive(broker) && self.router.node().is_silent(broker) {
            // A call to a machine that is switched off would use the whole timeout.
            false
        } else {
            let reply = self.router.call_broker(broker, METADATA_GROUP, call, deadline).await;
            matches!(reply, Ok(Ok(())))
        }
    }
}
