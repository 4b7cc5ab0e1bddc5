//! The state of all groups of one coordinator: applies commands and enforces the size limits.
//!
//! Invariants, besides those of each [group](super::group):
//!
//! - A rejected command changes nothing.
//! - No command takes the number of groups, or of committed and pending offsets, beyond its
//!   [`Capacity`].
//! - A group never has members of both the classic and the server-side protocol.
//! - A pending offset belongs to an existing group and to a transaction that has not ended, so
//!   committing it needs no room. A transaction has at most one pending offset per group and
//!   partition.
//! - The cached counts and sizes equal those that a replica computes from a checkpoint. Otherwise,
//!   a replica that has restarted would reach `STATE_BYTES_MAX` at another entry than the others.
//!
//! Each group tracks an upper bound on its encoded size that acknowledgements and revocations never
//! increase (see `Group::encoded_bytes_max`). The size limit can therefore reject only joins,
//! subscriptions, targets and commits, and never a command that frees space.

mod eviction;
mod invariants;
#[path = "../history/groups.rs"]
mod old_format;
mod resets;

use super::applied::{Applied, ApplyResult};
use super::apply_limits::{Capacity, JOIN_BYTES_MAX, LENGTH_BYTES_MAX, STATE_BYTES_MAX};
use super::classic::ClassicGroup;
use super::command::{Command, Orphan};
use super::fencing::{FencingCommand, KafkaMember, check_classic_member};
use super::group::Group;
use super::member::MemberSpec;
use super::name::GroupName;
use super::offsets::{CommitRule, Committed, Committer, OffsetCommit, Offsets};
use super::partitions::Partitions;
use super::pending::{PendingCommit, PendingOffsets};
use super::target::Topics;
use crate::error::{Error, ErrorKind};
use crate::invariants::enforce;
use crate::transaction::{TransactionKey, TransactionalId};
use protocol::TopicPartition;
use protocol::batch::Decision;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use storage::planted;

/// The estimated ratio of the groups' size in memory to the upper bound on their encoded size.
const MEMORY_FACTOR: usize = 4;
/// The maximum memory that the groups of one coordinator use, in bytes.
pub const MEMORY_BYTES_MAX: usize = STATE_BYTES_MAX * MEMORY_FACTOR;

/// A group with its offsets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    group: Arc<Group>,
    offsets: Offsets,
    /// The state of the classic protocol. While it has members, `group` has none.
    classic: Arc<ClassicGroup>,
    /// An upper bound on the encoded size, derived from the other fields.
    #[serde(skip)]
    bytes: usize,
}

/// The checkpoint format version that includes classic groups.
const FORMAT_VERSION: u8 = 2;

/// All groups of one coordinator.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Groups {
    entries: BTreeMap<GroupName, Entry>,
    /// The sum of the size bounds of all entries.
    #[serde(skip)]
    bytes: usize,
    /// The number of committed offsets in all entries.
    #[serde(skip)]
    offsets: usize,
    /// The offsets of open transactions, which the state machine stores next to the groups.
    #[serde(skip)]
    pub(super) pending: PendingOffsets,
    /// Whether an entry of feature level 7 has been applied.
    #[serde(skip)]
    pub(super) records_resets: bool,
}

impl Groups {
    /// Returns all groups, ordered by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&GroupName, &Arc<Group>, &Offsets)> {
        self.entries.iter().map(|(name, entry)| (name, &entry.group, &entry.offsets))
    }

    /// Returns a group's membership, or an `UnknownGroup` error.
    pub fn group(&self, name: &GroupName) -> Result<&Arc<Group>, Error> {
        self.entries.get(name).map(|entry| &entry.group).ok_or_else(|| unknown_group(name))
    }

    /// Returns a group's classic protocol state, or an `UnknownGroup` error.
    pub fn classic(&self, name: &GroupName) -> Result<&Arc<ClassicGroup>, Error> {
        self.entries.get(name).map(|entry| &entry.classic).ok_or_else(|| unknown_group(name))
    }

    /// Returns a group's committed offsets, or an `UnknownGroup` error.
    pub fn offsets(&self, name: &GroupName) -> Result<&Offsets, Error> {
        self.entries.get(name).map(|entry| &entry.offsets).ok_or_else(|| unknown_group(name))
    }

    /// Returns the time since which a group has had no members and no commits, or `None` if it has
    /// members or pending offsets.
    pub fn idle_since_ms(&self, name: &GroupName) -> Option<i64> {
        self.entries.get(name).filter(|_| !self.has_pending(name)).and_then(Entry::idle_since_ms)
    }

    /// Returns the partitions in which an open transaction has committed an offset for the group.
    pub fn unstable_partitions(&self, name: &GroupName) -> impl Iterator<Item = &TopicPartition> {
        let mut partitions = self.pending.partitions(name);
        if planted!(PendingOffsetsStable) {
            partitions.by_ref().for_each(drop);
        }
        partitions
    }

    /// Returns the transactions that have pending offsets.
    pub fn pending_transactions(
        &self,
    ) -> impl Iterator<Item = (&TransactionKey, &TransactionalId)> {
        self.pending.transactions()
    }

    /// Returns a [`Command::Abandon`] for each group that has been idle for at least
    /// `retention_ms`.
    pub fn abandoned(&self, now_ms: i64, retention_ms: i64) -> Vec<Command> {
        let is_old = |since: &i64| now_ms.saturating_sub(*since) >= retention_ms;
        let idle = self.entries.keys().filter_map(|name| {
            self.idle_since_ms(name).filter(is_old).map(|since| (name.clone(), since))
        });
        idle.map(|(group, idle_since_ms)| Command::Abandon { group, idle_since_ms }).collect()
    }

    /// Returns the committed offsets whose topic was deleted or recreated. Offsets committed at a
    /// newer metadata revision than `topics` are skipped, because this node may not know their
    /// topic yet.
    pub fn orphans(&self, topics: &Topics) -> Vec<Orphan> {
        let mut orphans = Vec::new();
        for (group, _, offsets) in self.iter() {
            for (partition, stored) in offsets.iter() {
                let is_known = topics
                    .shapes
                    .get(&partition.topic)
                    .is_some_and(|shape| stored.is_about(shape.id));
                if !is_known && stored.metadata_revision <= topics.revision {
                    let group = group.clone();
                    let partition = partition.clone();
                    orphans.push(Orphan { group, partition, topic_id: stored.topic_id });
                }
            }
        }
        orphans
    }

    /// Returns the estimated memory use of the groups in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.encoded_bytes_max() * MEMORY_FACTOR
    }

    /// Returns an upper bound on the encoded size of the groups.
    pub fn encoded_bytes_max(&self) -> usize {
        self.bytes + self.pending.size().1 + 2 * LENGTH_BYTES_MAX
    }

    /// Rejects a classic group that is too large for the coordinator before it is proposed.
    pub fn check_proposal(&self, command: &Command) -> Result<(), Error> {
        let Command::ReplaceClassic { group, classic } = command else { return Ok(()) };
        self.check_classic(Capacity::LARGE, group, classic, self.classic_bytes(group))
    }

    /// Returns the groups that have neither members nor offsets, each with the time at which it
    /// became idle, oldest first.
    pub fn vacant(&self) -> Vec<(i64, &GroupName)> {
        let entries = self.entries.iter().filter(|(_, entry)| entry.offsets.is_empty());
        let vacant = entries.filter_map(|(name, _)| Some((self.idle_since_ms(name)?, name)));
        let mut vacant: Vec<_> = vacant.collect();
        vacant.sort_unstable();
        vacant
    }

    /// Returns the number of groups that are not [vacant](Self::vacant), and so cannot be evicted.
    pub fn occupied_count(&self) -> usize {
        let is_occupied = |(name, entry): &(&GroupName, &Entry)| {
            !entry.offsets.is_empty() || self.idle_since_ms(name).is_none()
        };
        self.entries.iter().filter(is_occupied).count()
    }

    /// Returns the number of committed and pending offsets.
    pub fn offset_count(&self) -> usize {
        self.offsets + self.pending.size().0
    }

    /// Applies one command to the state, with the limits that hold below feature level 6.
    pub fn apply(&mut self, command: Command) -> ApplyResult {
        self.apply_within(Capacity::SMALL, command)
    }

    pub(super) fn apply_within(&mut self, capacity: Capacity, command: Command) -> ApplyResult {
        let touched = command.group().cloned();
        let result = self.execute(capacity, command);
        enforce(|| self.check_after_apply(touched.as_ref()));
        result
    }

    fn execute(&mut self, capacity: Capacity, command: Command) -> ApplyResult {
        match command {
            Command::Join { group, spec, at_ms } => self.join(capacity, &group, spec, at_ms),
            Command::Leave { group, member, at_ms } => {
                self.update_group(&group, |group| group.leave(&member, at_ms))
            }
            Command::Subscribe { group, member, subscription } => {
                self.check_bytes(subscription.encoded_bytes_max())?;
                self.update_group(&group, |group| group.subscribe(&member, subscription))
            }
            Command::Acknowledge { group, member, generation } => self
                .update_group(&group, |group| {
                    group.acknowledge(&member, generation).map(Applied::Acknowledged)
                }),
            Command::Assign { group, target } => {
                let current = self.group(&group)?;
                let growth =
                    current.bytes_with(&target).saturating_sub(current.encoded_bytes_max());
                self.check_bytes(growth)?;
                self.update_group(&group, |group| group.assign(target))
            }
            Command::Revoke { group, member, generation } => {
                self.update_group(&group, |group| Ok(group.revoke(&member, generation)))
            }
            Command::Expire { group, member, attempt, epoch, at_ms } => {
                self.update_group(&group, |group| Ok(group.expire(&member, attempt, epoch, at_ms)))
            }
            Command::Commit { group, by, offsets, rule, metadata_revision, at_ms } => {
                self.check_commit(capacity, &group, Some(&by), &offsets)?;
                if rule == CommitRule::Explicit {
                    self.record_reset(&group, Some(&by), &offsets, at_ms);
                }
                self.store_offsets(&group, offsets, rule, metadata_revision, at_ms);
                Ok(Applied::Done)
            }
            Command::CommitPending { commit, by, at_ms } => {
                self.commit_pending(capacity, commit, by.as_ref(), at_ms)
            }
            Command::ResolvePending { key, decision, at_ms } => {
                Ok(self.resolve_pending(key, decision, at_ms))
            }
            Command::Transaction(_) => {
                Err(Error::new(ErrorKind::Internal, "the command does not apply to groups"))
            }
            Command::Begin { group, starts, metadata_revision, at_ms } => {
                let starts = self.check_starts(capacity, &group, starts, metadata_revision)?;
                self.update_offsets(&group, |stored| {
                    stored.commit(starts, CommitRule::Explicit, metadata_revision, at_ms);
                });
                Ok(Applied::Done)
            }
            Command::StoreClassic { group, classic } => {
                self.store_classic(capacity, &group, classic, 0)
            }
            Command::ReplaceClassic { group, classic } => {
                self.store_classic(capacity, &group, classic, self.classic_bytes(&group))
            }
            Command::ExpireOffsets { group, partitions, committed_by_ms } => {
                self.expire_offsets(&group, partitions, committed_by_ms)
            }
            Command::DeleteOffsets { group, partitions } => {
                self.delete_offsets(&group, &partitions)
            }
            Command::DropOffsets { orphans } => Ok(self.drop_orphans(orphans)),
            Command::DeleteGroup { group } => self.delete_group(&group),
            Command::Abandon { group, idle_since_ms } => {
                if self.idle_since_ms(&group) != Some(idle_since_ms) {
                    return Ok(Applied::Stale);
                }
                self.remove(&group);
                Ok(Applied::Done)
            }
        }
    }

    /// Applies one command that needs feature level 4.
    pub(super) fn apply_fencing(
        &mut self,
        capacity: Capacity,
        command: FencingCommand,
    ) -> ApplyResult {
        let touched = command.group().clone();
        let result = self.execute_fencing(capacity, command);
        enforce(|| self.check_after_apply(Some(&touched)));
        result
    }

    fn execute_fencing(&mut self, capacity: Capacity, command: FencingCommand) -> ApplyResult {
        match command {
            FencingCommand::Fence { group, member } => {
                self.update_group(&group, |group| group.fence(&member).map(Applied::Acknowledged))
            }
            FencingCommand::Commit { group, member, offsets, metadata_revision, at_ms } => {
                self.check_kafka_member(&group, &member, &offsets)?;
                self.check_commit(capacity, &group, None, &offsets)?;
                self.record_reset(&group, None, &offsets, at_ms);
                self.store_offsets(&group, offsets, CommitRule::Explicit, metadata_revision, at_ms);
                Ok(Applied::Done)
            }
            FencingCommand::CommitPending { commit, member, at_ms } => {
                self.check_kafka_member(&commit.group, &member, &commit.offsets)?;
                self.commit_pending(capacity, commit, None, at_ms)
            }
        }
    }

    /// Checks that a Kafka consumer is still the member that it was when it sent `commits`.
    pub fn check_kafka_member(
        &self,
        name: &GroupName,
        member: &KafkaMember,
        commits: &[OffsetCommit],
    ) -> Result<(), Error> {
        let entry = self.entries.get(name).ok_or_else(|| unknown_group(name))?;
        match member {
            KafkaMember::Classic { id, instance, generation } => {
                entry.check_generation(*generation)?;
                if planted!(MemberUnchecked) {
                    return Ok(());
                }
                if planted!(NoGenerationCheck) {
                    return Ok(());
                }
                check_classic_member(&entry.classic, id, instance.as_deref())
            }
            KafkaMember::Consumer { id, generation } => {
                let partitions = commits.iter().map(|row| &row.partition);
                let owned = partitions.filter(|partition| entry.group.owner(partition).is_some());
                let committer = Committer::Member { id: id.clone(), generation: *generation };
                entry.group.check_commit(&committer, owned)
            }
        }
    }

    /// Encodes the groups for a checkpoint.
    pub fn encode(&self) -> Vec<u8> {
        storage::codec::encode_versioned(FORMAT_VERSION, self)
    }

    /// Decodes a checkpoint in the current or the previous format version.
    pub fn decode(bytes: &[u8]) -> io::Result<Self> {
        let mut groups: Self = match storage::codec::version_of(bytes) {
            1 => storage::codec::decode::<old_format::CheckpointV1>(bytes)?.into(),
            FORMAT_VERSION => storage::codec::decode(bytes)?,
            version => {
                let message = format!(
                    "the groups checkpoint has format {version}; this version supports formats up to {FORMAT_VERSION}"
                );
                return Err(io::Error::new(io::ErrorKind::Unsupported, message));
            }
        };
        groups.rebuild_derived()?;
        Ok(groups)
    }

    /// Rebuilds the derived fields after decoding.
    pub(super) fn rebuild_derived(&mut self) -> io::Result<()> {
        for (name, entry) in &mut self.entries {
            Arc::make_mut(&mut entry.group)
                .rebuild_derived()
                .map_err(|error| io::Error::new(error.kind(), format!("group {name}: {error}")))?;
            entry.offsets.rebuild_derived();
            entry.bytes = entry.encoded_bytes_max(name);
            self.bytes += entry.bytes;
            self.offsets += entry.offsets.len();
        }
        Ok(())
    }

    fn has_pending(&self, name: &GroupName) -> bool {
        self.pending.partitions(name).next().is_some()
    }

    fn delete_group(&mut self, name: &GroupName) -> ApplyResult {
        self.group(name)?.check_empty()?;
        check_no_classic(self.classic(name)?)?;
        if self.has_pending(name) {
            let message = "an open transaction has committed offsets for the group";
            return Err(Error::new(ErrorKind::GroupNotEmpty, message));
        }
        self.remove(name);
        Ok(Applied::Done)
    }

    fn store_offsets(
        &mut self,
        name: &GroupName,
        offsets: Vec<OffsetCommit>,
        rule: CommitRule,
        metadata_revision: u64,
        at_ms: i64,
    ) {
        // An automatic commit may be behind the pending offset, so only an explicit one replaces
        // it.
        if rule == CommitRule::Explicit {
            for row in &offsets {
                self.pending.supersede(name, &row.partition);
            }
        }
        self.update_offsets(name, |stored| stored.commit(offsets, rule, metadata_revision, at_ms));
    }

    /// Stores the offsets of a transaction, and reserves the space that they need once it commits.
    fn commit_pending(
        &mut self,
        capacity: Capacity,
        commit: PendingCommit,
        by: Option<&Committer>,
        at_ms: i64,
    ) -> ApplyResult {
        self.check_commit(capacity, &commit.group, by, &commit.offsets)?;
        self.check_offset_count(capacity, commit.offsets.len())?;
        self.check_bytes(commit.bytes_max() + Entry::default().encoded_bytes_max(&commit.group))?;
        // This creates the group with a time of last use, so that it expires even if the
        // transaction aborts.
        self.store_offsets(&commit.group, Vec::new(), CommitRule::Forward, 0, at_ms);
        self.pending.insert(commit);
        Ok(Applied::Done)
    }

    fn resolve_pending(&mut self, key: TransactionKey, decision: Decision, at_ms: i64) -> Applied {
        let is_commit = decision == Decision::Commit;
        for (name, row) in self.pending.take(key, is_commit).into_iter().filter(|_| is_commit) {
            self.record_reset(&name, None, std::slice::from_ref(&row.commit), at_ms);
            self.update_offsets(&name, |stored| {
                stored.commit(vec![row.commit], CommitRule::Explicit, row.metadata_revision, at_ms);
            });
        }
        Applied::Done
    }

    fn join(
        &mut self,
        capacity: Capacity,
        name: &GroupName,
        spec: MemberSpec,
        at_ms: i64,
    ) -> ApplyResult {
        self.check_group_capacity(capacity, name)?;
        if let Ok(classic) = self.classic(name) {
            check_no_classic(classic)?;
        }
        self.check_bytes(
            spec.encoded_bytes_max() + JOIN_BYTES_MAX + Entry::default().encoded_bytes_max(name),
        )?;
        if !self.entries.contains_key(name) {
            // The first member of a group is never rejected, so this leaves no empty entry behind.
            self.update_offsets(name, |_| ());
        }
        self.update_group(name, |group| group.join(spec, at_ms).map(Applied::Joined))
    }

    /// Checks that every offset of a commit can be stored. Without a committer, the group's members
    /// do not matter.
    fn check_commit(
        &self,
        capacity: Capacity,
        name: &GroupName,
        committer: Option<&Committer>,
        commits: &[OffsetCommit],
    ) -> Result<(), Error> {
        let empty = Entry::default();
        let entry = match (self.entries.get(name), committer) {
            (Some(entry), _) => entry,
            (None, Some(Committer::Member { .. } | Committer::Classic { .. })) => {
                return Err(unknown_group(name));
            }
            (None, None | Some(Committer::Nobody | Committer::Operator)) => {
                self.check_group_capacity(capacity, name)?;
                self.check_bytes(empty.encoded_bytes_max(name))?;
                &empty
            }
        };
        if let Some(committer) = committer {
            match committer {
                Committer::Classic { generation } => entry.check_generation(*generation)?,
                Committer::Member { .. } | Committer::Nobody | Committer::Operator => {
                    check_no_classic(&entry.classic)?;
                }
            }
            entry.group.check_commit(committer, commits.iter().map(|row| &row.partition))?;
        }
        self.check_offset_capacity(capacity, name, &entry.offsets, commits)
    }

    /// Checks that a classic group can be stored if that frees `replaced_bytes`.
    fn check_classic(
        &self,
        capacity: Capacity,
        name: &GroupName,
        classic: &ClassicGroup,
        replaced_bytes: usize,
    ) -> Result<(), Error> {
        self.check_group_capacity(capacity, name)?;
        if let Ok(group) = self.group(name) {
            group.check_empty()?;
        }
        if classic.members.is_empty() {
            return Ok(());
        }
        let bytes = classic.encoded_bytes_max() + Entry::default().encoded_bytes_max(name);
        self.check_bytes(bytes.saturating_sub(replaced_bytes))
    }

    fn classic_bytes(&self, name: &GroupName) -> usize {
        self.classic(name).map_or(0, |classic| classic.encoded_bytes_max())
    }

    fn store_classic(
        &mut self,
        capacity: Capacity,
        name: &GroupName,
        classic: ClassicGroup,
        replaced_bytes: usize,
    ) -> ApplyResult {
        self.check_classic(capacity, name, &classic, replaced_bytes)?;
        self.entries.entry(name.clone()).or_default().classic = Arc::new(classic);
        self.update_size(name);
        Ok(Applied::Done)
    }

    fn drop_orphans(&mut self, orphans: Vec<Orphan>) -> Applied {
        for Orphan { group, partition, topic_id } in orphans {
            if self.entries.contains_key(&group) {
                self.update_offsets(&group, |stored| {
                    stored.remove_for_topic_id(&partition, topic_id);
                });
            }
        }
        Applied::Done
    }

    fn expire_offsets(
        &mut self,
        name: &GroupName,
        mut partitions: Partitions,
        committed_by_ms: i64,
    ) -> ApplyResult {
        let group = self.group(name)?;
        let offsets = self.offsets(name)?;
        partitions.retain(|partition| {
            let is_old = |stored: &Committed| stored.committed_at_ms <= committed_by_ms;
            group.owner(partition).is_none() && offsets.get(partition).is_some_and(is_old)
        });
        self.delete_offsets(name, &partitions)
    }

    /// Returns the start offsets to store: those of partitions without a committed offset for the
    /// current topic id.
    fn check_starts(
        &self,
        capacity: Capacity,
        name: &GroupName,
        mut starts: Vec<OffsetCommit>,
        metadata_revision: u64,
    ) -> Result<Vec<OffsetCommit>, Error> {
        let offsets = self.offsets(name)?;
        starts.retain(|row| {
            offsets.get(&row.partition).is_none_or(|stored| {
                let is_older = stored.metadata_revision <= metadata_revision;
                stored.topic_id != row.topic_id && is_older
            })
        });
        self.check_offset_capacity(capacity, name, offsets, &starts)?;
        Ok(starts)
    }

    fn check_offset_capacity(
        &self,
        capacity: Capacity,
        name: &GroupName,
        stored: &Offsets,
        commits: &[OffsetCommit],
    ) -> Result<(), Error> {
        let (count, bytes) = stored.growth(commits);
        self.check_offset_count(capacity, count)?;
        self.check_bytes(bytes + Entry::default().encoded_bytes_max(name))
    }

    fn check_offset_count(&self, capacity: Capacity, additional: usize) -> Result<(), Error> {
        let count = self.offset_count() + additional;
        let limit = capacity.offsets;
        if count > limit {
            let message = format!("{count} committed offsets; a coordinator holds at most {limit}");
            return Err(Error::new(ErrorKind::GroupFull, message));
        }
        Ok(())
    }

    fn delete_offsets(&mut self, name: &GroupName, partitions: &Partitions) -> ApplyResult {
        let group = self.group(name)?;
        for partition in partitions {
            if let Some(owner) = group.owner(partition) {
                let message = format!("{partition} belongs to member {owner}");
                return Err(Error::new(ErrorKind::GroupNotEmpty, message));
            }
        }
        self.update_offsets(name, |stored| {
            for partition in partitions {
                stored.remove(partition);
            }
        });
        Ok(Applied::Done)
    }

    fn check_group_capacity(&self, capacity: Capacity, name: &GroupName) -> Result<(), Error> {
        let count = self.entries.len();
        let limit = capacity.groups;
        if self.entries.contains_key(name) || count < limit {
            return Ok(());
        }
        let message = format!("the coordinator has {count} groups; the limit is {limit}");
        Err(Error::new(ErrorKind::GroupFull, message))
    }

    fn check_bytes(&self, additional: usize) -> Result<(), Error> {
        let bytes = self.bytes + self.pending.size().1 + additional;
        if bytes <= STATE_BYTES_MAX {
            return Ok(());
        }
        let message = format!(
            "the coordinator's groups would use {bytes} bytes; the limit is {STATE_BYTES_MAX}"
        );
        Err(Error::new(ErrorKind::GroupFull, message))
    }

    /// Changes the membership of a group that exists.
    fn update_group(
        &mut self,
        name: &GroupName,
        update: impl FnOnce(&mut Group) -> ApplyResult,
    ) -> ApplyResult {
        let entry = self.entries.get_mut(name).ok_or_else(|| unknown_group(name))?;
        // The group is cloned only if a reader still holds a reference.
        let result = update(Arc::make_mut(&mut entry.group));
        self.update_size(name);
        result
    }

    /// Changes the offsets of a group, creating the group if it does not exist.
    fn update_offsets(&mut self, name: &GroupName, update: impl FnOnce(&mut Offsets)) {
        let entry = self.entries.entry(name.clone()).or_default();
        self.offsets -= entry.offsets.len();
        update(&mut entry.offsets);
        self.offsets += entry.offsets.len();
        self.update_size(name);
    }

    fn remove(&mut self, name: &GroupName) {
        if let Some(entry) = self.entries.remove(name) {
            self.bytes -= entry.bytes;
            self.offsets -= entry.offsets.len();
        }
    }

    fn update_size(&mut self, name: &GroupName) {
        if let Some(entry) = self.entries.get_mut(name) {
            self.bytes -= entry.bytes;
            entry.bytes = entry.encoded_bytes_max(name);
            self.bytes += entry.bytes;
        }
    }
}

impl Entry {
    fn encoded_bytes_max(&self, name: &GroupName) -> usize {
        name.as_str().len()
            + LENGTH_BYTES_MAX
            + self.group.encoded_bytes_max()
            + self.offsets.encoded_bytes_max()
            + self.classic.encoded_bytes_max()
    }

    /// Rejects a classic member's commit if its generation is not the current one.
    fn check_generation(&self, generation: i32) -> Result<(), Error> {
        if planted!(NoGenerationCheck) {
            return Ok(());
        }
        let latest = self.classic.generation;
        if generation == latest && !self.classic.members.is_empty() {
            return Ok(());
        }
        let message =
            format!("a classic member sent generation {generation}; the latest is {latest}");
        Err(Error::new(ErrorKind::StaleGeneration, message))
    }

    fn idle_since_ms(&self) -> Option<i64> {
        let emptied_at_ms = self.group.emptied_at_ms().max(self.classic.emptied_at_ms);
        let last_used_ms = emptied_at_ms.max(self.offsets.newest_ms());
        last_used_ms.filter(|_| self.group.members().len() == 0 && self.classic.members.is_empty())
    }
}

fn check_no_classic(classic: &ClassicGroup) -> Result<(), Error> {
    match classic.members.len() {
        0 => Ok(()),
        count => {
            let message =
                format!("the group has members that use the classic Kafka protocol: {count}");
            Err(Error::new(ErrorKind::GroupNotEmpty, message))
        }
    }
}

fn unknown_group(name: &GroupName) -> Error {
    Error::new(ErrorKind::UnknownGroup, format!("no group {name}"))
}

#[cfg(test)]
#[path = "groups_tests.rs"]
mod tests;
