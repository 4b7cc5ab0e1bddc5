//! Offsets that transactions have committed, and that take effect only if their transaction
//! commits.
//!
//! The offset that was written last wins. Storing an offset therefore drops the older pending
//! offsets of its partition.

use super::apply_limits::PENDING_BYTES_MAX;
use super::name::GroupName;
use super::offsets::OffsetCommit;
use crate::invariants::{CheckResult, ensure};
use crate::transaction::{TransactionKey, TransactionalId};
use protocol::TopicPartition;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The offsets of one group that a transaction commits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingCommit {
    /// The transactional id of the producer.
    pub id: TransactionalId,
    /// The transaction.
    pub key: TransactionKey,
    /// The group, which is created if it does not exist.
    pub group: GroupName,
    /// The offsets.
    pub offsets: Vec<OffsetCommit>,
    /// The revision of the metadata in which the topics were looked up.
    pub metadata_revision: u64,
}

impl PendingCommit {
    /// Returns an upper bound on the space that the commit needs until its transaction ends.
    pub(super) fn bytes_max(&self) -> usize {
        let rows: usize = self.offsets.iter().map(|row| row_bytes(&self.group, row)).sum();
        rows + self.id.as_str().len() + PENDING_BYTES_MAX
    }
}

/// The pending offsets of one coordinator.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PendingOffsets {
    /// The pending offsets of each partition, oldest first.
    rows: BTreeMap<GroupName, BTreeMap<TopicPartition, Vec<Row>>>,
    /// The transactional id of each transaction that has committed offsets and not ended yet.
    transactions: BTreeMap<TransactionKey, TransactionalId>,
    bytes: usize,
    count: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Row {
    key: TransactionKey,
    pub(super) commit: OffsetCommit,
    pub(super) metadata_revision: u64,
}

impl PendingOffsets {
    pub(super) fn is_empty(&self) -> bool {
        self.transactions.is_empty()
    }

    /// Returns the number of pending offsets and an upper bound on their encoded size.
    pub(super) fn size(&self) -> (usize, usize) {
        (self.count, self.bytes)
    }

    /// Returns the partitions in which a group has pending offsets.
    pub(super) fn partitions(&self, group: &GroupName) -> impl Iterator<Item = &TopicPartition> {
        self.rows.get(group).into_iter().flat_map(BTreeMap::keys)
    }

    pub(super) fn transactions(&self) -> impl Iterator<Item = (&TransactionKey, &TransactionalId)> {
        self.transactions.iter()
    }

    pub(super) fn insert(&mut self, commit: PendingCommit) {
        let PendingCommit { id, key, group, offsets, metadata_revision } = commit;
        let id_bytes = id.as_str().len() + PENDING_BYTES_MAX;
        if self.transactions.insert(key, id).is_none() {
            self.bytes += id_bytes;
        }
        for commit in offsets {
            self.edit(&group, &commit.partition.clone(), |rows| {
                rows.retain(|row| row.key != key);
                rows.push(Row { key, commit, metadata_revision });
            });
        }
    }

    /// Drops the pending offsets of a partition, because a newer offset was stored.
    pub(super) fn supersede(&mut self, group: &GroupName, partition: &TopicPartition) {
        if self.rows.get(group).is_some_and(|rows| rows.contains_key(partition)) {
            self.edit(group, partition, Vec::clear);
        }
    }

    /// Removes and returns the offsets of a transaction. If it commits, older pending offsets are
    /// dropped too.
    pub(super) fn take(&mut self, key: TransactionKey, is_commit: bool) -> Vec<(GroupName, Row)> {
        let Some(id) = self.transactions.remove(&key) else { return Vec::new() };
        self.bytes -= id.as_str().len() + PENDING_BYTES_MAX;
        let mut taken = Vec::new();
        for (group, partitions) in &self.rows {
            let own = partitions.values().flatten().filter(|row| row.key == key);
            taken.extend(own.map(|row| (group.clone(), row.clone())));
        }
        for (group, row) in &taken {
            self.edit(group, &row.commit.partition, |rows| {
                if let Some(own) = rows.iter().position(|row| row.key == key) {
                    rows.drain(if is_commit { 0 } else { own }..=own);
                }
            });
        }
        taken
    }

    /// Returns the first violated invariant, if there is one.
    pub(super) fn check_invariants(
        &self,
        group_exists: impl Fn(&GroupName) -> bool,
    ) -> CheckResult {
        let mut count = 0;
        let mut bytes: usize =
            self.transactions.values().map(|id| id.as_str().len() + PENDING_BYTES_MAX).sum();
        for (group, partitions) in &self.rows {
            ensure!(group_exists(group), "the deleted group {group} has pending offsets");
            for (partition, rows) in partitions {
                ensure!(
                    !rows.is_empty(),
                    "group {group}: {partition} is unstable without an offset"
                );
                let mut keys = BTreeSet::new();
                for Row { key, commit, .. } in rows {
                    ensure!(
                        self.transactions.contains_key(key) && keys.insert(key),
                        "group {group}: {partition} has a leftover offset of {key:?}"
                    );
                    count += 1;
                    bytes += row_bytes(group, commit);
                }
            }
        }
        ensure!(
            self.count == count,
            "{} pending offsets are counted instead of {count}",
            self.count
        );
        ensure!(
            self.bytes == bytes,
            "pending offsets count {} bytes instead of {bytes}",
            self.bytes
        );
        Ok(())
    }

    /// Changes the rows of a partition, and keeps the sizes up to date.
    fn edit(
        &mut self,
        group: &GroupName,
        partition: &TopicPartition,
        edit: impl FnOnce(&mut Vec<Row>),
    ) {
        let bytes =
            |rows: &[Row]| rows.iter().map(|row| row_bytes(group, &row.commit)).sum::<usize>();
        let partitions = self.rows.entry(group.clone()).or_default();
        let rows = partitions.entry(partition.clone()).or_default();
        self.count -= rows.len();
        self.bytes -= bytes(rows);
        edit(rows);
        self.count += rows.len();
        self.bytes += bytes(rows);
        if rows.is_empty() {
            partitions.remove(partition);
        }
        if partitions.is_empty() {
            self.rows.remove(group);
        }
    }
}

fn row_bytes(group: &GroupName, commit: &OffsetCommit) -> usize {
    let names = group.as_str().len() + 2 * commit.partition.topic.as_str().len();
    names + commit.metadata.len() + PENDING_BYTES_MAX
}
