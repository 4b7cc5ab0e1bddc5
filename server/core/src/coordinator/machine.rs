//! The state machine of a coordinator's Raft group, and the handle through which other tasks read
//! its state.
//!
//! Offset commits are frequent and small, so the state is not published as a copy. Readers instead
//! hold a lock while they copy what they need. A watch channel publishes a counter of membership
//! changes, which commits do not increment.

use super::applied::{Applied, ApplyResult};
use super::apply_limits::Capacity;
use super::classic::ClassicGroup;
use super::command::Command;
use super::fencing::{self, FencingCommand};
use super::group::Group;
use super::groups::Groups;
use super::name::GroupName;
use super::pending::PendingOffsets;
use super::resets::StoredResets;
use super::transactions::{
    Action, IdempotencyKey, KEY_RUNS_MAX, TransactionCommand, TransactionResult, Transactions,
};
use crate::error::Error;
use crate::history::rules::LARGE_CAPACITY_PREFIX;
use crate::idempotency_archive::{
    ArchiveCommand, ArchivedIdempotencyKey, IdempotencyArchive, Runs,
};
use crate::invariants::enforce;
use parking_lot::RwLock;
use raft::{Machine, Position};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::io;
use std::sync::Arc;
use tokio::sync::watch;

/// The version of a checkpoint that has the groups, their pending offsets and the transactions. A
/// coordinator without transactions and resets stores only the groups.
const VERSION_WITH_TRANSACTIONS: u8 = 3;
/// The version that adds the resets of each group, from feature level 7 on.
const VERSION_WITH_RESETS: u8 = 4;
/// The version that adds the archive of idempotency keys, from feature level 8 on.
const VERSION_WITH_ARCHIVE: u8 = 5;

/// The first byte of every new entry. From the first such entry on, [resets](super::resets) are
/// recorded. No format of the codec starts with it.
const RESETS_PREFIX: u8 = 0x81;

/// Returns the entry that applies an encoded command by the current rules.
pub fn entry_with_resets(mut command: Vec<u8>) -> Vec<u8> {
    command.insert(0, RESETS_PREFIX);
    command
}

/// A checkpoint of [`VERSION_WITH_TRANSACTIONS`]. It borrows the state while it is encoded.
#[derive(Serialize, Deserialize)]
struct CheckpointV3<'a> {
    groups: Cow<'a, Groups>,
    pending: Cow<'a, PendingOffsets>,
    transactions: Cow<'a, Transactions>,
}

impl CheckpointV3<'_> {
    fn into_state(self) -> io::Result<(Groups, Transactions)> {
        let mut groups = self.groups.into_owned();
        let mut transactions = self.transactions.into_owned();
        groups.pending = self.pending.into_owned();
        groups.rebuild_derived()?;
        transactions.rebuild_derived();
        Ok((groups, transactions))
    }
}

/// A checkpoint of [`VERSION_WITH_RESETS`].
#[derive(Serialize, Deserialize)]
struct CheckpointV4<'a> {
    third: CheckpointV3<'a>,
    resets: Vec<StoredResets>,
}

/// A checkpoint of [`VERSION_WITH_ARCHIVE`].
#[derive(Serialize, Deserialize)]
struct CheckpointV5<'a> {
    third: CheckpointV3<'a>,
    resets: Option<Vec<StoredResets>>,
    runs: Runs,
    archived_keys: usize,
}

impl ArchivedIdempotencyKey for IdempotencyKey {
    const RUNS_MAX: usize = KEY_RUNS_MAX;

    fn id(&self) -> u64 {
        u64::try_from(self.key >> 64).unwrap_or(0)
    }

    fn encode(command: ArchiveCommand<Self>) -> Vec<u8> {
        let action = Action::Archive(command);
        let command = TransactionCommand { completed: Vec::new(), at_ms: 0, spare_id: 0, action };
        storage::codec::encode(&Command::Transaction(command))
    }

    fn decode(entry: &[u8]) -> Option<ArchiveCommand<Self>> {
        let Ok(Command::Transaction(command)) = storage::codec::decode(entry) else { return None };
        let Action::Archive(command) = command.action else { return None };
        Some(command)
    }
}

/// The state machine that applies commands. It is the only writer of the groups and the
/// transactions.
#[derive(Debug)]
pub struct CoordinatorMachine {
    groups: Arc<RwLock<Groups>>,
    changes: watch::Sender<u64>,
    transactions: Arc<RwLock<Transactions>>,
    transaction_changes: watch::Sender<()>,
    archive: Arc<IdempotencyArchive<IdempotencyKey>>,
}

/// A read handle to the transactions of a [`CoordinatorMachine`]. Cheap to clone.
#[derive(Debug, Clone)]
pub struct TransactionsReader {
    transactions: Arc<RwLock<Transactions>>,
    changes: watch::Receiver<()>,
    /// The idempotency keys that have left the transactions.
    pub archive: Arc<IdempotencyArchive<IdempotencyKey>>,
}

impl TransactionsReader {
    /// Calls `f` under the read lock. This blocks the state machine, so `f` should only copy what
    /// it needs.
    pub fn with<T>(&self, f: impl FnOnce(&Transactions) -> T) -> T {
        f(&self.transactions.read())
    }

    /// Returns a receiver that is notified after each change, and closed when the replica is.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.clone()
    }
}

/// A read handle to the state of a [`CoordinatorMachine`]. Cheap to clone.
#[derive(Debug, Clone)]
pub struct GroupsReader {
    groups: Arc<RwLock<Groups>>,
    changes: watch::Receiver<u64>,
}

impl CoordinatorMachine {
    /// Creates an empty state machine and its reader.
    pub fn new() -> (Self, GroupsReader) {
        let groups = Arc::new(RwLock::new(Groups::default()));
        let (sender, receiver) = watch::channel(0);
        let reader = GroupsReader { groups: Arc::clone(&groups), changes: receiver };
        let transactions = Arc::default();
        let transaction_changes = watch::Sender::new(());
        let archive = Arc::default();
        (Self { groups, changes: sender, transactions, transaction_changes, archive }, reader)
    }

    /// Returns a reader of the transactions.
    pub fn transactions(&self) -> TransactionsReader {
        let changes = self.transaction_changes.subscribe();
        let archive = Arc::clone(&self.archive);
        TransactionsReader { transactions: Arc::clone(&self.transactions), changes, archive }
    }

    fn apply_transaction(&self, at: Position, command: TransactionCommand) -> TransactionResult {
        if let Action::Archive(change) = &command.action {
            self.archive.apply(at.index.get(), change);
        }
        let result = self.transactions.write().apply(at.index.get(), command);
        self.transaction_changes.send_replace(());
        result
    }

    fn apply_command(&self, capacity: Capacity, command: Command) -> ApplyResult {
        let is_membership = command.is_membership();
        let result = self.groups.write().apply_within(capacity, command);
        self.announce(is_membership, result)
    }

    fn apply_fencing(&self, capacity: Capacity, command: FencingCommand) -> ApplyResult {
        let is_membership = matches!(command, FencingCommand::Fence { .. });
        let result = self.groups.write().apply_fencing(capacity, command);
        self.announce(is_membership, result)
    }

    /// Wakes the readers if a command has changed the membership of a group.
    fn announce(&self, is_membership: bool, result: ApplyResult) -> ApplyResult {
        if is_membership && result.as_ref().is_ok_and(|applied| *applied != Applied::Stale) {
            self.changes.send_modify(|changes| *changes += 1);
        }
        result
    }
}

impl Machine for CoordinatorMachine {
    fn apply(&mut self, at: Position, entry: &[u8]) -> io::Result<Vec<u8>> {
        let (capacity, command) = match entry {
            [LARGE_CAPACITY_PREFIX, command @ ..] => (Capacity::LARGE, command),
            [RESETS_PREFIX, command @ ..] => {
                self.groups.write().records_resets = true;
                (Capacity::LARGE, command)
            }
            command => (Capacity::SMALL, command),
        };
        if storage::codec::version_of(command) == fencing::COMMAND_VERSION {
            let command = storage::codec::decode(command)?;
            return Ok(storage::codec::encode(&self.apply_fencing(capacity, command)));
        }
        let command = storage::codec::decode(command)?;
        if let Command::Transaction(command) = command {
            return Ok(storage::codec::encode(&self.apply_transaction(at, command)));
        }
        Ok(storage::codec::encode(&self.apply_command(capacity, command)))
    }

    fn first_retained_entry(&self) -> Option<storage::Index> {
        self.archive.first_entry()
    }

    fn checkpoint(&self) -> Vec<u8> {
        let groups = self.groups.read();
        let transactions = self.transactions.read();
        if groups.pending.is_empty() && transactions.is_empty() && !groups.records_resets {
            return groups.encode();
        }
        let state = CheckpointV3 {
            groups: Cow::Borrowed(&groups),
            pending: Cow::Borrowed(&groups.pending),
            transactions: Cow::Borrowed(&transactions),
        };
        if self.archive.is_in_use() {
            let state = CheckpointV5 {
                third: state,
                resets: groups.records_resets.then(|| groups.store_resets()),
                runs: self.archive.checkpoint(),
                archived_keys: transactions.archived_keys(),
            };
            return storage::codec::encode_versioned(VERSION_WITH_ARCHIVE, &state);
        }
        if groups.records_resets {
            let state = CheckpointV4 { third: state, resets: groups.store_resets() };
            return storage::codec::encode_versioned(VERSION_WITH_RESETS, &state);
        }
        storage::codec::encode_versioned(VERSION_WITH_TRANSACTIONS, &state)
    }

    fn restore(&mut self, state: &[u8]) -> io::Result<()> {
        let mut runs = Runs::default();
        let (groups, transactions) = match storage::codec::version_of(state) {
            VERSION_WITH_ARCHIVE => {
                let checkpoint: CheckpointV5<'_> = storage::codec::decode(state)?;
                let (mut groups, mut transactions) = checkpoint.third.into_state()?;
                if let Some(resets) = checkpoint.resets {
                    groups.load_resets(resets);
                }
                transactions.set_archived_keys(checkpoint.archived_keys);
                runs = checkpoint.runs;
                (groups, transactions)
            }
            VERSION_WITH_RESETS => {
                let CheckpointV4 { third, resets } = storage::codec::decode(state)?;
                let (mut groups, transactions) = third.into_state()?;
                groups.load_resets(resets);
                (groups, transactions)
            }
            VERSION_WITH_TRANSACTIONS => {
                storage::codec::decode::<CheckpointV3<'_>>(state)?.into_state()?
            }
            _ => (Groups::decode(state)?, Transactions::default()),
        };
        enforce(|| groups.check_invariants());
        enforce(|| transactions.check_invariants());
        self.archive.restore(runs);
        *self.groups.write() = groups;
        *self.transactions.write() = transactions;
        self.transaction_changes.send_replace(());
        self.changes.send_modify(|changes| *changes += 1);
        Ok(())
    }
}

impl GroupsReader {
    /// Calls `f` under the read lock. This blocks the state machine, so `f` should only copy what
    /// it needs.
    pub fn with_groups<T>(&self, f: impl FnOnce(&Groups) -> T) -> T {
        f(&self.groups.read())
    }

    /// Returns a group's current membership, or an `UnknownGroup` error.
    pub fn group(&self, name: &GroupName) -> Result<Arc<Group>, Error> {
        self.with_groups(|groups| groups.group(name).map(Arc::clone))
    }

    /// Returns the last stored state of a classic group, or an empty state if the group is unknown.
    pub fn classic(&self, name: &GroupName) -> Arc<ClassicGroup> {
        self.with_groups(|groups| groups.classic(name).map_or_default(Arc::clone))
    }

    /// Applies a command locally without replicating it, for the planted bug
    /// [`CommitInMemory`](storage::sabotage::Bug::CommitInMemory).
    #[cfg(feature = "sabotage")]
    pub fn apply_unreplicated(&self, command: Command) -> ApplyResult {
        self.groups.write().apply(command)
    }

    /// Returns a receiver for the counter of membership changes in all groups.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::fixtures::{group, join, member, spec};
    use storage::{Index, Term};

    const POSITION: Position = Position::new(Term::ZERO, Index::ZERO);

    fn apply(machine: &mut CoordinatorMachine, command: &Command) -> ApplyResult {
        let bytes = machine.apply(POSITION, &storage::codec::encode(command)).unwrap();
        storage::codec::decode(&bytes).unwrap()
    }

    #[test]
    fn a_membership_change_is_visible_and_wakes_readers() {
        let (mut machine, reader) = CoordinatorMachine::new();
        let mut changes = reader.changes();
        apply(&mut machine, &join("g", spec("m", &["t"]))).unwrap();
        assert!(changes.has_changed().unwrap());
        assert!(reader.group(&group("g")).unwrap().member(&member("m")).is_ok());
        changes.mark_unchanged();

        let stale = Command::Abandon { group: group("g"), idle_since_ms: 0 };
        assert_eq!(apply(&mut machine, &stale), Ok(Applied::Stale));
        assert!(!changes.has_changed().unwrap());
    }

    #[test]
    fn a_command_of_a_later_version_stops_the_replica_and_changes_nothing() {
        let (mut machine, reader) = CoordinatorMachine::new();
        machine.apply(POSITION, b"\x01\xff").unwrap_err();
        assert_eq!(reader.with_groups(|groups| groups.iter().len()), 0);
    }

    #[test]
    fn a_restored_checkpoint_is_visible_to_readers() {
        let (mut machine, _) = CoordinatorMachine::new();
        apply(&mut machine, &join("g", spec("m", &["t"]))).unwrap();
        let (mut other, reader) = CoordinatorMachine::new();
        other.restore(&machine.checkpoint()).unwrap();
        assert!(reader.changes().has_changed().unwrap());
        assert!(reader.group(&group("g")).is_ok());
    }

    #[test]
    fn a_damaged_checkpoint_is_an_error() {
        let (machine, _) = CoordinatorMachine::new();
        let mut bytes = machine.checkpoint();
        bytes.push(0);
        let (mut other, _) = CoordinatorMachine::new();
        assert_eq!(other.restore(&bytes).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
