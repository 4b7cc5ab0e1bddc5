//! Runs openraft's storage test suite against Ottla's log on both engines.
//!
//! The suite appends and applies entries with gaps (it starts at 1 and jumps from 3 to 100). A real
//! core never does that, and Ottla's log and state machine reject it. The suite therefore runs
//! through [`GapFillingStore`], which fills gaps with blank entries and forwards everything else
//! unchanged.

use crate::NoCommands;
use crate::adapter::checkpoint::Checkpoint;
use crate::adapter::config::{Entry, LogId, StoredMembership, Types, Vote};
use crate::adapter::log_store::{LogStore, blocking};
use crate::adapter::machine::{CheckpointSnapshotBuilder, StateMachine};
use crate::adapter::replica::Replica;
use futures::{Stream, TryStreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, IOFlushed, LogState, RaftLogStorage, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::{EntryPayload, OptionalSend};
use std::io;
use std::sync::Arc;
use storage::disk::RealDisk;
use storage::{EngineKind, GroupId, Store, StoreOptions};
use tempfile::TempDir;

/// A wrapper for the log store or state machine that fills index gaps.
struct GapFillingStore<T>(T);

/// Returns blank entries for the gap between `last` and `first`, in `last`'s term.
fn gap_entries(last: Option<LogId>, first: LogId) -> impl Iterator<Item = Entry> {
    let next = last.map_or(0, |last| last.index + 1);
    let term = last.unwrap_or(first).leader_id.term;
    (next..first.index).map(move |index| Entry {
        log_id: LogId::new_term_index(term, index),
        payload: EntryPayload::Blank,
    })
}

impl RaftLogStorage<Types> for GapFillingStore<LogStore> {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        self.0.get_log_state().await
    }
    async fn get_log_reader(&mut self) -> LogStore {
        self.0.get_log_reader().await
    }
    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.0.save_vote(vote).await
    }
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.0.save_committed(committed).await
    }
    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.0.read_committed().await
    }
    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let last = self.0.get_log_state().await?.last_log_id;
        let blanks: Vec<Entry> = gap_entries(last, entries[0].log_id()).collect();
        if !blanks.is_empty() {
            self.0.append(blanks, IOFlushed::noop()).await?;
        }
        self.0.append(entries, callback).await
    }
    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.0.truncate_after(last).await
    }
    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.0.purge(upto).await
    }
}

impl RaftStateMachine<Types> for GapFillingStore<StateMachine> {
    type SnapshotData = Checkpoint;
    type SnapshotBuilder = CheckpointSnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        self.0.applied_state().await
    }
    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let entries: Vec<EntryResponder<Types>> = entries.try_collect().await?;
        let (last, _) = self.0.applied_state().await?;
        let blanks = gap_entries(last, entries[0].0.log_id()).map(|entry| (entry, None));
        let all: Vec<_> = blanks.chain(entries).map(Ok).collect();
        self.0.apply(futures::stream::iter(all)).await
    }
    async fn try_create_snapshot_builder(
        &mut self,
        force: bool,
    ) -> Option<CheckpointSnapshotBuilder> {
        self.0.try_create_snapshot_builder(force).await
    }
    async fn get_snapshot_builder(&mut self) -> CheckpointSnapshotBuilder {
        self.0.get_snapshot_builder().await
    }
    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        snapshot: Checkpoint,
    ) -> io::Result<()> {
        self.0.install_snapshot(meta, snapshot).await
    }
    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, Checkpoint>>> {
        self.0.get_current_snapshot().await
    }
}

/// Gives each case of the suite an empty log.
struct EmptyStoreBuilder {
    engine: EngineKind,
}

/// Keeps a case's store open until the case ends.
struct OpenStoreGuard {
    store: Store,
    _dir: TempDir,
}

impl Drop for OpenStoreGuard {
    fn drop(&mut self) {
        self.store.close().unwrap();
    }
}

type StoreFixture = (OpenStoreGuard, GapFillingStore<LogStore>, GapFillingStore<StateMachine>);

impl StoreBuilder<Types, GapFillingStore<LogStore>, GapFillingStore<StateMachine>, OpenStoreGuard>
    for EmptyStoreBuilder
{
    async fn build(&self) -> Result<StoreFixture, openraft::StorageError<Types>> {
        let engine = self.engine;
        let fixture = blocking(move || {
            let dir = tempfile::tempdir()?;
            let store = Store::open(StoreOptions {
                dir: dir.path().to_owned(),
                engine,
                disk: Arc::new(RealDisk),
                segment_bytes: 1 << 20,
                tail_cache_bytes: 1 << 20,
            })?;
            let replica = Arc::new(Replica::new(store.log(GroupId::new(1))?));
            let machine = StateMachine::recover(&replica, Box::new(NoCommands))?;
            let log_store = LogStore::new(replica);
            Ok((
                OpenStoreGuard { store, _dir: dir },
                GapFillingStore(log_store),
                GapFillingStore(machine),
            ))
        });
        Ok(fixture.await.unwrap())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openraft_storage_suite_passes_on_the_segment_engine() {
    Suite::test_all(EmptyStoreBuilder { engine: EngineKind::Segment }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openraft_storage_suite_passes_on_the_sled_engine() {
    Suite::test_all(EmptyStoreBuilder { engine: EngineKind::Sled }).await.unwrap();
}
