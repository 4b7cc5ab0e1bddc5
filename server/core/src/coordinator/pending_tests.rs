use super::fixtures::{group, join, spec, tp};
use super::*;
use crate::error::ErrorKind;
use crate::transaction::{TransactionKey, TransactionalId};
use protocol::batch::Decision;
use raft::{Index, Machine, Offset, Position, Term};
use uuid::Uuid;

fn offsets(offset: u64) -> Vec<OffsetCommit> {
    let partition = tp("t", 0);
    let offset = Offset::new(offset);
    vec![OffsetCommit {
        partition,
        topic_id: Uuid::nil(),
        offset,
        leader_epoch: None,
        metadata: String::new(),
    }]
}

fn key(serial: u64) -> TransactionKey {
    TransactionKey { producer_id: 1, serial }
}

/// Returns the command by which the transaction `offset` commits that offset.
fn pending(offset: u64) -> Command {
    let id = TransactionalId::new("id").unwrap();
    let commit = PendingCommit {
        id,
        key: key(offset),
        group: group("g"),
        offsets: offsets(offset),
        metadata_revision: 1,
    };
    Command::CommitPending { commit, by: None, at_ms: 0 }
}

fn resolve(serial: u64, decision: Decision) -> Command {
    Command::ResolvePending { key: key(serial), decision, at_ms: 0 }
}

fn plain(offset: u64, rule: CommitRule) -> Command {
    let group = group("g");
    let by = Committer::Nobody;
    let offsets = offsets(offset);
    Command::Commit { group, by, offsets, rule, metadata_revision: 1, at_ms: 0 }
}

/// Returns the stored offset, and whether another one is pending, after `commands`.
fn after(commands: impl IntoIterator<Item = Command>) -> (Option<u64>, bool) {
    let mut groups = Groups::default();
    for command in commands {
        groups.apply(command).unwrap();
    }
    let stored =
        groups.offsets(&group("g")).unwrap().get(&tp("t", 0)).map(|stored| stored.offset.get());
    assert_eq!(groups.pending.is_empty(), groups.pending.size() == (0, 0));
    (stored, groups.unstable_partitions(&group("g")).count() > 0)
}

#[test]
fn the_offset_that_was_written_last_wins() {
    let commit = |serial| resolve(serial, Decision::Commit);
    assert_eq!(after([pending(5)]), (None, true));
    assert_eq!(after([pending(5), resolve(5, Decision::Abort)]), (None, false));
    assert_eq!(after([pending(5), pending(3), commit(5)]), (Some(5), true));
    assert_eq!(after([pending(5), pending(3), commit(3), commit(5)]), (Some(3), false));
    assert_eq!(after([pending(5), plain(2, CommitRule::Explicit), commit(5)]), (Some(2), false));
    assert_eq!(after([pending(5), plain(2, CommitRule::Forward), commit(5)]), (Some(5), false));
    assert_eq!(after([join("g", spec("m", &["t"])), pending(5), commit(5)]), (Some(5), false));
}

#[test]
fn a_group_with_pending_offsets_neither_expires_nor_is_deleted() {
    let mut groups = Groups::default();
    groups.apply(pending(5)).unwrap();
    assert!(groups.abandoned(i64::MAX, 1).is_empty() && groups.vacant().is_empty());
    let error = groups.apply(Command::DeleteGroup { group: group("g") }).unwrap_err();
    assert_eq!(error.kind, ErrorKind::GroupNotEmpty);
    groups.apply(resolve(5, Decision::Abort)).unwrap();
    assert_eq!(groups.abandoned(i64::MAX, 1).len(), 1);
}

#[test]
fn a_checkpoint_has_the_new_format_only_while_it_has_transactions() {
    let (mut machine, _) = CoordinatorMachine::new();
    let apply = |machine: &mut CoordinatorMachine, command| {
        machine
            .apply(Position::new(Term::ZERO, Index::ZERO), &storage::codec::encode(&command))
            .unwrap();
        storage::codec::version_of(&machine.checkpoint())
    };
    assert_eq!(apply(&mut machine, plain(2, CommitRule::Explicit)), 2);
    assert_eq!(apply(&mut machine, pending(5)), 3);
    let (mut restored, reader) = CoordinatorMachine::new();
    restored.restore(&machine.checkpoint()).unwrap();
    assert_eq!(apply(&mut restored, resolve(5, Decision::Commit)), 2);
    let stored =
        reader.with_groups(|it| it.offsets(&group("g")).unwrap().get(&tp("t", 0)).cloned());
    assert_eq!(stored.unwrap().offset, Offset::new(5));
}
