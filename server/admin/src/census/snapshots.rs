//! Takes the snapshots of brokers, disks and logs from which the planner works.
//!
//! Logs are measured before disks. Bytes that a move writes in between then count twice rather than
//! not at all.

use super::{Census, capacity};
use crate::planner::{BrokerFacts, Condition, Disk, LogFacts, Snapshot, placements};
use futures::future::join_all;
use raft::{Fault, GroupId, NodeId};
use serde::{Deserialize, Serialize};
use server_broker::cluster::count;
use server_broker::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use server_core::config::Engine;
use server_core::metadata::{Image, METADATA_GROUP};
use server_core::tasks::blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use storage::{DiskState, Log};
use tokio::time::{Instant, timeout_at};

/// The time a broker has to report its disk when no log is measured, which needs no I/O.
const DISK_TIMEOUT: Duration = Duration::from_millis(250);
/// The time a broker has to measure logs for a request. A snapshot may wait twice as long.
pub(crate) const MEASURE_TIMEOUT: Duration = Duration::from_secs(2);

/// Requests the size of a broker's disk, and of its replicas of `groups`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetDisk {
    groups: Vec<GroupId>,
}

declare_call!(GetDisk => DiskReport, 220, Safe);

/// The response to [`GetDisk`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DiskReport {
    disk: Disk,
    state: DiskState,
    uses_sled: bool,
    is_stopping: bool,
    log_bytes: Vec<(GroupId, u64)>,
    /// The replicas that have an I/O error.
    failed: BTreeSet<GroupId>,
    has_had_io_errors: bool,
}

plain_messages!(GetDisk, DiskReport);

impl Census {
    /// Returns whether a broker has been unresponsive or impaired for so long that its replicas are
    /// replaced.
    pub(crate) fn is_lost(&self, broker: NodeId) -> bool {
        let timeout = self.cluster.config().repair_after;
        let silence = if broker == self.router.id() {
            Duration::ZERO
        } else {
            self.liveness.polls().silence(broker)
        };
        let impairment = self.history().impaired_for(broker, Instant::now());
        !timeout.is_zero() && silence.max(impairment) >= timeout
    }

    pub(crate) fn condition(&self, broker: NodeId) -> Condition {
        if self.is_lost(broker) {
            Condition::Lost
        } else if !self.liveness.is_alive(broker) {
            Condition::Down
        } else if self.liveness.is_stopping(broker) {
            Condition::Stopping
        } else if self.liveness.is_impaired(broker) {
            Condition::Impaired
        } else {
            Condition::Up
        }
    }

    /// Returns a snapshot of this node's current knowledge, which includes only the sizes of low
    /// disks.
    pub(crate) fn snapshot(&self, image: &Image) -> Snapshot {
        let mut brokers: BTreeMap<NodeId, BrokerFacts> =
            image.removed().map(|node| (node, BrokerFacts::new(Condition::Lost))).collect();
        for node in image.brokers().map(|broker| broker.id) {
            let mut facts = BrokerFacts::new(self.condition(node));
            let descriptors =
                self.liveness.polls().descriptors(node).unwrap_or_else(capacity::descriptor_limit);
            facts.open_replicas_max = capacity::replicas_for(descriptors);
            if node == self.router.id() {
                facts.failed = self.replicas_with_io_errors();
            }
            if let Some(usage) = self.replicas.disks().low_disk_usage(node) {
                facts.disk_state = usage.state;
                // The usage report lacks the low threshold. Use the free space, which is a lower
                // bound for it on a low disk.
                facts.disk = Some(Disk { total: usage.total, free: usage.free, low: usage.free });
            }
            brokers.insert(node, facts);
        }
        Snapshot {
            brokers,
            unregistered: self.unregistered_nodes(image),
            replicas_max: self.replicas_max,
            ..Snapshot::default()
        }
    }

    /// Returns a snapshot with the sizes of the disks, which suffices for empty replicas.
    pub(crate) async fn snapshot_with_disks(&self, image: &Image) -> Snapshot {
        let mut snapshot = self.snapshot(image);
        self.add_disks(&mut snapshot, BTreeMap::new(), DISK_TIMEOUT).await;
        snapshot
    }

    /// Returns a snapshot with the sizes of all disks and logs.
    pub(crate) async fn snapshot_with_logs(&self, image: &Image, timeout: Duration) -> Snapshot {
        let mut snapshot = self.snapshot(image);
        let groups = placements(image).map(|placement| placement.group).collect();
        let reports = self.gather_status_within(image, Some(groups), timeout).await;
        for (node, broker) in &mut snapshot.brokers {
            broker.is_report_late =
                broker.condition == Condition::Up && reports.unresponsive.contains(node);
        }
        let mut incomplete: BTreeMap<NodeId, Vec<GroupId>> = BTreeMap::new();
        for placement in placements(image) {
            let mut log = LogFacts::default();
            if let Some((_, status)) = reports.leader(placement.group) {
                log.bytes = status.size_bytes;
                log.has_quorum = status.has_quorum;
                log.in_sync.clone_from(&status.in_sync);
            }
            for node in
                placement.candidates().into_iter().filter(|node| !log.in_sync.contains(node))
            {
                incomplete.entry(node).or_default().push(placement.group);
            }
            snapshot.logs.insert(placement.group, log);
        }
        self.add_disks(&mut snapshot, incomplete, timeout).await;
        snapshot
    }

    async fn add_disks(
        &self,
        snapshot: &mut Snapshot,
        mut groups: BTreeMap<NodeId, Vec<GroupId>>,
        timeout: Duration,
    ) {
        let deadline = Instant::now() + timeout;
        let mut queries = Vec::new();
        for (node, broker) in &mut snapshot.brokers {
            if broker.condition == Condition::Up && !broker.is_report_late {
                let call = GetDisk { groups: groups.remove(node).unwrap_or_default() };
                queries.push(async move {
                    (*node, broker, self.query_disk(*node, call, deadline).await)
                });
            }
        }
        for (node, broker, report) in join_all(queries).await {
            let Some(report) = report else {
                broker.is_report_late = true;
                continue;
            };
            broker.disk = Some(report.disk);
            broker.disk_state = report.state;
            broker.uses_sled = report.uses_sled;
            broker.failed = report.failed;
            broker.has_had_io_errors = report.has_had_io_errors;
            if report.is_stopping {
                broker.condition = Condition::Stopping;
            }
            for (group, bytes) in report.log_bytes {
                let log = snapshot.logs.entry(group).or_default();
                log.partial_bytes.insert(node, bytes);
                // Without a leader to report the log's size, use the size of the largest replica.
                if !log.has_quorum {
                    log.bytes = log.bytes.max(bytes);
                }
            }
        }
    }

    async fn query_disk(
        &self,
        broker: NodeId,
        call: GetDisk,
        deadline: Instant,
    ) -> Option<DiskReport> {
        if broker == self.router.id() {
            return timeout_at(deadline, self.report_disk(&call.groups)).await.ok();
        }
        self.router.call_broker(broker, METADATA_GROUP, call, deadline).await.ok()?.ok()
    }

    async fn report_disk(&self, groups: &[GroupId]) -> DiskReport {
        let node = self.router.node();
        let logs: Vec<(GroupId, Log)> =
            groups.iter().filter_map(|id| Some((*id, node.group(*id)?.log().clone()))).collect();
        // A replica without a size counts as empty, so the planner reserves its whole log.
        let mut log_bytes = Vec::new();
        if !logs.is_empty() {
            let size = |(id, log): (GroupId, Log)| Some((id, log.disk_bytes().ok()?));
            let measured = blocking(move || logs.into_iter().filter_map(size).collect());
            log_bytes = measured.await.unwrap_or_default();
        }
        let store = self.replicas.store();
        let space = store.space();
        let mut faults = Fault::ALL.into_iter().zip(store.counters().faults);
        DiskReport {
            disk: Disk { total: space.total, free: space.free, low: store.low_threshold() },
            state: space.state,
            uses_sled: self.cluster.config().engine == Engine::Sled,
            is_stopping: self.liveness.is_stopping(self.router.id()),
            log_bytes,
            failed: self.replicas_with_io_errors(),
            has_had_io_errors: faults.any(|(fault, count)| fault == Fault::Device && count > 0),
        }
    }

    fn replicas_with_io_errors(&self) -> BTreeSet<GroupId> {
        let node = self.router.node();
        let mut open = node.faulty_groups();
        open.retain(|group| group.log().fault() == Some(Fault::Device));
        open.iter().map(raft::Group::id).chain(node.stopped_by(Fault::Device)).collect()
    }

    /// Returns the replication factor of a new topic that specifies none.
    pub fn default_replication_factor(&self) -> u32 {
        let image = self.router.image();
        default_replication_factor(self.snapshot(&image).broker_count(&image))
    }
}

impl Serve<GetDisk> for Census {
    async fn serve(&self, _: &Target, call: GetDisk, _: Instant) -> Result<DiskReport, NotServed> {
        Ok(self.report_disk(&call.groups).await)
    }
}

/// The default replication factor, if the cluster has enough brokers.
const REPLICATION_FACTOR_DEFAULT: u32 = 3;

/// Returns the replication factor of the coordinators and of topics that specify none.
pub(crate) fn default_replication_factor(brokers: usize) -> u32 {
    if brokers >= count(REPLICATION_FACTOR_DEFAULT) { REPLICATION_FACTOR_DEFAULT } else { 1 }
}
