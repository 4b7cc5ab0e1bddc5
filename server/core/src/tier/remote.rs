//! A node's access to the tier's location. Every request has a time limit, and everything that is
//! read is verified.

use super::downloads::{Downloads, WAIT_MAX};
use super::format::{Block, ObjectIndex, length};
use super::state::{Object, Tier};
use super::store::{ObjectError, ObjectStore, StoreError, StoreResult};
use crate::tasks::{Tasks, blocking};
use bytes::Bytes;
use futures::FutureExt;
use protocol::batch::RecordBatch;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use storage::MemoryPart;
use tokio::time::timeout;

/// The memory for downloaded blocks.
const BLOCK_CACHE_BYTES_MAX: usize = 256 << 20;
/// The memory for the indexes of objects.
const INDEX_CACHE_BYTES_MAX: usize = 32 << 20;
/// An upper bound on the memory that an index takes for each byte of its encoding.
const INDEX_EXPANSION: u64 = 8;
/// The time limit of a request, before the time that its data takes at [`BYTES_PER_SECOND_MIN`].
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const BYTES_PER_SECOND_MIN: u64 = 128 << 10;
/// The time limit of a listing with all its pages.
const LIST_TIMEOUT: Duration = Duration::from_mins(2);
/// The number of blocks that are downloaded ahead of a reader.
const READ_AHEAD_BLOCKS: usize = 8;

/// The location, with the caches that all partitions of a node share.
#[derive(Debug)]
pub struct RemoteTier {
    store: OnceLock<Arc<dyn ObjectStore>>,
    indexes: Arc<Downloads<ObjectIndex>>,
    blocks: Arc<Downloads<Vec<RecordBatch>>>,
    pub uploaded_bytes: AtomicU64,
    pub downloaded_bytes: AtomicU64,
    pub failed_requests: AtomicU64,
}

impl RemoteTier {
    /// How long a read waits for a block and its index together.
    pub(crate) const WAIT_MAX: Duration = WAIT_MAX;

    /// Creates the access of a node that has no location yet. Downloads run as `tasks`.
    pub fn new(tasks: &Tasks) -> Self {
        Self {
            store: OnceLock::new(),
            indexes: Downloads::new(INDEX_CACHE_BYTES_MAX, tasks.clone()),
            blocks: Downloads::new(BLOCK_CACHE_BYTES_MAX, tasks.clone()),
            uploaded_bytes: AtomicU64::new(0),
            downloaded_bytes: AtomicU64::new(0),
            failed_requests: AtomicU64::new(0),
        }
    }

    pub fn set_store(&self, store: Arc<dyn ObjectStore>) {
        self.store.get_or_init(|| store);
    }

    pub fn has_store(&self) -> bool {
        self.store.get().is_some()
    }

    pub fn memory(&self) -> [MemoryPart; 2] {
        [
            MemoryPart::new("tier_blocks", self.blocks.bytes(), BLOCK_CACHE_BYTES_MAX),
            MemoryPart::new("tier_indexes", self.indexes.bytes(), INDEX_CACHE_BYTES_MAX),
        ]
    }

    fn store(&self) -> Result<&Arc<dyn ObjectStore>, ObjectError> {
        self.store.get().ok_or_else(ObjectError::no_location)
    }

    async fn request<T>(
        &self,
        limit: Duration,
        request: StoreResult<'_, T>,
    ) -> Result<T, ObjectError> {
        let error = match timeout(limit, request).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(StoreError::NotFound)) => ObjectError::Missing,
            Ok(Err(StoreError::Unavailable(reason))) => ObjectError::Unavailable(reason),
            Err(_elapsed) => ObjectError::Unavailable(format!(
                "the location did not respond within {} s",
                limit.as_secs()
            )),
        };
        self.failed_requests.fetch_add(1, Ordering::Relaxed);
        Err(error)
    }

    pub async fn put(&self, path: &str, chunks: Vec<Bytes>) -> Result<(), ObjectError> {
        let bytes = chunks.iter().map(|chunk| length(chunk)).sum();
        self.request(transfer_timeout(bytes), self.store()?.put(path, chunks)).await?;
        self.uploaded_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Succeeds if an object exists and can be read.
    pub async fn check_exists(&self, path: &str) -> Result<(), ObjectError> {
        self.request(REQUEST_TIMEOUT, self.store()?.get(path, 0..1)).await.map(drop)
    }

    pub async fn list(
        &self,
        directory: &str,
        count_max: usize,
    ) -> Result<Vec<(String, u64)>, ObjectError> {
        self.request(LIST_TIMEOUT, self.store()?.list(directory, count_max)).await
    }

    pub async fn directories(&self, directory: &str) -> Result<Vec<String>, ObjectError> {
        self.request(LIST_TIMEOUT, self.store()?.directories(directory)).await
    }

    pub async fn delete(&self, path: &str) -> Result<(), ObjectError> {
        self.request(REQUEST_TIMEOUT, self.store()?.delete(path)).await
    }

    /// Reads bytes that must have this checksum. Only a second mismatch counts as damage, because a
    /// transfer can fail too.
    async fn read_verified(
        &self,
        path: &str,
        range: Range<u64>,
        crc: u32,
    ) -> Result<Bytes, ObjectError> {
        let expected = range.end - range.start;
        for _ in 0..2 {
            let get = self.store()?.get(path, range.clone());
            let bytes = self.request(transfer_timeout(expected), get).await?;
            self.downloaded_bytes.fetch_add(length(&bytes), Ordering::Relaxed);
            if length(&bytes) == expected && crc32c::crc32c(&bytes) == crc {
                return Ok(bytes);
            }
            self.failed_requests.fetch_add(1, Ordering::Relaxed);
        }
        Err(ObjectError::Damaged(format!("bytes {range:?} are cut short or have a wrong checksum")))
    }

    /// Downloads an index, bypassing the cache.
    pub(crate) async fn download_index(
        self: Arc<Self>,
        path: String,
        object: Object,
    ) -> Result<ObjectIndex, ObjectError> {
        let bytes =
            self.read_verified(&path, object.batch_bytes..object.bytes(), object.name.crc).await?;
        storage::codec::decode(&bytes).map_err(|error| ObjectError::Damaged(error.to_string()))
    }

    /// Downloads a block, bypassing the cache.
    pub(crate) async fn download_block(
        self: Arc<Self>,
        path: String,
        block: Block,
    ) -> Result<Vec<RecordBatch>, ObjectError> {
        let bytes = self.read_verified(&path, block.bytes, block.crc).await?;
        let split = blocking(move || RecordBatch::split_stored(bytes)).await;
        let split = split.map_err(|error| ObjectError::Unavailable(error.to_string()))?;
        let mut batches = split.map_err(|error| ObjectError::Damaged(error.to_string()))?;
        batches.shrink_to_fit();
        Ok(batches)
    }

    /// Succeeds if the location has an object up to its last byte now.
    pub async fn check_object(
        self: &Arc<Self>,
        tier: &Tier,
        object: &Object,
    ) -> Result<(), ObjectError> {
        Arc::clone(self).download_index(tier.path_of(object), *object).await.map(drop)
    }

    pub(crate) async fn index(
        self: &Arc<Self>,
        path: &str,
        object: &Object,
    ) -> Result<Arc<ObjectIndex>, ObjectError> {
        let download = || Arc::clone(self).download_index(path.to_owned(), *object).boxed();
        self.indexes.get((path.to_owned(), 0), index_memory(object), download).await
    }

    pub(crate) async fn block(
        self: &Arc<Self>,
        path: &str,
        block: &Block,
    ) -> Result<Arc<Vec<RecordBatch>>, ObjectError> {
        let download = || Arc::clone(self).download_block(path.to_owned(), block.clone()).boxed();
        self.blocks.get((path.to_owned(), block.bytes.start), block_memory(block), download).await
    }

    /// Starts the downloads of the first blocks among `offsets`. An object whose index is not
    /// cached counts as one block.
    pub(crate) fn read_ahead(self: &Arc<Self>, tier: &Tier, offsets: Range<u64>) {
        let mut blocks_left = READ_AHEAD_BLOCKS;
        for object in tier.objects_from(offsets.start) {
            if blocks_left == 0 || object.name.first >= offsets.end {
                return;
            }
            let path = tier.path_of(object);
            let download = || Arc::clone(self).download_index(path.clone(), *object).boxed();
            let Some(index) =
                self.indexes.prefetch(&(path.clone(), 0), index_memory(object), download)
            else {
                blocks_left -= 1;
                continue;
            };
            for block in index.blocks_from(offsets.start).iter().take(blocks_left) {
                let download =
                    || Arc::clone(self).download_block(path.clone(), block.clone()).boxed();
                self.blocks.prefetch(
                    &(path.clone(), block.bytes.start),
                    block_memory(block),
                    download,
                );
                blocks_left -= 1;
            }
        }
    }
}

fn transfer_timeout(bytes: u64) -> Duration {
    REQUEST_TIMEOUT + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)
}

fn index_memory(object: &Object) -> usize {
    usize::try_from(object.index_bytes * INDEX_EXPANSION).unwrap_or(INDEX_CACHE_BYTES_MAX)
}

fn block_memory(block: &Block) -> usize {
    let bytes =
        usize::try_from(block.bytes.end - block.bytes.start).unwrap_or(BLOCK_CACHE_BYTES_MAX);
    bytes + block.batches * size_of::<RecordBatch>()
}
