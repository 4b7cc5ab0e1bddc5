//! A node's access to the tier's location. Every request has a time limit, and everything that is
//! read is verified.

use super::downloads::{Downloads, WAIT_MAX};
use super::format::{Block, ObjectIndex, length};
use super::state::{Object, Piece, Tier};
use super::store::{ObjectError, ObjectStore, StoreError, StoreResult};
use crate::tasks::{Tasks, blocking, boxed};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use protocol::batch::RecordBatch;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use storage::{MemoryPart, planted};
use tokio::time::timeout;

/// The proportions in which the caches share their memory.
const BLOCK_PARTS: usize = 16;
const INDEX_PARTS: usize = 2;
const PAGE_PARTS: usize = 1;
/// The maximum size of an object that is read without knowing its size.
const SMALL_OBJECT_BYTES_MAX: u64 = 16 << 20;
/// The number of blocks that one request reads to verify an object.
const VERIFIED_BLOCKS_MAX: usize = 8;
/// The maximum number of events that wait for the node's event log.
const EVENTS_MAX: usize = 100;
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
    pages: Arc<Downloads<Vec<Object>>>,
    /// The kinds and texts of the events that the node has yet to record.
    events: Mutex<Vec<(&'static str, String)>>,
    pub uploaded_bytes: AtomicU64,
    pub downloaded_bytes: AtomicU64,
    pub failed_requests: AtomicU64,
    /// If this node has found the location ahead of the cluster, the count of takeovers after the
    /// one that ends that state.
    pub takeovers_due: AtomicU64,
}

impl RemoteTier {
    /// How long a read waits for a block and its index together.
    pub(crate) const WAIT_MAX: Duration = WAIT_MAX;

    /// Creates the access of a node that has no location yet. Downloads run as `tasks`.
    pub fn new(tasks: &Tasks, cache_bytes: usize) -> Self {
        let part = cache_bytes / (BLOCK_PARTS + INDEX_PARTS + PAGE_PARTS);
        Self {
            store: OnceLock::new(),
            indexes: Downloads::new(INDEX_PARTS * part, tasks.clone()),
            blocks: Downloads::new(BLOCK_PARTS * part, tasks.clone()),
            pages: Downloads::new(PAGE_PARTS * part, tasks.clone()),
            events: Mutex::default(),
            uploaded_bytes: AtomicU64::new(0),
            downloaded_bytes: AtomicU64::new(0),
            takeovers_due: AtomicU64::new(0),
            failed_requests: AtomicU64::new(0),
        }
    }

    pub fn set_store(&self, store: Arc<dyn ObjectStore>) {
        self.store.get_or_init(|| store);
    }

    pub fn has_store(&self) -> bool {
        self.store.get().is_some()
    }

    pub fn memory(&self) -> [MemoryPart; 3] {
        [
            MemoryPart::new("tier_blocks", self.blocks.bytes(), self.blocks.bytes_max),
            MemoryPart::new("tier_indexes", self.indexes.bytes(), self.indexes.bytes_max),
            MemoryPart::new("tier_pages", self.pages.bytes(), self.pages.bytes_max),
        ]
    }

    pub fn add_event(&self, kind: &'static str, text: String) {
        let mut events = self.events.lock();
        if events.len() < EVENTS_MAX {
            events.push((kind, text));
        }
    }

    pub fn take_events(&self) -> Vec<(&'static str, String)> {
        std::mem::take(&mut self.events.lock())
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

    #[boxed]
    pub async fn put(&self, path: &str, chunks: Vec<Bytes>) -> Result<(), ObjectError> {
        let bytes = chunks.iter().map(|chunk| length(chunk)).sum();
        self.request(transfer_timeout(bytes), self.store()?.put(path, chunks)).await?;
        self.uploaded_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Succeeds if an object exists and can be read.
    #[boxed]
    pub async fn check_exists(&self, path: &str) -> Result<(), ObjectError> {
        self.request(REQUEST_TIMEOUT, self.store()?.get(path, 0..1)).await.map(drop)
    }

    /// Returns whether an object exists. Its absence does not count as a failed request.
    #[boxed]
    pub async fn exists(&self, path: &str) -> Result<bool, ObjectError> {
        Ok(self.get_if_present(path, 0..1).await?.is_some())
    }

    async fn get_if_present(
        &self,
        path: &str,
        range: Range<u64>,
    ) -> Result<Option<Bytes>, ObjectError> {
        let get = self.store()?.get(path, range).map(|read| match read {
            Err(StoreError::NotFound) => Ok(None),
            read => read.map(Some),
        });
        self.request(REQUEST_TIMEOUT, get.boxed()).await
    }

    #[boxed]
    pub async fn list(
        &self,
        directory: &str,
        count_max: usize,
    ) -> Result<Vec<(String, u64)>, ObjectError> {
        self.request(LIST_TIMEOUT, self.store()?.list(directory, count_max)).await
    }

    #[boxed]
    pub async fn list_after(
        &self,
        directory: &str,
        after: &str,
        count_max: usize,
    ) -> Result<Vec<(String, u64)>, ObjectError> {
        self.request(LIST_TIMEOUT, self.store()?.list_after(directory, after, count_max)).await
    }

    /// Reads an object that has its own checksum, or returns `None` if it does not exist.
    pub async fn read_small<T>(
        &self,
        path: &str,
        decode: fn(&[u8]) -> io::Result<T>,
    ) -> Result<Option<T>, ObjectError> {
        let read = async || {
            let bytes = self.get_if_present(path, 0..SMALL_OBJECT_BYTES_MAX).await?;
            let decoded = bytes.map(|bytes| decode(&bytes)).transpose();
            decoded.map_err(|error| ObjectError::Damaged(error.to_string()))
        };
        match read().await {
            // Read once more, because the damage may have happened in transit.
            Err(ObjectError::Damaged(_)) => read().await,
            result => result,
        }
    }

    #[boxed]
    pub async fn directories(&self, directory: &str) -> Result<Vec<String>, ObjectError> {
        self.request(LIST_TIMEOUT, self.store()?.directories(directory)).await
    }

    #[boxed]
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

    /// Succeeds if an object has these contents.
    #[boxed]
    pub async fn check_contents(&self, path: &str, contents: &[u8]) -> Result<(), ObjectError> {
        self.read_verified(path, 0..length(contents), crc32c::crc32c(contents)).await.map(drop)
    }

    /// Downloads the objects of a page, bypassing the cache.
    #[boxed]
    pub async fn download_page(
        self: Arc<Self>,
        path: String,
        page: Object,
    ) -> Result<Vec<Object>, ObjectError> {
        let length = page.page.map_or(0, |size| size.bytes);
        let bytes = self.read_verified(&path, 0..length, page.name.crc).await?;
        storage::codec::decode(&bytes).map_err(|error| ObjectError::Damaged(error.to_string()))
    }

    /// Succeeds if the location now has the index of an object intact, and all its blocks among
    /// `offsets`.
    pub fn check_object<'a>(
        self: &'a Arc<Self>,
        tier: &'a Tier,
        object: &'a Object,
        offsets: Range<u64>,
    ) -> BoxFuture<'a, Result<(), ObjectError>> {
        Box::pin(async move {
            let path = tier.path_of(object);
            let index = Arc::clone(self).download_index(path.clone(), *object).await?;
            if planted!(EvictUnverified) {
                return Ok(());
            }
            let blocks = index.blocks_from(offsets.start);
            let (blocks, _) =
                blocks.split_at(blocks.partition_point(|it| it.offsets.start < offsets.end));
            for run in blocks.chunks(VERIFIED_BLOCKS_MAX) {
                let mut range =
                    run.first().map_or(0..0, |first| first.bytes.start..first.bytes.start);
                let mut crc = 0;
                for block in run {
                    let length = usize::try_from(block.bytes.end - range.end).unwrap_or(usize::MAX);
                    crc = crc32c::crc32c_combine(crc, block.crc, length);
                    range.end = block.bytes.end;
                }
                self.read_verified(&path, range, crc).await?;
            }
            Ok(())
        })
    }

    /// Returns the uploaded batches of a range of offsets, evicted or not. Returns `None` if `tier`
    /// lacks some, or if there are several and they exceed `bytes_max`. Needs no running replica.
    pub fn batches<'a>(
        self: &'a Arc<Self>,
        tier: &'a Tier,
        offsets: Range<u64>,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<Option<Vec<RecordBatch>>, ObjectError>> {
        Box::pin(async move {
            let mut batches = Vec::new();
            let mut bytes = 0;
            let mut next = offsets.start;
            while next < offsets.end {
                let found = timeout(WAIT_MAX, self.block_at(tier, next)).await;
                let found = found.map_err(|_elapsed| ObjectError::slow())??;
                let Some((end, block)) = found else { return Ok(None) };
                for batch in
                    block.iter().filter(|it| offsets.contains(&it.base_offset().cast_unsigned()))
                {
                    bytes += batch.bytes().len();
                    if bytes > bytes_max && !batches.is_empty() {
                        return Ok(None);
                    }
                    batches.push(batch.clone());
                }
                next = end;
            }
            Ok(Some(batches))
        })
    }

    /// Returns the end offset and the batches of the block that contains an offset.
    async fn block_at(
        self: &Arc<Self>,
        tier: &Tier,
        offset: u64,
    ) -> Result<Option<(u64, Arc<Vec<RecordBatch>>)>, ObjectError> {
        let Piece::Object(mut object) = tier.piece_at(offset) else { return Ok(None) };
        if object.page.is_some() {
            let objects = self.page(&tier.path_of(&object), &object).await?;
            let Some(paged) = objects.iter().find(|it| offset < it.name.next) else {
                return Ok(None);
            };
            object = *paged;
        }
        let path = tier.path_of(&object);
        let index = self.index(&path, &object).await?;
        let Some(block) = index.blocks_from(offset).first() else { return Ok(None) };
        Ok(Some((block.offsets.end, self.block(&path, block).await?)))
    }

    /// Returns the objects of a page.
    pub fn page<'a>(
        self: &'a Arc<Self>,
        path: &'a str,
        page: &'a Object,
    ) -> BoxFuture<'a, Result<Arc<Vec<Object>>, ObjectError>> {
        Box::pin(async move {
            let download = || Arc::clone(self).download_page(path.to_owned(), *page).boxed();
            self.pages.get((path.to_owned(), 0), page_memory(page), download).await
        })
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

    /// Keeps a cached block until a planned read uses it.
    pub(crate) fn pin_block(&self, path: String, block: &Block) {
        self.blocks.pin(&(path, block.bytes.start));
    }

    /// Returns the first objects that end after an offset. It stops at a page that is not cached,
    /// and starts its download.
    fn objects_ahead(self: &Arc<Self>, tier: &Tier, offset: u64) -> Vec<Object> {
        let mut objects = Vec::new();
        for entry in tier.objects_from(offset) {
            if objects.len() >= READ_AHEAD_BLOCKS {
                break;
            } else if entry.page.is_none() {
                objects.push(*entry);
                continue;
            }
            let path = tier.path_of(entry);
            let download = || Arc::clone(self).download_page(path.clone(), *entry).boxed();
            let Some(paged) = self.pages.prefetch(&(path.clone(), 0), page_memory(entry), download)
            else {
                break;
            };
            let unread = paged.iter().skip(paged.partition_point(|it| it.name.next <= offset));
            objects.extend(unread.filter(|it| tier.needs(it)).take(READ_AHEAD_BLOCKS));
        }
        objects
    }

    /// Starts the downloads of the first blocks among `offsets`. An object whose index is not
    /// cached counts as one block.
    pub(crate) fn read_ahead(self: &Arc<Self>, tier: &Tier, offsets: Range<u64>) {
        let mut blocks_left = READ_AHEAD_BLOCKS;
        for object in &self.objects_ahead(tier, offsets.start) {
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
    usize::try_from(object.index_bytes * INDEX_EXPANSION).unwrap_or(usize::MAX)
}

fn page_memory(page: &Object) -> usize {
    let objects = page.page.and_then(|size| usize::try_from(size.objects).ok());
    objects.unwrap_or(0).saturating_mul(size_of::<Object>())
}

fn block_memory(block: &Block) -> usize {
    let bytes = usize::try_from(block.bytes.end - block.bytes.start).unwrap_or(usize::MAX);
    bytes.saturating_add(block.batches * size_of::<RecordBatch>())
}
