//! Disk usage across the cluster. Each broker checks its own disk every second, and notifies the
//! others while it is low or full. Records are rejected before a full disk can make a log fail:
//!
//! | full disk on | a produce request is |
//! |---|---|
//! | the partition's leader | rejected; leadership moves to a replica with free space |
//! | enough replicas that the rest are not a quorum | rejected |
//! | fewer replicas | accepted; the full replicas catch up once they have free space |
//!
//! A [runaway](runaway) topic is rejected earlier, while the disks are only low.
//!
//! Trims, deletes, votes, metadata changes and offset commits are never rejected for lack of space,
//! because they are small and some of them free space. A log that stops anyway, or that runs out of
//! file descriptors, is reopened automatically once the condition clears.

mod calls;
mod runaway;
mod topics;

pub(crate) use calls::DiskUsageReport;
pub use calls::{ReportDiskUsage, ReportScarceInodes};
pub use topics::{DiskTopics, format_size};

use crate::routing::{Router, Target};
use futures::future::join3;
use parking_lot::Mutex;
use raft::{GroupId, NodeId};
use server_core::error::{Error, ErrorKind};
use server_core::fan_out::join_all;
use server_core::metadata::METADATA_GROUP;
use server_core::tasks::blocking;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage::{DiskSpace, DiskState, Store, planted};
use thread_safe::ThreadSafe;
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, interval};
use topics::LocalTopics;
use uuid::Uuid;

/// The interval between disk checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long another broker's disk report stays valid. The broker repeats it every second.
const REPORT_TTL: Duration = Duration::from_secs(5);
/// The retry delay for a rejected producer.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long the reports of disks that became low together with this node's may take to arrive.
const REPORT_DELAY: Duration = Duration::from_secs(3);

/// Determines how early a write is rejected for lack of space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Priority {
    /// A low disk rejects the write if its topic is a runaway.
    Normal,
    /// Only a full disk rejects the write.
    High,
}

/// The disks of the cluster that are low or full.
#[derive(ThreadSafe)]
pub struct Disks {
    router: Arc<Router>,
    store: Store,
    /// The last reports of the other brokers.
    usage: Reports<DiskUsageReport>,
    scarce_inodes: Reports<u64>,
    topics: Reports<Arc<DiskTopics>>,
    local: LocalTopics,
    /// Notified by each check that finds such a disk.
    found_low: Notify,
}

#[derive(Debug)]
struct Reports<T>(Mutex<BTreeMap<NodeId, (T, Instant)>>);

impl<T> Default for Reports<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone> Reports<T> {
    fn set(&self, node: NodeId, report: Option<T>) {
        match report {
            Some(report) => self.0.lock().insert(node, (report, Instant::now())),
            None => self.0.lock().remove(&node),
        };
    }

    fn get(&self, node: NodeId) -> Option<T> {
        let reports = self.0.lock();
        reports.get(&node).filter(|(_, at)| at.elapsed() < REPORT_TTL).map(|(it, _)| it.clone())
    }

    fn remove_expired(&self) {
        self.0.lock().retain(|_, (_, at)| at.elapsed() < REPORT_TTL);
    }

    fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
}

impl Disks {
    pub fn new(router: Arc<Router>, store: Store) -> Self {
        Self {
            router,
            store,
            usage: Reports::default(),
            scarce_inodes: Reports::default(),
            topics: Reports::default(),
            local: LocalTopics::default(),
            found_low: Notify::new(),
        }
    }

    /// Watches this node's disk for as long as the broker runs.
    pub(crate) async fn watch_disk(&self, after_check: impl Fn()) {
        let mut ticker = interval(CHECK_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut previous = DiskState::Ample;
        loop {
            ticker.tick().await;
            self.usage.remove_expired();
            self.scarce_inodes.remove_expired();
            self.topics.remove_expired();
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
            self.local.measure(&self.router, &self.store);
            if !self.are_disks_ample() {
                self.found_low.notify_waiters();
            }
            if space.state != DiskState::Ample || previous != DiskState::Ample {
                let report = DiskUsageReport::from(space);
                let inodes = self.broadcast_scarce_inodes(report.scarce_inodes);
                join3(inodes, self.broadcast_disk_usage(report), self.broadcast_disk_topics())
                    .await;
            }
            previous = space.state;
            after_check();
        }
    }

    /// Records another broker's disk report.
    pub(crate) fn record_disk_report(
        &self,
        broker: NodeId,
        ReportDiskUsage(report): ReportDiskUsage,
    ) {
        self.usage.set(broker, Some(report).filter(|usage| usage.state != DiskState::Ample));
    }

    /// Records that another broker's disk is short of inodes.
    pub(crate) fn record_scarce_inodes(
        &self,
        broker: NodeId,
        ReportScarceInodes(free): ReportScarceInodes,
    ) {
        self.scarce_inodes.set(broker, Some(free));
    }

    /// Records which topics fill another broker's disk.
    pub(crate) fn record_disk_topics(&self, broker: NodeId, topics: DiskTopics) {
        self.topics.set(broker, Some(Arc::new(topics)));
    }

    async fn broadcast_disk_topics(&self) {
        let Some(topics) = self.disk_topics(self.router.id()) else { return };
        let image = self.router.image();
        let deadline = Instant::now() + CHECK_INTERVAL;
        let others = image.brokers().map(|broker| broker.id).filter(|id| *id != self.router.id());
        let calls = others.map(|broker| {
            self.router.call_broker(broker, METADATA_GROUP, DiskTopics::clone(&topics), deadline)
        });
        drop(join_all(calls).await);
    }

    async fn broadcast_scarce_inodes(&self, free: Option<u64>) {
        let Some(free) = free else { return };
        let image = self.router.image();
        let deadline = Instant::now() + CHECK_INTERVAL;
        let others = image.brokers().map(|broker| broker.id).filter(|id| *id != self.router.id());
        let calls = others.map(|broker| {
            self.router.call_broker(broker, METADATA_GROUP, ReportScarceInodes(free), deadline)
        });
        drop(join_all(calls).await);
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

    /// Returns a broker's disk usage if its disk is known to be low or full.
    pub fn low_disk_usage(&self, broker: NodeId) -> Option<DiskUsageReport> {
        let disk = if broker == self.router.id() {
            Some(self.store.space().into())
        } else {
            self.usage.get(broker).map(|report| DiskUsageReport {
                scarce_inodes: self.scarce_inodes.get(broker),
                ..report
            })
        };
        disk.filter(|disk| disk.state != DiskState::Ample)
    }

    /// Returns whether a broker's disk is too full to accept records.
    pub fn is_disk_full(&self, broker: NodeId) -> bool {
        self.low_disk_usage(broker).is_some_and(|report| report.state == DiskState::Full)
    }

    fn are_disks_ample(&self) -> bool {
        self.store.space().state == DiskState::Ample && self.usage.is_empty()
    }

    /// Waits for the next check that finds a low or full disk anywhere in the cluster.
    pub async fn await_low_disk(&self) {
        self.found_low.notified().await;
    }

    /// Returns whether a group has a replica on a low or full disk. The target of a move does not
    /// count, because it stops copying.
    pub fn is_on_low_disk(&self, group: GroupId) -> bool {
        let is_low = |node: &NodeId| self.low_disk_usage(*node).is_some();
        self.router
            .image()
            .placement(group)
            .is_some_and(|placement| placement.replicas.iter().any(is_low))
    }

    /// Returns the topics that fill a broker's disk, if it is low or full and has reported them.
    fn disk_topics(&self, broker: NodeId) -> Option<Arc<DiskTopics>> {
        self.low_disk_usage(broker)?;
        if broker == self.router.id() {
            self.local.latest().map(|latest| latest.topics)
        } else {
            self.topics.get(broker)
        }
    }

    /// Returns a warning for each low or full disk, which names the visible topics that fill it.
    pub fn disk_warnings(&self, is_visible: impl Fn(&str) -> bool) -> Vec<String> {
        let image = self.router.image();
        let name_of = |id| Some(image.topic_of(id)?.0.to_string()).filter(|name| is_visible(name));
        image.brokers().filter_map(|it| self.disk_topics(it.id)?.describe(it.id, name_of)).collect()
    }

    /// Returns the number of runaway topics on this node's disk.
    pub fn runaway_count(&self) -> usize {
        self.disk_topics(self.router.id()).map_or(0, |topics| topics.runaways.len())
    }

    /// Rejects records for a partition whose replicas lack the disk space for them. The error names
    /// no other topic, because the leader does not know which ones the client may describe.
    pub(crate) fn check_disk_space(
        &self,
        target: &Target,
        priority: Priority,
    ) -> Result<(), Error> {
        if self.are_disks_ample() {
            return Ok(());
        }
        if planted!(RoomUnchecked) {
            return Ok(());
        }
        self.local.measure_if_outdated(&self.router, &self.store);
        let image = self.router.image();
        let Some((_, _, topic, placement)) = image.group(target.group) else { return Ok(()) };
        let full: Vec<NodeId> =
            placement.replicas.iter().copied().filter(|node| self.is_disk_full(*node)).collect();
        let (brokers, advice) = if rejects_writes(self.router.id(), placement.replicas.len(), &full)
        {
            (full, "add a broker, or shorten the retention of the largest topics or trim them")
        } else if priority == Priority::Normal
            && let Some(brokers) = self.disks_rejecting(topic.id, &placement.replicas)
        {
            let advice = "this topic grows fastest and is rejected first; add a broker, or shorten \
                          its retention or trim it";
            (brokers, advice)
        } else {
            return Ok(());
        };
        let disks: Vec<String> = brokers
            .iter()
            .filter_map(|node| Some(describe_disk(*node, self.low_disk_usage(*node)?)))
            .collect();
        let message = format!("{}: {}; {advice}", target.name, disks.join(", "));
        Err(Error::new(ErrorKind::DiskFull, message).with_retry_after(RETRY_AFTER))
    }

    /// Returns the brokers on which a topic is a runaway, if that stops a partition on `replicas`.
    fn disks_rejecting(&self, topic: Uuid, replicas: &[NodeId]) -> Option<Vec<NodeId>> {
        let is_filled = |node: &NodeId| {
            self.disk_topics(*node).is_some_and(|topics| topics.runaways.contains(&topic))
        };
        let filled: Vec<NodeId> = replicas.iter().copied().filter(is_filled).collect();
        if filled.is_empty() {
            return None;
        }
        let low = replicas.iter().filter(|node| self.low_disk_usage(**node).is_some()).count();
        let leader_low_for = self.local.latest().map(|latest| latest.low_since.elapsed());
        rejects_runaway(replicas.len(), low, leader_low_for).then_some(filled)
    }
}

/// Returns whether the leader rejects a runaway topic when `low` replicas have reported a low or
/// full disk. A minority does not suffice, because the partition continues even if those are full.
fn rejects_runaway(replicas: usize, low: usize, leader_low_for: Option<Duration>) -> bool {
    replicas - low <= replicas / 2 || leader_low_for.is_some_and(|time| time < REPORT_DELAY)
}

/// Returns whether the leader rejects records when the disks of the `full` replicas are full.
fn rejects_writes(leader: NodeId, replicas: usize, full: &[NodeId]) -> bool {
    full.contains(&leader) || (!full.is_empty() && replicas - full.len() <= replicas / 2)
}

/// Describes a broker's disk usage for errors and health reports.
pub fn describe_disk(node: NodeId, disk: DiskUsageReport) -> String {
    let condition = match disk.state {
        DiskState::Ample => "has enough free space",
        DiskState::Low => "is low on space",
        DiskState::Full => "is full",
    };
    let mib = |bytes: u64| bytes >> 20;
    let inodes = disk.scarce_inodes.map(|free| format!(", but only {free} inodes"));
    let inodes = inodes.unwrap_or_default();
    format!(
        "the disk of broker {node} {condition}: {} of {} MiB are free{inodes}",
        mib(disk.free),
        mib(disk.total)
    )
}

fn log_change(space: DiskSpace) {
    let DiskSpace { total, free, least, state, free_inodes, .. } = space;
    match state {
        DiskState::Ample => tracing::info!(free, total, "the disk has enough free space again"),
        DiskState::Low => {
            tracing::warn!(free, total, least, free_inodes, "the disk is low on space");
        }
        DiskState::Full => {
            tracing::error!(
                free,
                total,
                least,
                free_inodes,
                "the disk is full: records are rejected"
            );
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
    fn a_runaway_is_rejected_unless_a_quorum_is_known_to_have_space() {
        for (replicas, low, leader_low_for, expected) in [
            (1, 1, Some(REPORT_DELAY), true),
            (3, 1, None, false),
            (3, 1, Some(Duration::ZERO), true),
            (3, 1, Some(REPORT_DELAY), false),
            (3, 2, None, true),
            (5, 2, None, false),
        ] {
            let is_rejected = rejects_runaway(replicas, low, leader_low_for);
            assert_eq!(is_rejected, expected, "{low} of {replicas}, {leader_low_for:?}");
        }
    }

    #[test]
    fn disk_full_message_names_the_broker_and_its_free_space() {
        let report = DiskUsageReport {
            state: DiskState::Full,
            free: 7 << 20,
            total: 48 << 20,
            scarce_inodes: None,
        };
        let message = describe_disk(NodeId(3), report);
        assert_eq!(message, "the disk of broker 3 is full: 7 of 48 MiB are free");
        let message =
            describe_disk(NodeId(3), DiskUsageReport { scarce_inodes: Some(9), ..report });
        assert!(message.ends_with("7 of 48 MiB are free, but only 9 inodes"), "{message}");
    }
}
