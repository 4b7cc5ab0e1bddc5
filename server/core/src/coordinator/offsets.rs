//! The committed offsets of a group: for each partition, the next offset to consume.
//!
//! A commit is atomic, and the first matching row decides whether it is accepted:
//!
//! | committer | condition | result |
//! |---|---|---|
//! | a member with a valid generation | it owns the partition | accepted |
//! | a member | it does not own the partition | `NotOwner` |
//! | a non-member | a member owns the partition | `NotOwner` |
//! | a non-member | the partition has no owner | accepted |
//! | an operator | the group has members | `GroupNotEmpty` |
//! | an operator | the group has no members | accepted |
//! | a classic member | its generation is not the current one | `StaleGeneration` |
//! | a classic member | its generation is the current one | accepted |
//! | anyone but a classic member | the group has classic members | `GroupNotEmpty` |
//!
//! The commit rule decides whether an accepted offset replaces the stored one:
//!
//! | rule | stored offset | result |
//! |---|---|---|
//! | any | none, or from an earlier topic of the same name | stored |
//! | explicit | any | stored, so a client can rewind |
//! | forward | greater than the new offset | ignored |
//! | forward | less than or equal to the new offset | stored |
//!
//! Kafka clients commit a negative number to say that a partition has no offset. Its row is bound
//! to the topic's [`unset_id`]. Like a row of an earlier topic, it is then no position for any
//! reader, and any commit replaces it. Only `OffsetFetch` returns the number.

use super::apply_limits::{OFFSETS_BYTES_MAX, ROW_BYTES_MAX};
use super::limits::{COMMIT_BYTES_MAX, METADATA_BYTES_MAX};
use super::name::MemberId;
use super::resets::{Resets, StoredResets};
use crate::error::{Error, ErrorKind};
use crate::invariants::{CheckResult, ensure};
use protocol::TopicPartition;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use storage::{Offset, Term};
use uuid::Uuid;

/// The party on whose behalf offsets are committed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Committer {
    /// A member of the group.
    Member {
        /// The id of the member.
        id: MemberId,
        /// A generation between the member's acknowledged one and the latest. `None` skips the
        /// check; it is used with server-side delivery, where the server knows what it delivered.
        generation: Option<u32>,
    },
    /// A non-member, such as a standalone consumer or one that assigns partitions itself.
    Nobody,
    /// An operator who resets the offsets of a group without members.
    Operator,
    /// A member of a classic group, already validated by the coordinator's leader.
    Classic {
        /// The generation that the member is in.
        generation: i32,
    },
}

/// Whether a commit may move a stored offset backwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitRule {
    /// The client requested the commit, which may move the offset backwards.
    Explicit,
    /// The commit is an automatic one from a poll, which only moves the offset forwards.
    Forward,
}

/// The offset of one partition in a commit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetCommit {
    /// The partition that the offset belongs to.
    pub partition: TopicPartition,
    /// The id of the partition's topic.
    pub topic_id: Uuid,
    /// The next offset to read.
    pub offset: Offset,
    /// The leader epoch of the record before it, if known.
    pub leader_epoch: Option<Term>,
    /// Arbitrary client metadata to store with the offset.
    pub metadata: String,
}

/// A stored offset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    /// The next offset to read.
    pub offset: Offset,
    /// The leader epoch of the record before it, if known.
    pub leader_epoch: Option<Term>,
    /// The client metadata stored with the offset.
    pub metadata: String,
    /// The topic id at the time of the commit. The offset is invalid if the topic has been
    /// recreated since.
    pub topic_id: Uuid,
    /// The revision of the metadata in which the topic was looked up.
    pub metadata_revision: u64,
    /// The commit time on the coordinator's clock, in milliseconds since the Unix epoch.
    pub committed_at_ms: i64,
}

/// The stored offsets of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offsets {
    rows: BTreeMap<TopicPartition, Committed>,
    /// The time of the latest commit.
    newest_ms: Option<i64>,
    /// An upper bound on the encoded size of `rows`, derived from them.
    #[serde(skip)]
    bytes: usize,
    /// The state machine stores them next to the groups.
    #[serde(skip)]
    pub(super) resets: Resets,
}

/// Returns the id that binds a negative offset to a topic. No topic has it, because the complement
/// of a random UUID has another version.
pub fn unset_id(topic_id: Uuid) -> Uuid {
    Uuid::from_u128(!topic_id.as_u128())
}

impl Committed {
    /// Returns whether this offset or negative number was committed for the topic with this id.
    pub fn is_about(&self, topic_id: Uuid) -> bool {
        self.topic_id == topic_id || self.topic_id == unset_id(topic_id)
    }
}

/// Checks the size limits of a commit before it is proposed.
pub fn check(commits: &[OffsetCommit]) -> Result<(), Error> {
    let invalid = |message: String| Err(Error::new(ErrorKind::InvalidRequest, message));
    if let Some(commit) = commits.iter().find(|commit| commit.metadata.len() > METADATA_BYTES_MAX) {
        return invalid(format!(
            "{}: metadata of {} bytes; the limit is {METADATA_BYTES_MAX}",
            commit.partition,
            commit.metadata.len()
        ));
    }
    let bytes: usize =
        commits.iter().map(|commit| row_bytes_max(&commit.partition, &commit.metadata)).sum();
    if bytes > COMMIT_BYTES_MAX {
        let count = commits.len();
        return invalid(format!(
            "{count} offsets need {bytes} bytes; a commit has at most {COMMIT_BYTES_MAX}"
        ));
    }
    Ok(())
}

/// Returns an upper bound on the encoded size of a row.
fn row_bytes_max(partition: &TopicPartition, metadata: &str) -> usize {
    partition.topic.as_str().len() + metadata.len() + ROW_BYTES_MAX
}

impl Offsets {
    /// Returns the committed offset of a partition.
    pub fn get(&self, partition: &TopicPartition) -> Option<&Committed> {
        self.rows.get(partition)
    }

    /// Returns all committed offsets, ordered by topic and partition.
    pub fn iter(&self) -> impl Iterator<Item = (&TopicPartition, &Committed)> {
        self.rows.iter()
    }

    /// Returns the number of committed offsets.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns whether the group has no committed offsets.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the time of the latest commit, in milliseconds since the Unix epoch.
    pub fn newest_ms(&self) -> Option<i64> {
        self.newest_ms
    }

    /// Returns upper bounds on the number of rows and bytes that a commit would add.
    pub(super) fn growth(&self, commits: &[OffsetCommit]) -> (usize, usize) {
        let mut count = 0;
        let mut bytes = 0;
        for commit in commits {
            if let Some(old) = self.rows.get(&commit.partition) {
                bytes += commit.metadata.len().saturating_sub(old.metadata.len());
            } else {
                count += 1;
                bytes += row_bytes_max(&commit.partition, &commit.metadata);
            }
        }
        (count, bytes)
    }

    /// Returns whether a commit is below the stored offset.
    pub(super) fn is_rewind(&self, commit: &OffsetCommit) -> bool {
        let stored = self.rows.get(&commit.partition);
        stored.is_some_and(|it| it.topic_id == commit.topic_id && commit.offset < it.offset)
    }

    pub(super) fn commit(
        &mut self,
        commits: Vec<OffsetCommit>,
        rule: CommitRule,
        metadata_revision: u64,
        at_ms: i64,
    ) {
        for commit in commits {
            if rule == CommitRule::Forward && self.is_rewind(&commit) {
                continue;
            }
            let stored = Committed {
                offset: commit.offset,
                leader_epoch: commit.leader_epoch,
                metadata: commit.metadata,
                topic_id: commit.topic_id,
                metadata_revision,
                committed_at_ms: at_ms,
            };
            self.insert(commit.partition, stored);
        }
        self.newest_ms = self.newest_ms.max(Some(at_ms));
    }

    fn insert(&mut self, partition: TopicPartition, stored: Committed) {
        self.remove_row(&partition);
        self.bytes += row_bytes_max(&partition, &stored.metadata);
        self.rows.insert(partition, stored);
    }

    pub(super) fn remove(&mut self, partition: &TopicPartition) {
        self.remove_row(partition);
        self.resets.forget(partition);
    }

    fn remove_row(&mut self, partition: &TopicPartition) {
        if let Some(stored) = self.rows.remove(partition) {
            self.bytes -= row_bytes_max(partition, &stored.metadata);
        }
    }

    /// Removes the offset of a partition if it was committed for `topic_id`.
    pub(super) fn remove_for_topic_id(&mut self, partition: &TopicPartition, topic_id: Uuid) {
        if self.rows.get(partition).is_some_and(|stored| stored.topic_id == topic_id) {
            self.remove(partition);
        }
    }

    /// Returns an upper bound on the encoded size.
    pub(super) fn encoded_bytes_max(&self) -> usize {
        self.bytes + OFFSETS_BYTES_MAX
    }

    /// Returns the first violated invariant, if there is one.
    pub(super) fn check_invariants(&self) -> CheckResult {
        let mut bytes = 0;
        for (partition, stored) in &self.rows {
            // A group expires by `newest_ms`, so a more recent offset would expire too early.
            ensure!(
                Some(stored.committed_at_ms) <= self.newest_ms,
                "the offset of {partition} is newer than the latest commit"
            );
            bytes += row_bytes_max(partition, &stored.metadata);
        }
        ensure!(self.bytes == bytes, "the offsets count {} bytes instead of {bytes}", self.bytes);
        self.resets.check_invariants(&self.rows)
    }

    pub(super) fn store_resets(&self) -> StoredResets {
        self.resets.store(&self.rows)
    }

    pub(super) fn load_resets(&mut self, stored: StoredResets) {
        self.resets = Resets::load(stored, &self.rows);
    }

    /// Rebuilds the derived fields after decoding.
    pub(super) fn rebuild_derived(&mut self) {
        let row_bytes = |(partition, stored): (&TopicPartition, &Committed)| {
            row_bytes_max(partition, &stored.metadata)
        };
        self.bytes = self.rows.iter().map(row_bytes).sum();
    }
}
