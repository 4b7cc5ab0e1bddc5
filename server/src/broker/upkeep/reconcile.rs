//! Makes this node hold what the metadata gives it: opens, removes and re-tunes the replicas of partitions and
//! coordinators, and keeps the addresses of peers. One pass at a time, groups within a pass in parallel.

use crate::broker::cluster::Cluster;
use crate::broker::groups::ConsumerGroups;
use crate::broker::replicas::Replicas;
use crate::broker::routing::Router;
use crate::metadata::Image;
use crate::metadata::reconcile::{Held, Plan};
use crate::metadata::settings::Tuning;
use futures::StreamExt;
use futures::stream;
use raft::{GroupId, GroupSpec};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Groups that are opened or removed at once: each waits for the disk, and a node may have hundreds.
const GROUPS_AT_ONCE: usize = 16;
/// When a removal that failed is tried again, or an opening that can succeed the next time.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Makes this node hold what the metadata gives it.
pub(in crate::broker) struct Reconciler {
    pub(in crate::broker) router: Arc<Router>,
    pub(in crate::broker) replicas: Arc<Replicas>,
    pub(in crate::broker) cluster: Arc<Cluster>,
    pub(in crate::broker) groups: Arc<ConsumerGroups>,
}

impl Reconciler {
    /// Runs for as long as the broker.
    pub(in crate::broker) async fn run(self) {
        let mut images = self.router.images();
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            self.cluster.keep_peers(&image);
            let whole = self.pass(&image).await;
            self.replicas.follow(image.revision());
            let again = Instant::now() + RETRY_AFTER;
            tokio::select! {
                changed = images.changed() => if changed.is_err() { return },
                () = self.replicas.reopening() => {}
                () = sleep_until(again), if !whole => {}
            }
        }
    }

    /// One comparison and what follows from it; false if something is to be tried again.
    async fn pass(&self, image: &Image) -> bool {
        let commands = Tuning::of_commands(self.replicas.store().segment_bytes());
        let plan = Plan::new(image, self.router.id(), &self.replicas.holdings(), commands);
        for (group, tuning) in plan.tune {
            if let Some(open) = self.router.node().group(group) {
                open.log().set_flush(tuning.flush);
                open.log().set_roll(tuning.roll);
                self.replicas.note(group, Some(Held::Open(tuning)));
            }
        }
        for spec in &plan.take_over {
            self.replicas.close(spec.id).await;
        }
        let replaced = plan.replace.into_iter().map(|spec| (spec, true));
        let opened =
            plan.open.into_iter().chain(plan.take_over).map(|spec| (spec, false)).chain(replaced);
        let opening = opened.map(|(spec, has_earlier)| async move {
            // The files of an earlier replica say what another member of the group had.
            (!has_earlier || self.remove(spec.id).await) && self.open(spec, image).await
        });
        let opened = stream::iter(opening).buffer_unordered(GROUPS_AT_ONCE);
        let opened = opened.fold(true, |all, opened| async move { all && opened }).await;
        let removing = plan.remove.into_iter().map(|group| self.remove(group));
        let removed = stream::iter(removing).buffer_unordered(GROUPS_AT_ONCE);
        removed.fold(opened, |all, removed| async move { all && removed }).await
    }

    /// Opens a replica; false if it is to be tried again.
    async fn open(&self, spec: GroupSpec, image: &Image) -> bool {
        let (group, tuning) = (spec.id, Tuning { flush: spec.flush, roll: spec.roll });
        if let Err(error) = self.replicas.expect(&spec, image.revision()) {
            tracing::warn!(%group, %error, "the arrival of a replica cannot be written down");
            return false;
        }
        let opened = if image.is_coordinator(group) {
            self.groups.open(spec).await
        } else {
            self.replicas.open(spec).await
        };
        let held = match opened {
            Ok(()) => Held::Open(tuning),
            Err(error) => not_opened(&error),
        };
        self.replicas.note(group, Some(held));
        held != Held::Closed
    }

    /// Removes a replica; false if it is to be tried again.
    async fn remove(&self, group: GroupId) -> bool {
        self.groups.forget(group);
        let removed = self.replicas.remove(group).await;
        if let Err(error) = &removed {
            tracing::warn!(%group, %error, "the files of a replica that is to go are still here");
        }
        removed.is_ok()
    }
}

/// The state of a replica that could not be opened; the node lists it as broken and has logged why. For want of space or
/// descriptors it is tried again.
fn not_opened(error: &io::Error) -> Held {
    match storage::fault::of_storage(error) {
        Some(fault) if fault.passes() => Held::Closed,
        Some(_) | None => Held::Broken,
    }
}
