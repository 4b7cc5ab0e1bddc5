//! How full the disks of the cluster are. Each broker looks at its own every second and, while it is not
//! ample, tells the others. Records are refused before a log can break over a full disk:
//!
//! | the disk of | a produce is |
//! |---|---|
//! | the partition's leader is full | refused; its leadership moves to a replica with room |
//! | so many replicas is full that the others are no majority | refused |
//! | fewer replicas is full | taken; the replicas that are full catch up once they have room |
//!
//! Trims, deletes, votes, the metadata and what groups commit are never refused for it: they are small, and
//! some of them make room. A log that stopped all the same, or for want of file descriptors, is opened again
//! by itself once that has passed.

use super::Replicas;
use super::calls::{DiskNote, NoteDisk};
use crate::broker::routing::Target;
use crate::error::{Error, ErrorKind};
use crate::metadata::METADATA_GROUP;
use crate::tasks::blocking;
use futures::future::join_all;
use parking_lot::Mutex;
use raft::{Fault, GroupId, NodeId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage::{DiskSpace, DiskState, planted};
use tokio::time::{Instant, MissedTickBehavior, interval};

/// Between two looks at the disk.
const EVERY: Duration = Duration::from_secs(1);
/// What another broker told of its disk holds so long: it says it again every second.
const TOLD_FOR: Duration = Duration::from_secs(5);
/// When a producer that was refused may come again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// How full the disks of other brokers are, by their last notice.
#[derive(Debug, Default)]
pub(super) struct Disks(Mutex<BTreeMap<NodeId, (DiskNote, Instant)>>);

impl Disks {
    pub(super) fn note(&self, node: NodeId, disk: DiskNote) {
        let mut told = self.0.lock();
        told.retain(|other, (_, at)| *other != node && at.elapsed() < TOLD_FOR);
        if disk.state != DiskState::Ample {
            told.insert(node, (disk, Instant::now()));
        }
    }

    /// Whether nobody told otherwise.
    fn are_ample(&self) -> bool {
        self.0.lock().is_empty()
    }

    fn of(&self, node: NodeId) -> Option<DiskNote> {
        let told = self.0.lock();
        told.get(&node).filter(|(_, at)| at.elapsed() < TOLD_FOR).map(|(note, _)| *note)
    }
}

impl Replicas {
    /// Watches this node's disk for as long as the broker runs.
    pub(in crate::broker) async fn watch_disk(self: Arc<Self>) {
        let mut looks = interval(EVERY);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut told = DiskState::Ample;
        loop {
            looks.tick().await;
            let store = self.store.clone();
            let space = match blocking(move || store.survey()).await {
                Ok(Ok(space)) => space,
                Ok(Err(error)) => {
                    tracing::warn!(%error, "the file system does not say how full it is");
                    continue;
                }
                Err(_cancelled) => return,
            };
            if space.state != told {
                log_change(space);
            }
            if space.state != DiskState::Ample || told != DiskState::Ample {
                self.tell_others(space.into()).await;
            }
            told = space.state;
            self.reopen_stopped();
        }
    }

    /// Notes how full the disk of another broker is.
    pub(in crate::broker) fn note_disk(&self, broker: NodeId, NoteDisk(note): NoteDisk) {
        self.disks.note(broker, note);
    }

    async fn tell_others(&self, note: DiskNote) {
        let (image, deadline) = (self.router.image(), Instant::now() + EVERY);
        let others = image.brokers().map(|broker| broker.id).filter(|id| *id != self.router.id());
        let told =
            others.map(|broker| self.router.ask(broker, METADATA_GROUP, NoteDisk(note), deadline));
        // A broker that does not hear of it now does in a second.
        drop(join_all(told).await);
    }

    /// Has replicas opened again that stopped over something that has passed.
    fn reopen_stopped(&self) {
        if planted!(ShortageStays) {
            return;
        }
        let has_room = self.store.space().state != DiskState::Full;
        let passed = |fault| match fault {
            Fault::NoSpace => has_room,
            Fault::NoDescriptors => true,
            Fault::Damaged | Fault::Device => false,
        };
        let groups = self.router.node().faulty_groups().into_iter();
        let stopped = groups.filter(|group| group.id() != METADATA_GROUP);
        let due = stopped.filter(|group| group.fault().is_some_and(passed));
        self.reopen(&due.map(|group| group.id()).collect::<Vec<GroupId>>());
    }

    /// How full a broker's disk is, if it is known not to be ample.
    pub(in crate::broker) fn disk_of(&self, broker: NodeId) -> Option<DiskNote> {
        let disk = if broker == self.router.id() {
            Some(self.store.space().into())
        } else {
            self.disks.of(broker)
        };
        disk.filter(|disk| disk.state != DiskState::Ample)
    }

    /// Whether a broker's disk takes no records.
    pub(in crate::broker) fn is_disk_full(&self, broker: NodeId) -> bool {
        self.disk_of(broker).is_some_and(|note| note.state == DiskState::Full)
    }

    /// Refuses records for a partition whose replicas have no room for them.
    pub(super) fn check_room(&self, target: &Target) -> Result<(), Error> {
        let is_ample = self.store.space().state == DiskState::Ample && self.disks.are_ample();
        if is_ample || planted!(RoomUnchecked) {
            return Ok(());
        }
        let image = self.router.image();
        let Some(placed) = image.placed(target.group) else { return Ok(()) };
        let full: Vec<NodeId> =
            placed.replicas.iter().copied().filter(|node| self.is_disk_full(*node)).collect();
        if !is_refused(self.router.id(), placed.replicas.len(), &full) {
            return Ok(());
        }
        let disks: Vec<String> =
            full.iter().filter_map(|node| Some(describe(*node, self.disk_of(*node)?))).collect();
        let message = format!(
            "{}: {}; trims and deletes are still done, and make room",
            target.name,
            disks.join(", ")
        );
        Err(Error::new(ErrorKind::DiskFull, message).with_retry_after(RETRY_AFTER))
    }
}

/// Whether the leader refuses records with these of its replicas full.
fn is_refused(leader: NodeId, replicas: usize, full: &[NodeId]) -> bool {
    full.contains(&leader) || (!full.is_empty() && replicas - full.len() <= replicas / 2)
}

/// A clause that says how full a broker's disk is.
pub(in crate::broker) fn describe(node: NodeId, disk: DiskNote) -> String {
    let what = match disk.state {
        DiskState::Ample => "has room",
        DiskState::Low => "is low",
        DiskState::Full => "is full",
    };
    let mib = |bytes: u64| bytes >> 20;
    format!(
        "the disk of broker {node} {what}: {} of {} MiB are free",
        mib(disk.free),
        mib(disk.total)
    )
}

fn log_change(space: DiskSpace) {
    let DiskSpace { total, free, least, state, .. } = space;
    match state {
        DiskState::Ample => tracing::info!(free, total, "the disk has room again"),
        DiskState::Low => tracing::warn!(free, total, least, "the disk is low"),
        DiskState::Full => {
            tracing::error!(free, total, least, "the disk is full: no records are taken");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_refused_without_room_at_the_leader_or_a_majority() {
        let nodes = |ids: &[u64]| -> Vec<NodeId> { ids.iter().copied().map(NodeId).collect() };
        for (replicas, full, refused) in [
            (1, vec![], false),
            (1, vec![1], true),
            (3, vec![], false),
            (3, vec![1], true),
            (3, vec![2], false),
            (3, vec![2, 3], true),
            (5, vec![2, 3], false),
            (5, vec![2, 3, 4], true),
        ] {
            assert_eq!(is_refused(NodeId(1), replicas, &nodes(&full)), refused, "{full:?}");
        }
    }

    #[test]
    fn a_broker_is_named_with_what_it_has_left() {
        let note = DiskNote { state: DiskState::Full, free: 7 << 20, total: 48 << 20 };
        let said = describe(NodeId(3), note);
        assert_eq!(said, "the disk of broker 3 is full: 7 of 48 MiB are free");
    }
}
