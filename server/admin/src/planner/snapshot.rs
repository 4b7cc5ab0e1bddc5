//! The planner's input besides the metadata: the observed state of the brokers and their logs.

use raft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use server_core::metadata::{BrokerState, Image, Placement};
use std::collections::{BTreeMap, BTreeSet};
use storage::DiskState;

/// sled takes up to twice the size of a log to store it, and up to its size again to delete it.
const SLED_SPACE_FACTOR: u64 = 3;

/// The observed state of a cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshot {
    pub(crate) brokers: BTreeMap<NodeId, BrokerFacts>,
    /// The measured groups. No automatic move starts for a group that is missing here.
    pub(crate) logs: BTreeMap<GroupId, LogFacts>,
    /// The groups that an operator has placed recently. Only a repair or a full disk moves them.
    pub(crate) held: BTreeSet<GroupId>,
    /// The brokers whose last relief has not changed their free space yet.
    pub(crate) awaiting_relief: BTreeSet<NodeId>,
    /// The nodes that belong to the cluster and have not registered yet.
    pub(crate) unregistered: Vec<NodeId>,
    /// The configured maximum number of replicas per broker.
    pub(crate) replicas_max: usize,
}

/// The observed state of a broker.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(crate) struct BrokerFacts {
    pub(crate) condition: Condition,
    pub(crate) disk_state: DiskState,
    /// `None` if the disk was not measured.
    pub(crate) disk: Option<Disk>,
    pub(crate) uses_sled: bool,
    /// Whether the broker is up, but did not report its logs or its disk in time.
    pub(crate) is_report_late: bool,
    /// Whether any I/O error has occurred since the broker started.
    pub(crate) has_had_io_errors: bool,
    /// Whether a move to the broker was abandoned recently.
    pub(crate) is_avoided: bool,
    /// The groups whose replica on this broker has an I/O error.
    pub(crate) failed: BTreeSet<GroupId>,
    /// The metadata revision at which the broker last returned from being lost.
    pub(crate) returned_at: Option<u64>,
    /// The number of replicas that the broker's file descriptors allow.
    pub(crate) open_replicas_max: usize,
}

/// A broker's ability to serve, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Condition {
    Up,
    /// The broker responds, but its disk has stalled or it is starved of CPU time.
    Impaired,
    Down,
    /// The broker is shutting down, and may never return.
    Stopping,
    /// The broker has been down or impaired for `repair-after-ms`, or was removed.
    Lost,
}

/// The size of a disk, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Disk {
    pub(crate) total: u64,
    pub(crate) free: u64,
    /// The free space below which the disk is low.
    pub(crate) low: u64,
}

/// The observed state of a group.
#[derive(Debug, Clone, Default)]
pub(crate) struct LogFacts {
    /// The size of one replica.
    pub(crate) bytes: u64,
    pub(crate) has_quorum: bool,
    /// The replicas that have caught up, including those that are joining.
    pub(crate) in_sync: Vec<NodeId>,
    /// The size of each replica that has not caught up.
    pub(crate) partial_bytes: BTreeMap<NodeId, u64>,
}

impl BrokerFacts {
    pub(crate) const fn new(condition: Condition) -> Self {
        Self {
            condition,
            disk_state: DiskState::Ample,
            disk: None,
            uses_sled: false,
            is_report_late: false,
            is_avoided: false,
            has_had_io_errors: false,
            failed: BTreeSet::new(),
            returned_at: None,
            open_replicas_max: usize::MAX,
        }
    }

    /// Returns the disk space to reserve for `log_bytes` that arrive.
    pub(super) fn space_for(&self, log_bytes: u64) -> u64 {
        if self.uses_sled { log_bytes.saturating_mul(SLED_SPACE_FACTOR) } else { log_bytes }
    }
}

impl Disk {
    /// Returns the free space that a repair must leave on a disk with `log_bytes` of logs. It
    /// includes room for their growth: a tenth of them, but at most 5 % of the disk.
    pub(super) fn repair_reserve(self, log_bytes: u64) -> u64 {
        self.ample().saturating_add((log_bytes / 10).min(self.total / 20))
    }

    /// Returns the free space that balancing must leave. It is larger, so that balancing neither
    /// uses up the room for repairs nor returns a replica to a disk that was just relieved of it.
    pub(super) fn balance_reserve(self, log_bytes: u64) -> u64 {
        self.ample().saturating_add((log_bytes / 5).min(self.total / 10))
    }

    /// Returns the free space at which a low disk stops being low.
    fn ample(self) -> u64 {
        self.low.saturating_add(self.low / 4)
    }
}

impl Snapshot {
    /// Returns the state of a broker. One that registered after the snapshot counts as down.
    pub(crate) fn broker(&self, node: NodeId) -> &BrokerFacts {
        static UNKNOWN: BrokerFacts = BrokerFacts::new(Condition::Down);
        self.brokers.get(&node).unwrap_or(&UNKNOWN)
    }

    /// Returns the number of brokers in the cluster, including those that have yet to register.
    pub(crate) fn broker_count(&self, image: &Image) -> usize {
        let unregistered = self.unregistered.iter().filter(|node| image.broker(**node).is_none());
        image.brokers().count() + unregistered.count()
    }

    /// Returns whether a broker is up and active.
    pub(crate) fn is_live(&self, image: &Image, node: NodeId) -> bool {
        self.broker(node).condition == Condition::Up && image.state_of(node) == BrokerState::Active
    }

    pub(super) fn bytes(&self, group: GroupId) -> u64 {
        self.logs.get(&group).map_or(0, |log| log.bytes)
    }

    pub(super) fn has_quorum(&self, group: GroupId) -> bool {
        self.logs.get(&group).is_some_and(|log| log.has_quorum)
    }

    pub(super) fn is_in_sync(&self, group: GroupId, node: NodeId) -> bool {
        self.logs.get(&group).is_some_and(|log| log.in_sync.contains(&node))
    }

    /// Returns the bytes that `node` must still receive to have a complete replica of `group`.
    pub(super) fn bytes_to_copy(&self, group: GroupId, node: NodeId) -> u64 {
        match self.logs.get(&group) {
            Some(log) if !log.in_sync.contains(&node) => {
                log.bytes.saturating_sub(log.partial_bytes.get(&node).copied().unwrap_or(0))
            }
            Some(_) | None => 0,
        }
    }

    /// Returns a snapshot without sizes in which only the `live` brokers are up.
    #[cfg(test)]
    pub(crate) fn with_live(live: &[u64]) -> Self {
        let brokers = live.iter().map(|id| (NodeId(*id), BrokerFacts::new(Condition::Up)));
        Self { brokers: brokers.collect(), replicas_max: 100_000, ..Self::default() }
    }
}

/// Returns the placements of all partitions and coordinators.
pub(crate) fn placements(image: &Image) -> impl Iterator<Item = &Placement> {
    let partitions = image.topics().flat_map(|(_, topic)| &topic.partitions);
    partitions.chain(image.coordinators().map(|(_, placement)| placement))
}
