//! Disk usage across the cluster. Each broker checks its own disk every second, and notifies the
//! others while it is low or full. Records are rejected before a full disk can make a log fail:
//!
//! | full disk on | a produce request is |
//! |---|---|
//! | the partition's leader | rejected; leadership moves to a replica with free space |
//! | enough replicas that the rest are not a quorum | rejected |
//! | fewer replicas | accepted; the full replicas catch up once they have free space |
//!
//! Trims, deletes, votes, metadata changes and offset commits are never rejected for lack of space,
//! because they are small and some of them free space. A log that stops anyway, or that runs out of
//! file descriptors, is reopened automatically once the condition clears.

use super::Replicas;
use super::calls::{DiskUsageReport, ReportDiskUsage};
use crate::routing::Target;
use futures::future::join_all;
use parking_lot::Mutex;
use raft::{Fault, GroupId, NodeId};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::METADATA_GROUP;
use server_core::tasks::blocking;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage::{DiskSpace, DiskState, planted};
use tokio::time::{Instant, MissedTickBehavior, interval};

/// The interval between disk checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long another broker's disk report stays valid. The broker repeats it every second.
const REPORT_TTL: Duration = Duration::from_secs(5);
/// The retry delay for a rejected producer.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The last disk report of each other broker whose disk is low or full.
#[derive(Debug, Default)]
pub(super) struct Disks(Mutex<BTreeMap<NodeId, (DiskUsageReport, Instant)>>);

impl Disks {
    pub(super) fn record(&self, node: NodeId, disk: DiskUsageReport) {
        let mut reports = self.0.lock();
        reports.retain(|other, (_, at)| *other != node && at.elapsed() < REPORT_TTL);
        if disk.state != DiskState::Ample {
            reports.insert(node, (disk, Instant::now()));
        }
    }

    /// Returns whether no other broker has reported a low or full disk.
    fn all_ample(&self) -> bool {
        self.0.lock().is_empty()
    }

    fn get(&self, node: NodeId) -> Option<DiskUsageReport> {
        let reports = self.0.lock();
        reports.get(&node).filter(|(_, at)| at.elapsed() < REPORT_TTL).map(|(report, _)| *report)
    }
}

impl Replicas {
    /// Watches this node's disk for as long as the broker runs.
    pub(crate) async fn watch_disk(self: Arc<Self>) {
        let mut ticker = interval(CHECK_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut previous = DiskState::Ample;
        loop {
            ticker.tick().await;
            let store = self.store.clone();
            let space = match blocking(move || store.survey()).await {
                Ok(Ok(space)) => space,
                Ok(Err(error)) => {
                    tracing::warn!(%error, "cannot read the free space of the file system");
                    continue;
                }
                Err(_cancelled) => return,
            };
            if space.state != previous {
                log_change(space);
            }
            if space.state != DiskState::Ample || previous != DiskState::Ample {
                self.broadcast_disk_usage(space.into()).await;
            }
            previous = space.state;
            self.reopen_stopped();
        }
    }

    /// Records another broker's disk report.
    pub(crate) fn record_disk_report(
        &self,
        broker: NodeId,
        ReportDiskUsage(report): ReportDiskUsage,
    ) {
        self.disks.record(broker, report);
    }

    async fn broadcast_disk_usage(&self, report: DiskUsageReport) {
        let image = self.router.image();
        let deadline = Instant::now() + CHECK_INTERVAL;
        let others = image.brokers().map(|broker| broker.id).filter(|id| *id != self.router.id());
        let calls = others.map(|broker| {
            self.router.call_broker(broker, METADATA_GROUP, ReportDiskUsage(report), deadline)
        });
        // A broker that misses this report gets the next one a second later.
        drop(join_all(calls).await);
    }

    /// Reopens replicas that stopped because of a shortage that has since cleared.
    fn reopen_stopped(&self) {
        if planted!(ShortageStays) {
            return;
        }
        let has_space = self.store.space().state != DiskState::Full;
        let has_cleared = |fault| match fault {
            Fault::NoSpace => has_space,
            Fault::NoDescriptors => true,
            Fault::Damaged | Fault::Device => false,
        };
        let groups = self.router.node().faulty_groups().into_iter();
        let stopped = groups.filter(|group| group.id() != METADATA_GROUP);
        let due = stopped.filter(|group| group.fault().is_some_and(has_cleared));
        self.reopen(&due.map(|group| group.id()).collect::<Vec<GroupId>>());
    }

    /// Returns a broker's disk usage if its disk is known to be low or full.
    pub(crate) fn low_disk_usage(&self, broker: NodeId) -> Option<DiskUsageReport> {
        let disk = if broker == self.router.id() {
            Some(self.store.space().into())
        } else {
            self.disks.get(broker)
        };
        disk.filter(|disk| disk.state != DiskState::Ample)
    }

    /// Returns whether a broker's disk is too full to accept records.
    pub(crate) fn is_disk_full(&self, broker: NodeId) -> bool {
        self.low_disk_usage(broker).is_some_and(|report| report.state == DiskState::Full)
    }

    /// Rejects records for a partition whose replicas lack the disk space for them.
    pub(super) fn check_disk_space(&self, target: &Target) -> Result<(), Error> {
        let is_ample = self.store.space().state == DiskState::Ample && self.disks.all_ample();
        if is_ample {
            return Ok(());
        }
        if planted!(RoomUnchecked) {
            return Ok(());
        }
        let image = self.router.image();
        let Some(placement) = image.placement(target.group) else { return Ok(()) };
        let full: Vec<NodeId> =
            placement.replicas.iter().copied().filter(|node| self.is_disk_full(*node)).collect();
        if !rejects_writes(self.router.id(), placement.replicas.len(), &full) {
            return Ok(());
        }
        let disks: Vec<String> = full
            .iter()
            .filter_map(|node| Some(describe_disk(*node, self.low_disk_usage(*node)?)))
            .collect();
        let message =
            format!("{}: {}; trim or delete topics to free space", target.name, disks.join(", "));
        Err(Error::new(ErrorKind::DiskFull, message).with_retry_after(RETRY_AFTER))
    }
}

/// Returns whether the leader rejects records when the disks of the `full` replicas are full.
fn rejects_writes(leader: NodeId, replicas: usize, full: &[NodeId]) -> bool {
    full.contains(&leader) || (!full.is_empty() && replicas - full.len() <= replicas / 2)
}

/// Describes a broker's disk usage for errors and health reports.
pub(crate) fn describe_disk(node: NodeId, disk: DiskUsageReport) -> String {
    let condition = match disk.state {
        DiskState::Ample => "has enough free space",
        DiskState::Low => "is low on space",
        DiskState::Full => "is full",
    };
    let mib = |bytes: u64| bytes >> 20;
    format!(
        "the disk of broker {node} {condition}: {} of {} MiB are free",
        mib(disk.free),
        mib(disk.total)
    )
}

fn log_change(space: DiskSpace) {
    let DiskSpace { total, free, least, state, .. } = space;
    match state {
        DiskState::Ample => tracing::info!(free, total, "the disk has enough free space again"),
        DiskState::Low => tracing::warn!(free, total, least, "the disk is low on space"),
        DiskState::Full => {
            tracing::error!(free, total, least, "the disk is full: records are rejected");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn produce_is_rejected_when_the_leader_or_a_majority_has_a_full_disk() {
        let nodes = |ids: &[u64]| -> Vec<NodeId> { ids.iter().copied().map(NodeId).collect() };
        for (replicas, full, expected) in [
            (1, vec![], false),
            (1, vec![1], true),
            (3, vec![], false),
            (3, vec![1], true),
            (3, vec![2], false),
            (3, vec![2, 3], true),
            (5, vec![2, 3], false),
            (5, vec![2, 3, 4], true),
        ] {
            assert_eq!(rejects_writes(NodeId(1), replicas, &nodes(&full)), expected, "{full:?}");
        }
    }

    #[test]
    fn disk_full_message_names_the_broker_and_its_free_space() {
        let report = DiskUsageReport { state: DiskState::Full, free: 7 << 20, total: 48 << 20 };
        let message = describe_disk(NodeId(3), report);
        assert_eq!(message, "the disk of broker 3 is full: 7 of 48 MiB are free");
    }
}
