//! `GET /v1/topics/{topic}/search`: the node reads a topic and gives the records that are looked for.
//!
//! A search is a stream that ends. Each page that was read adds the records that were found in it, and a line that says how far
//! it is; the search stops when the client stops reading. It rests as long as it worked, so that producers do not wait
//! for it.

mod filter;

use super::fetch_topic::places;
use super::framing::Framing;
use super::stream_retry::StreamRetry;
use crate::broker::{Fetch, FetchFrom, Fetched, Freshness};
use crate::callers::{Answer, Budget, Place};
use crate::error::{Error, ErrorKind};
use crate::http::extract::{AtTopic, QueryParams};
use crate::http::record::native;
use crate::http::records::{Bounds, fill};
use crate::http::state::{Answers, HttpState};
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

/// Bytes of batches that are read at a time.
const PAGE_BYTES: usize = 1024 * 1024;
/// Records after which a search ends, if nobody says.
const FOUND_DEFAULT: u64 = 500;
/// Records that one search may ask for.
const FOUND_MAX: u64 = 100_000;

/// How far a search is.
#[derive(Debug, Default, Serialize, ToSchema)]
struct Progress {
    /// Records that were looked at.
    scanned_records: u64,
    /// Bytes of their batches, as they are stored.
    scanned_bytes: u64,
    /// Records that were found.
    found: u64,
    /// About how many records are left.
    left_records: u64,
    /// Where it goes on, as the parameter `offsets` takes it.
    offsets: String,
    /// In the last line: why it ended. `all` was read, or as many were `found` as were asked for, or the node is
    /// `shutting_down`.
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<&'static str>,
}

/// A partition that is searched.
struct Lane {
    fetch: Fetch,
    next: u64,
    /// What comes later is not looked at.
    end: u64,
}

/// A search that goes on.
struct Search {
    state: HttpState,
    filter: RecordFilter,
    /// Whose turn it is first.
    lanes: Vec<Lane>,
    found_max: u64,
    progress: Progress,
    retry: StreamRetry,
    budget: Budget,
    _place: Place,
}

/// Looks for records.
///
/// The answer has a line for each record that was found, as a fetch gives it, and after each part of the topic a line that
/// says how far the search is: `{"scanned_records", "scanned_bytes", "found", "left_records", "offsets"}`. The last line has
/// an `end`. Records that come while it runs are not looked at.
#[utoipa::path(
    get, path = "/v1/topics/{topic}/search", tag = "records",
    params(
        ("topic" = String, Path, description = "The topic", pattern = "^[a-zA-Z0-9._-]{1,249}$"),
        SearchParams
    ),
    responses((status = 200, description = "Records, and how far it is", body = String, content_type = "application/x-ndjson"))
)]
pub(super) async fn search(
    State(state): State<HttpState>,
    AtTopic(topic): AtTopic,
    QueryParams(asks): QueryParams<SearchParams>,
    Answers(budget): Answers,
) -> Result<Response, Error> {
    let filter = RecordFilter::new(&asks)?;
    let found_max = asks.max_found.unwrap_or(FOUND_DEFAULT);
    if found_max == 0 || found_max > FOUND_MAX {
        let message = format!("max_found {found_max}: 1 to {FOUND_MAX} is taken");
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
    let opening = places.into_iter().map(|place| Lane::open(&state, fetch(place), filter.until));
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

impl Lane {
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
    /// What was found in the next page, and how far that is; nothing after the last line.
    async fn step(mut self) -> Option<(Result<Bytes, Infallible>, Self)> {
        if self.retry.is_ended() {
            return None;
        }
        let began = Instant::now();
        let Some(at) = self.lanes.iter().position(|lane| lane.next < lane.end) else {
            return Some(self.end("all"));
        };
        let lane = self.lanes.get(at).expect("the place was just found");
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
                // Records were trimmed before they were looked at.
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

    /// The last line.
    fn end(mut self, why: &'static str) -> (Result<Bytes, Infallible>, Self) {
        self.retry = StreamRetry::Ended;
        self.progress.end = Some(why);
        let mut line = Vec::new();
        self.tell(&mut line);
        (Ok(line.into()), self)
    }

    fn look_at(&mut self, at: usize, fetched: &Fetched) -> Result<Bytes, Error> {
        let lane = self.lanes.get_mut(at).expect("the caller has found it");
        let bounds = Bounds {
            records_max: u64::MAX,
            page_bytes_max: self.state.limits.page_bytes_max,
            inflated_bytes_max: self.state.limits.inflated_bytes_max,
        };
        let PartitionId(partition) = lane.fetch.partition;
        let mut found = self.progress.found;
        // The first record that was not given since there are enough: the next search begins there.
        let mut left_out = None;
        let mut scanned = 0;
        let mut to = Answer::new(&self.budget);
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
        // Nothing is left where the log was trimmed meanwhile.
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

    /// Writes how far it is.
    fn tell(&mut self, to: &mut impl std::io::Write) {
        let mut places: Vec<(u32, u64)> =
            self.lanes.iter().map(|lane| (lane.fetch.partition.0, lane.next)).collect();
        places.sort_unstable();
        let places = places.iter().map(|(partition, next)| format!("{partition}:{next}"));
        self.progress.offsets = places.collect::<Vec<_>>().join(",");
        let left = self.lanes.iter().map(|lane| lane.end.saturating_sub(lane.next));
        self.progress.left_records = left.sum();
        serde_json::to_writer(&mut *to, &self.progress).expect("a buffer takes all bytes");
        to.write_all(b"\n").expect("a buffer takes all bytes");
    }
}
