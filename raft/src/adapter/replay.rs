//! Computes a checkpoint that a replica has not kept, by replaying its log from the purge point.
//!
//! The replay sees the entries as compaction has left them, as a new replica does. It fails at a
//! damaged entry, because the result becomes the snapshot of every later replica.

use crate::adapter::applied::{AppliedState, invalid_data};
use crate::adapter::checkpoint::Checkpoint;
use crate::adapter::log_store::{LogStore, blocking};
use crate::adapter::replica::Replica;
use std::io;
use std::sync::Arc;
use storage::Index;

/// The number of entries that one blocking task applies, so that a closing replica need not wait
/// for a whole segment.
const STEP_ENTRIES: u64 = 4096;

/// Returns the state as of the applied entry at `upto`.
pub(crate) async fn replay(replica: &Arc<Replica>, upto: Index) -> io::Result<Checkpoint> {
    let source = Arc::clone(replica);
    let mut state = blocking(move || state_at_purge_point(&source)).await?;
    while state.next_index() <= upto {
        let store = LogStore::new(Arc::clone(replica));
        let first = state.next_index().get();
        let end = upto.next().get().min(first + STEP_ENTRIES);
        state = blocking(move || {
            let entries = store.headers(first..end)?;
            if entries.is_empty() {
                return Err(invalid_data(format!("entry {first} was purged during its replay")));
            }
            for entry in entries {
                state.apply(entry)?;
            }
            Ok(state)
        })
        .await?;
    }
    blocking(move || Ok(state.checkpoint())).await
}

fn state_at_purge_point(replica: &Replica) -> io::Result<AppliedState> {
    let machine = replica.detached_machine().ok_or(io::ErrorKind::Unsupported)?;
    let mut state = AppliedState::new(replica.log.name(), machine);
    if let Some(purged) = replica.log.state().purged.map(|marker| marker.position.index) {
        let missing = || invalid_data(format!("no checkpoint at {purged}"));
        state.restore(&replica.load_checkpoint(purged)?.ok_or_else(missing)?)?;
    }
    Ok(state)
}
