//! The transactions of the partitions on this node: their markers, and their effect on readers.

use super::{LocalPartition, Replicas};
use crate::routing::{NotServed, Target};
use protocol::batch::Decision;
use raft::{Group, GroupId, Role};
use server_core::partition::{OpenTransaction, PartitionState};
use server_core::transaction::{Ticket, TransactionKey};
use std::io;
use std::sync::Arc;
use tokio::time::Instant;

/// A partition that this node leads and that has open transactions.
pub struct OpenTransactions {
    pub group: GroupId,
    pub open: Vec<OpenTransaction>,
    /// The number of offsets between the last stable offset and the high watermark.
    pub unstable_offsets: u64,
}

impl Replicas {
    /// Returns the open transactions of a partition's local replica.
    pub fn local_open_transactions(&self, partition: &LocalPartition) -> Vec<OpenTransaction> {
        let state = self.replicated(partition.placement().group);
        state.map_or_else(Vec::new, |state| state.transactions.open())
    }

    /// Returns a producer's ticket for a partition, or `None` if this node does not lead it.
    pub(crate) fn ticket(&self, target: &Target, producer_id: i64) -> Option<Arc<Ticket>> {
        self.partition(target).ok()?.0.ticket(producer_id)
    }

    /// Ends a transaction in a partition that this node leads. A marker is exempt from the checks
    /// of disk space, in-sync replicas and quotas, because readers are blocked without it.
    pub(crate) async fn end_transaction(
        &self,
        target: &Target,
        key: TransactionKey,
        decision: Decision,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        let (partition, _) = self.partition(target)?;
        match partition.end_transaction(key, decision, self.now_ms(), deadline).await {
            Ok(()) => Ok(()),
            Err(outcome) => self.router.check_appended(target, outcome).map(drop),
        }
    }

    /// Returns the partitions that this node leads and that have open transactions.
    pub fn open_transactions(&self) -> Vec<OpenTransactions> {
        let led =
            self.open_replicas().filter(|(group, _)| matches!(group.role(), Role::Leading { .. }));
        let describe = |(group, state): (Group, Arc<PartitionState>)| {
            let watermark = group.watermark();
            let stable = state.transactions.last_stable_offset(&watermark);
            let unstable_offsets = watermark.high_watermark.get() - stable;
            OpenTransactions {
                group: group.id(),
                open: state.transactions.open(),
                unstable_offsets,
            }
        };
        led.map(describe).filter(|partition| !partition.open.is_empty()).collect()
    }

    /// Removes the aborts whose markers were purged from the local logs. Blocks on the state store.
    pub(crate) fn prune_aborts(&self) -> io::Result<()> {
        for (group, state) in self.open_replicas() {
            if let (Some(index), Some(purged)) =
                (state.transactions.aborts(), group.log().state().purged)
            {
                index.prune(purged.next_offset.get())?;
            }
        }
        Ok(())
    }

    fn open_replicas(&self) -> impl Iterator<Item = (Group, Arc<PartitionState>)> {
        let groups = self.router.node().groups().into_iter();
        groups.filter_map(|group| self.replicated(group.id()).map(|state| (group, state)))
    }
}
