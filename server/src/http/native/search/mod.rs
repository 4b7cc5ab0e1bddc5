//! `GET /v1/topics/{topic}/search`: a server-side scan of a topic that returns the matching records.
//!
//! The response is a finite stream. Each page that is read adds its matching records and a progress line. The search
//! stops when the client stops reading. After each page it sleeps for as long as the page took, so that it does not
//! delay producers.

mod filter;

use super::fetch_topic::places;
use super::framing::Framing;
use super::stream_retry::StreamRetry;
use crate::broker::{Fetch, FetchFrom, Fetched, Freshness};
use crate::callers::{Budget, ConcurrencyPermit, ResponseBuffer};
use crate::error::{Error, ErrorKind};
use crate::http::codec::record::native;
use crate::http::extract::{QueryParams, TopicPath};
use crate::http::records::{PageBounds, fill};
use crate::http::state::{HttpState, ResponseBudget};
use axum::extract::State;
use axum::response::Response;
use bytes::{BufMut, Bytes};
use filter::{RecordFilter, SearchParams};
use futures::stream;
use protocol::PartitionId;
use serde::Serialize;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use utoipa::ToSchema;

/// The bytes of batches fetched per page.
const PAGE_BYTES: usize = 1024 * 1024;
/// The default number of matches after which a search ends.
const FOUND_DEFAULT: u64 = 500;
/// The maximum number of matches that one search may request.
const FOUND_MAX: u64 = 100_000;

/// The progress of a search.
#[derive(Debug, Default, Serialize, ToSchema)]
struct Progress {
    /// The number of records scanned.
    scanned_records: u64,
    /// The stored size of the scanned batches, in bytes.
    scanned_bytes: u64,
    /// The number of matching records.
    found: u64,
    /// The approximate number of records left to scan.
    left_records: u64,
    /// The position to resume from, in the syntax of the `offsets` parameter.
    offsets: String,
    /// Why the search ended; present only in the last line. `all` means that all records were scanned, `found` that
    /// `max_found` was reached, and `shutting_down` that the node is shutting down.
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<&'static str>,
}

/// The scan state of one partition.
struct PartitionScan {
    fetch: Fetch,
    next: u64,
    /// The offset at which the scan stops.
    end: u64,
}

/// The state of a running search.
struct Search {
    state: HttpState,
    filter: RecordFilter,
    /// The partitions, in round-robin order.
    lanes: Vec<PartitionScan>,
    found_max: u64,
    progress: Progress,
    retry: StreamRetry,
    budget: Budget,
    _place: ConcurrencyPermit,
}

/// Searches a topic for records.
///
/// The response has one line per matching record, in the same format as a fetch. After each scanned page, a line
/// reports the progress: `{"scanned_records", "scanned_bytes", "found", "left_records", "offsets"}`. The last line also
/// has an `end` field. Records appended during the search are not scanned.
#[utoipa::path(
    get, path = "/v1/topics/{topic}/search", tag = "records",
    params(
        ("topic" = String, Path, description = "The topic", pattern = "^[a-zA-Z0-9._-]{1,249}$"),
        SearchParams
    ),
    responses((status = 200, description = "Matching records and progress lines", body = String, content_type = "application/x-ndjson"))
)]
pub(super) async fn search(
    State(state): State<HttpState>,
    TopicPath(topic): TopicPath,
    QueryParams(asks): QueryParams<SearchParams>,
    ResponseBudget(budget): ResponseBudget,
) -> Result<Response, Error> {
    let filter = RecordFilter::new(&asks)?;
    let found_max = asks.max_found.unwrap_or(FOUND_DEFAULT);
    if found_max == 0 || found_max > FOUND_MAX {
        let message = format!("max_found {found_max}: must be from 1 to {FOUND_MAX}");
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let place = budget.follow()?;
    let partitions = state.broker.cluster().topic(&topic)?.partitions;
    let since = filter.since.map(|since| format!("@{since}"));
    let places = places(asks.offsets.as_deref(), since.as_deref(), &topic, partitions)?;
    let fetch = |(partition, from)| Fetch {
        topic: topic.clone(),
        partition,
        from,
        bytes_max: PAGE_BYTES,
        bytes_min: 0,
        wait: Duration::ZERO,
        freshness: Freshness::Leader,
    };
    let opening =
        places.into_iter().map(|place| PartitionScan::open(&state, fetch(place), filter.until));
    let lanes = futures::future::try_join_all(opening).await?;
    let search = Search {
        state: state.clone(),
        filter,
        lanes,
        found_max,
        progress: Progress::default(),
        retry: StreamRetry::Well,
        budget,
        _place: place,
    };
    Ok(Framing::Lines.answer(stream::unfold(search, Search::step)))
}

impl PartitionScan {
    async fn open(state: &HttpState, fetch: Fetch, until: Option<i64>) -> Result<Self, Error> {
        let look = |from| Fetch { from, bytes_max: 1, ..fetch.clone() };
        let opened = state.broker.replicas().fetch(look(fetch.from)).await?;
        let end = match until {
            Some(until) => {
                state.broker.replicas().fetch(look(FetchFrom::Timestamp(until))).await?.from
            }
            None => opened.tail.high_watermark,
        };
        Ok(Self { next: opened.from, end, fetch })
    }
}

impl Search {
    /// Returns the matches in the next page and a progress line, or `None` after the last line.
    async fn step(mut self) -> Option<(Result<Bytes, Infallible>, Self)> {
        if self.retry.is_ended() {
            return None;
        }
        let began = Instant::now();
        let Some(at) = self.lanes.iter().position(|lane| lane.next < lane.end) else {
            return Some(self.end("all"));
        };
        let lane = self.lanes.get(at).expect("the index was just found");
        let fetch = Fetch { from: FetchFrom::Offset(lane.next), ..lane.fetch.clone() };
        let replicas = self.state.broker.replicas();
        let read = self.state.stopping.run_until_cancelled(replicas.fetch(fetch)).await;
        let Some(read) = read else { return Some(self.end("shutting_down")) };
        let chunk = match read.and_then(|fetched| self.look_at(at, &fetched)) {
            Ok(chunk) => {
                self.retry = StreamRetry::Well;
                chunk
            }
            Err(Error { kind: ErrorKind::OffsetOutOfRange, range: Some((start, _)), .. }) => {
                // The records were trimmed before they were scanned.
                if let Some(lane) = self.lanes.get_mut(at) {
                    lane.next = start.max(lane.next + 1);
                }
                Framing::Lines.alive()
            }
            Err(error) if self.retry.bears(&error).await => Framing::Lines.alive(),
            Err(error) => Framing::Lines.failed(&error),
        };
        if self.progress.found >= self.found_max {
            self.retry = StreamRetry::Ended;
        }
        sleep(began.elapsed()).await;
        Some((Ok(chunk), self))
    }

    /// Ends the search and returns its last line.
    fn end(mut self, why: &'static str) -> (Result<Bytes, Infallible>, Self) {
        self.retry = StreamRetry::Ended;
        self.progress.end = Some(why);
        let mut line = Vec::new();
        self.tell(&mut line);
        (Ok(line.into()), self)
    }

    fn look_at(&mut self, at: usize, fetched: &Fetched) -> Result<Bytes, Error> {
        let lane = self.lanes.get_mut(at).expect("the caller passes a valid index");
        let bounds = PageBounds {
            records_max: u64::MAX,
            page_bytes_max: self.state.limits.page_bytes_max,
            inflated_bytes_max: self.state.limits.inflated_bytes_max,
        };
        let PartitionId(partition) = lane.fetch.partition;
        let mut found = self.progress.found;
        // The first match beyond `max_found`. A follow-up search resumes there.
        let mut left_out = None;
        let mut scanned = 0;
        let mut to = ResponseBuffer::new(&self.budget);
        let filled = fill(&mut to, fetched, bounds, |to, record, _| {
            let offset = u64::try_from(record.offset).unwrap_or(u64::MAX);
            if left_out.is_some() || offset >= lane.end {
                return;
            }
            scanned += 1;
            if !self.filter.takes(record) {
                return;
            }
            if found == self.found_max {
                (left_out, scanned) = (Some(offset), scanned - 1);
                return;
            }
            found += 1;
            native(to, partition, record);
            to.put_u8(b'\n');
        })?;
        // No progress means that the log was trimmed in the meantime, so nothing is left to scan.
        lane.next =
            left_out.unwrap_or(if filled.next > lane.next { filled.next } else { lane.end });
        self.progress.found = found;
        self.progress.scanned_records += scanned;
        let bytes = fetched.batches.iter().map(|batch| batch.bytes().len()).sum::<usize>();
        self.progress.scanned_bytes += u64::try_from(bytes).unwrap_or(0);
        self.lanes.rotate_left(at + 1);
        if found >= self.found_max {
            self.progress.end = Some("found");
        }
        self.tell(&mut (&mut *to).writer());
        Ok(to.finish())
    }

    /// Writes a progress line.
    fn tell(&mut self, to: &mut impl std::io::Write) {
        let mut places: Vec<(u32, u64)> =
            self.lanes.iter().map(|lane| (lane.fetch.partition.0, lane.next)).collect();
        places.sort_unstable();
        let places = places.iter().map(|(partition, next)| format!("{partition}:{next}"));
        self.progress.offsets = places.collect::<Vec<_>>().join(",");
        let left = self.lanes.iter().map(|lane| lane.end.saturating_sub(lane.next));
        self.progress.left_records = left.sum();
        serde_json::to_writer(&mut *to, &self.progress).expect("writing to a buffer cannot fail");
        to.write_all(b"\n").expect("writing to a buffer cannot fail");
    }
}
