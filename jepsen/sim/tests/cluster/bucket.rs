//! The simulated bucket of tiered storage: objects in memory, behind a service that can misbehave.
//!
//! No fault destroys a stored object, so every record must be readable again once the faults have
//! ended.

use bytes::Bytes;
use futures::FutureExt;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use server_core::tier::{ObjectStore, StoreError, StoreResult};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The delay of a request, and of a response, in milliseconds.
const DELAY_MS: Range<u64> = 1..20;
/// The delay of a slow request or response. Some of these outlast the broker's timeout.
const SLOW_DELAY_MS: Range<u64> = 100..6000;
/// The delay of a slow listing, which is long enough for several uploads.
const LISTING_DELAY_MS: Range<u64> = 2000..3000;

/// A way in which the bucket misbehaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum BucketFault {
    /// Every request fails without an effect.
    Down,
    /// Half of the requests fail without an effect.
    Throttled,
    /// Requests and responses are late.
    Slow,
    /// Listings are late, so that uploads overtake them.
    SlowListing,
    /// Half of the requests fail, and take effect afterwards.
    LostResponse,
    /// Half of the reads have a flipped bit.
    CorruptRead,
    /// Half of the reads end early.
    ShortRead,
    /// Reads and listings do not find the objects that hold records.
    Missing,
}

impl BucketFault {
    pub const ALL: [(Self, &str); 8] = [
        (Self::Down, "bucket-down"),
        (Self::Throttled, "throttled"),
        (Self::Slow, "slow-bucket"),
        (Self::SlowListing, "slow-listing"),
        (Self::LostResponse, "lost-response"),
        (Self::CorruptRead, "corrupt-read"),
        (Self::ShortRead, "short-read"),
        (Self::Missing, "missing"),
    ];
}

/// The numbers of requests that took effect on objects with records.
#[derive(Debug, Clone, Copy, Default)]
pub struct Requests {
    pub uploads: u64,
    /// Reads of an object's first block.
    pub downloads: u64,
    pub deletions: u64,
}

#[derive(Debug)]
struct Contents {
    objects: BTreeMap<String, Bytes>,
    /// The time at which each fault ends.
    faults: BTreeMap<BucketFault, Instant>,
    /// The directories of deleted topics whose objects a listing has left out.
    unlisted: BTreeSet<String>,
    requests: Requests,
    rng: StdRng,
}

impl Contents {
    fn has(&self, fault: BucketFault) -> bool {
        self.faults.get(&fault).is_some_and(|end| Instant::now() < *end)
    }

    /// Returns whether a fault that affects half of the requests affects this one.
    fn draw(&mut self, fault: BucketFault) -> bool {
        self.has(fault) && self.rng.random()
    }

    fn delay(&mut self, fault: BucketFault, slow_ms: Range<u64>) -> Duration {
        let range = if self.has(fault) { slow_ms } else { DELAY_MS };
        Duration::from_millis(self.rng.random_range(range))
    }

    fn is_visible(&self, path: &str) -> bool {
        !(self.has(BucketFault::Missing) && has_records(path))
    }

    fn read(&mut self, path: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        let object = self.objects.get(path).filter(|_| self.is_visible(path));
        let object = object.ok_or(StoreError::NotFound)?;
        let clamp = |position: u64| usize::try_from(position).unwrap().min(object.len());
        let mut bytes = object[clamp(range.start)..clamp(range.end)].to_vec();
        self.requests.downloads += u64::from(has_records(path) && range.start == 0);
        if !bytes.is_empty() {
            let position = self.rng.random_range(0..bytes.len());
            if self.draw(BucketFault::CorruptRead) {
                bytes[position] ^= 1 << self.rng.random_range(0..8);
            } else if self.draw(BucketFault::ShortRead) {
                bytes.truncate(position);
            }
        }
        Ok(bytes.into())
    }

    fn list(&mut self, directory: &str) -> Vec<(String, u64)> {
        let is_deleted_topic = self.objects.contains_key(&format!("{directory}/deleted"));
        if is_deleted_topic && self.has(BucketFault::Missing) {
            self.unlisted.insert(directory.to_owned());
        }
        self.below(directory)
    }

    fn below(&self, directory: &str) -> Vec<(String, u64)> {
        let all = self.objects.iter().filter(|(path, _)| self.is_visible(path));
        let below = all.filter(|(path, _)| Path::new(path).starts_with(directory));
        below.map(|(path, object)| (path.clone(), object.len() as u64)).collect()
    }
}

/// The bucket that all nodes share.
#[derive(Debug, Clone)]
pub struct Bucket {
    contents: Arc<Mutex<Contents>>,
    in_flight: TaskTracker,
}

impl Bucket {
    pub fn new(seed: u64) -> Self {
        let contents = Contents {
            objects: BTreeMap::new(),
            faults: BTreeMap::new(),
            unlisted: BTreeSet::new(),
            requests: Requests::default(),
            rng: StdRng::seed_from_u64(seed),
        };
        Self { contents: Arc::new(Mutex::new(contents)), in_flight: TaskTracker::new() }
    }

    /// Returns the store of one process.
    pub fn connect(&self, death: &CancellationToken) -> Arc<dyn ObjectStore> {
        Arc::new(Connection { bucket: self.clone(), death: death.clone() })
    }

    pub fn inject(&self, fault: BucketFault, time: Duration) {
        self.contents.lock().faults.insert(fault, Instant::now() + time);
    }

    pub fn repair(&self) {
        self.contents.lock().faults.clear();
    }

    pub fn requests(&self) -> Requests {
        self.contents.lock().requests
    }

    pub fn objects(&self) -> BTreeMap<String, Bytes> {
        self.contents.lock().objects.clone()
    }

    /// Deletes a directory as an operator would, if an incomplete listing has kept the cluster from
    /// doing so.
    pub fn remove_if_unlisted(&self, directory: &str) {
        let mut contents = self.contents.lock();
        if contents.unlisted.contains(directory) {
            contents.objects.retain(|path, _| !Path::new(path).starts_with(directory));
        }
    }

    /// Returns the path and size of every object that holds records.
    pub fn record_objects(&self) -> Vec<(String, u64)> {
        let mut objects = self.contents.lock().below("");
        objects.retain(|(path, _)| has_records(path));
        objects
    }

    /// Replaces the contents of an object, or deletes it.
    pub fn replace(&self, path: &str, bytes: Option<Vec<u8>>) {
        let objects = &mut self.contents.lock().objects;
        objects.remove(path);
        objects.extend(bytes.map(|bytes| (path.to_owned(), bytes.into())));
    }

    /// Deletes the objects that hold a topic's records.
    pub fn lose_records(&self, topic_id: &str) {
        self.contents
            .lock()
            .objects
            .retain(|path, _| !has_records(path) || !path.contains(topic_id));
    }
}

#[derive(Debug)]
struct Connection {
    bucket: Bucket,
    /// The tasks of a killed process run on for a while, and must not reach the bucket.
    death: CancellationToken,
}

impl Connection {
    /// Sends a request. Once sent, it takes effect even if the caller gives up or dies.
    async fn send<T: Send + 'static>(
        &self,
        effect: impl FnOnce(&mut Contents) -> T + Send + 'static,
    ) -> Result<T, StoreError> {
        let shared = Arc::clone(&self.bucket.contents);
        let (is_rejected, is_lost, [outbound, inbound]) = {
            let mut contents = shared.lock();
            (
                contents.has(BucketFault::Down) || contents.draw(BucketFault::Throttled),
                contents.draw(BucketFault::LostResponse),
                [(); 2].map(|()| contents.delay(BucketFault::Slow, SLOW_DELAY_MS)),
            )
        };
        if is_rejected || self.death.is_cancelled() {
            sleep(inbound).await;
            return Err(StoreError::Unavailable("503 Service Unavailable".to_owned()));
        }
        let request = self.bucket.in_flight.spawn(async move {
            sleep(outbound).await;
            effect(&mut shared.lock())
        });
        let response = if is_lost { None } else { request.await.ok() };
        sleep(inbound).await;
        response.ok_or_else(|| StoreError::Unavailable("the connection was reset".to_owned()))
    }

    async fn list_all(&self, directory: &str) -> Result<Vec<(String, u64)>, StoreError> {
        let delay = self.bucket.contents.lock().delay(BucketFault::SlowListing, LISTING_DELAY_MS);
        sleep(delay).await;
        let directory = directory.to_owned();
        self.send(move |contents| contents.list(&directory)).await
    }
}

impl ObjectStore for Connection {
    fn put<'a>(&'a self, path: &'a str, chunks: Vec<Bytes>) -> StoreResult<'a, ()> {
        let path = path.to_owned();
        let put = move |contents: &mut Contents| {
            contents.requests.uploads += u64::from(has_records(&path));
            contents.objects.insert(path, chunks.concat().into());
        };
        self.send(put).boxed()
    }

    fn get<'a>(&'a self, path: &'a str, range: Range<u64>) -> StoreResult<'a, Bytes> {
        let path = path.to_owned();
        async move { self.send(move |contents| contents.read(&path, range)).await? }.boxed()
    }

    fn list<'a>(
        &'a self,
        directory: &'a str,
        count_max: usize,
    ) -> StoreResult<'a, Vec<(String, u64)>> {
        // Reverse the listing, because the interface promises no order.
        async move { Ok(self.list_all(directory).await?.into_iter().rev().take(count_max).collect()) }
            .boxed()
    }

    fn list_after<'a>(
        &'a self,
        directory: &'a str,
        after: &'a str,
        count_max: usize,
    ) -> StoreResult<'a, Vec<(String, u64)>> {
        let listing = async move {
            let objects = self.list_all(directory).await?.into_iter();
            Ok(objects.filter(|(path, _)| path.as_str() > after).take(count_max).collect())
        };
        listing.boxed()
    }

    fn directories<'a>(&'a self, directory: &'a str) -> StoreResult<'a, Vec<String>> {
        let listing = async move {
            let objects = self.list_all(directory).await?;
            let names = objects.iter().filter_map(|(path, _)| {
                let rest = path.strip_prefix(directory)?.trim_start_matches('/');
                Some(rest.split_once('/')?.0.to_owned())
            });
            Ok(names.collect::<BTreeSet<_>>().into_iter().collect())
        };
        listing.boxed()
    }

    fn delete<'a>(&'a self, path: &'a str) -> StoreResult<'a, ()> {
        let path = path.to_owned();
        let delete = move |contents: &mut Contents| {
            let existed = contents.objects.remove(&path).is_some();
            contents.requests.deletions += u64::from(existed && has_records(&path));
        };
        self.send(delete).boxed()
    }
}

fn has_records(path: &str) -> bool {
    Path::new(path).extension().is_some_and(|extension| extension == "log")
}
