//! Streams that wait at the same offset of a partition share their next chunk, so that it is
//! fetched and rendered only once.

use crate::decoding::Decode;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared, WeakShared};
use parking_lot::Mutex;
use protocol::api::Isolation;
use server_broker::ReadSource;
use server_core::partition::PartitionRead;
use std::collections::HashMap;
use std::sync::Arc;

use uuid::Uuid;

/// Everything that determines the bytes of a chunk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct ChunkKey {
    pub(crate) topic: Uuid,
    pub(crate) partition: u32,
    pub(crate) from: u64,
    pub(crate) bytes_max: usize,
    /// True for server-sent events, false for NDJSON.
    pub(crate) is_events: bool,
    pub(crate) decode: Option<Decode>,
    pub(crate) isolation: Isolation,
    pub(crate) source: ReadSource,
}

/// Records rendered in a stream's wire format.
pub(crate) struct Chunk {
    pub(crate) bytes: Bytes,
    pub(crate) records: u64,
    /// The offset after the chunk's last record.
    pub(crate) next: u64,
    pub(crate) fetched: PartitionRead,
}

/// A future that produces a chunk, or `None` on failure.
type ChunkFuture = BoxFuture<'static, Option<Arc<Chunk>>>;

/// The pending chunks, at most one per stream. Completed chunks are not cached.
#[derive(Clone, Default)]
pub(crate) struct SharedChunks(Arc<Mutex<HashMap<ChunkKey, WeakShared<ChunkFuture>>>>);

/// A guard that unregisters a chunk when it completes or no stream waits for it any more.
struct PendingChunkGuard(SharedChunks, ChunkKey);

impl SharedChunks {
    /// Returns the pending chunk for `key`, or starts one with `build`. Any waiting stream can
    /// drive the future, so a slow stream does not delay the others.
    pub(crate) fn get_or_start(
        &self,
        key: ChunkKey,
        build: impl FnOnce() -> ChunkFuture,
    ) -> Shared<ChunkFuture> {
        let mut pending = self.0.lock();
        if let Some(shared) = pending.get(&key).and_then(WeakShared::upgrade) {
            return shared;
        }
        let guard = PendingChunkGuard(self.clone(), key);
        let shared = build().inspect(|_| drop(guard)).boxed().shared();
        pending.extend(shared.downgrade().map(|weak| (key, weak)));
        shared
    }
}

impl Drop for PendingChunkGuard {
    fn drop(&mut self) {
        let Self(SharedChunks(pending), key) = self;
        pending.lock().remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::{pending, ready};

    #[tokio::test]
    async fn a_chunk_is_built_once_even_if_the_first_stream_stalls() {
        let chunks = SharedChunks::default();
        let key = ChunkKey::default();
        let _stalled = chunks.get_or_start(key, || ready(None).boxed());
        assert!(
            chunks.get_or_start(key, || panic!("the chunk is already pending")).await.is_none()
        );
        assert!(chunks.0.lock().is_empty());
    }

    #[test]
    fn streams_dropped_while_waiting_leave_no_state() {
        let chunks = SharedChunks::default();
        let wait_at = |from| {
            chunks.get_or_start(ChunkKey { from, ..ChunkKey::default() }, || pending().boxed())
        };
        let waiting = [1, 1, 2].map(wait_at);
        assert_eq!(chunks.0.lock().len(), 2);
        drop(waiting);
        assert!(chunks.0.lock().is_empty());
    }
}
