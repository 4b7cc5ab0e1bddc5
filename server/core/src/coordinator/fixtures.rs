//! Names, members and commands for the coordinator's unit tests.

use super::limits::{REBALANCE_TIMEOUT_MS, SESSION_TIMEOUT_MS};
use super::target::{TopicShape, Topics};
use super::{
    ClassicGroup, ClassicMember, Command, CommitRule, Committer, Delivery, GroupName, MemberId,
    MemberSpec, OffsetCommit, Partitions, PendingCommit, Subscription,
};
use crate::transaction::{TransactionKey, TransactionalId};
use protocol::{PartitionId, TopicName, TopicPartition};
use std::collections::BTreeMap;
use std::ops::Range;
use storage::Offset;
use uuid::Uuid;

pub(super) fn group(name: &str) -> GroupName {
    GroupName::new(name).unwrap()
}

pub(super) fn member(id: &str) -> MemberId {
    MemberId::new(id).unwrap()
}

pub(super) fn topic(name: &str) -> TopicName {
    TopicName::new(name).unwrap()
}

pub(super) fn tp(name: &str, number: u32) -> TopicPartition {
    TopicPartition::new(topic(name), PartitionId(number))
}

pub(super) fn partitions(name: &str, numbers: Range<u32>) -> Partitions {
    numbers.map(|number| tp(name, number)).collect()
}

pub(super) fn subscribe_to(topics: &[&str]) -> Subscription {
    Subscription::Topics(topics.iter().map(|name| topic(name)).collect())
}

/// Returns a member with client-side delivery on its first join attempt.
pub(super) fn spec(id: &str, topics: &[&str]) -> MemberSpec {
    MemberSpec {
        id: member(id),
        attempt: Uuid::from_u128(1),
        instance: None,
        client: "c".into(),
        subscription: subscribe_to(topics),
        assignor: None,
        delivery: Delivery::Client,
        session_timeout_ms: SESSION_TIMEOUT_MS,
        rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
        settings: BTreeMap::new(),
    }
}

pub(super) fn join(name: &str, spec: MemberSpec) -> Command {
    Command::Join { group: group(name), spec, at_ms: 1000 }
}

/// Returns topics with these partition counts at a metadata revision. Topic ids are derived from
/// the names.
pub(super) fn topics(revision: u64, counts: &[(&str, u32)]) -> Topics {
    let shape = |(name, partitions): &(&str, u32)| {
        let id = name.bytes().fold(1, |id, byte| id << 8 | u128::from(byte));
        (topic(name), TopicShape { id: Uuid::from_u128(id), partitions: *partitions })
    };
    Topics { revision, shapes: counts.iter().map(shape).collect() }
}

/// Stores a classic group with one member, whose assignment has this size.
pub(super) fn store_classic(name: &str, assignment_bytes: usize) -> Command {
    let member = ClassicMember {
        protocols: vec![("r".to_owned(), Vec::new())],
        assignment: vec![0; assignment_bytes],
        ..ClassicMember::default()
    };
    let classic =
        ClassicGroup { members: [("m".to_owned(), member)].into(), ..ClassicGroup::default() };
    Command::StoreClassic { group: group(name), classic }
}

/// Commits offsets for these partitions of the topic `t`, as a non-member.
pub(super) fn commit_offsets(name: &str, numbers: Range<u32>) -> Command {
    Command::Commit {
        group: group(name),
        by: Committer::Nobody,
        offsets: offsets(numbers),
        rule: CommitRule::Explicit,
        metadata_revision: 1,
        at_ms: 0,
    }
}

/// Commits offsets for these partitions of the topic `t` in a [`transaction`].
pub(super) fn commit_pending(name: &str, serial: u64, numbers: Range<u32>) -> Command {
    let commit = PendingCommit {
        id: TransactionalId::new("x").unwrap(),
        key: transaction(serial),
        group: group(name),
        offsets: offsets(numbers),
        metadata_revision: 1,
    };
    Command::CommitPending { commit, by: None, at_ms: 0 }
}

pub(super) fn transaction(serial: u64) -> TransactionKey {
    TransactionKey { producer_id: 1, serial }
}

fn offsets(numbers: Range<u32>) -> Vec<OffsetCommit> {
    let offset = |number| OffsetCommit {
        partition: tp("t", number),
        topic_id: Uuid::nil(),
        offset: Offset::ZERO,
        leader_epoch: None,
        metadata: String::new(),
    };
    numbers.map(offset).collect()
}

/// Returns a commit without a member in partition 0 of a topic.
pub(super) fn commit_at(name: &str, topic: &str, offset: u64, at_ms: i64) -> Command {
    let row = OffsetCommit {
        partition: tp(topic, 0),
        topic_id: Uuid::nil(),
        offset: Offset::new(offset),
        leader_epoch: None,
        metadata: String::new(),
    };
    let (by, rule) = (Committer::Nobody, CommitRule::Explicit);
    Command::Commit {
        group: group(name),
        by,
        offsets: vec![row],
        rule,
        metadata_revision: 1,
        at_ms,
    }
}
