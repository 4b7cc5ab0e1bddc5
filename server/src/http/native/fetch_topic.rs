//! `GET /v1/topics/{topic}/records?offsets=0:12,1:9`: a fetch from several partitions in one request.
//!
//! Available records are returned immediately. The request waits only if no partition has records, and then returns as
//! soon as one does. Each page, limited by `max_bytes`, starts with a different partition, so that a busy partition
//! cannot starve the others.

use super::fetch::FetchParams;
use super::follow::{self, FollowStreamOptions};
use super::seen::StreamPosition;
use crate::broker::{Fetch, FetchFrom, Fetched};
use crate::callers::{Budget, ResponseBuffer};
use crate::error::{Error, ErrorKind};
use crate::http::codec::media::Media;
use crate::http::codec::offset;
use crate::http::codec::record::shape::{TopicPage, V2Fetched};
use crate::http::codec::record::{JsonRecordFormat, native, v2};
use crate::http::extract::{QueryParams, TopicPath};
use crate::http::records::{PageBounds, comma, fill, wait};
use crate::http::response::typed;
use crate::http::state::{HttpState, ResponseBudget};
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use bytes::BufMut;
use futures::stream::{self, FuturesUnordered, StreamExt};
use protocol::{PartitionId, TopicName};
use serde::Deserialize;
use serde_json::json;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use utoipa::IntoParams;

const OFFERED: &[Media] = &[
    Media::Json,
    Media::Ndjson,
    Media::EventStream,
    Media::V2Json,
    Media::V2Binary,
    Media::V2Text,
];
/// The number of partitions that are read concurrently.
const AT_ONCE: usize = 8;
/// The round-robin counter that selects the first partition of a page.
static TURN: AtomicUsize = AtomicUsize::new(0);

/// The query parameters of a multi-partition fetch.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct TopicParams {
    /// The partitions to read and their start offsets, as `partition:offset,…`. Offsets use the syntax of a partition
    /// fetch. By default, all partitions are read from `offset`.
    #[param(example = "0:earliest")]
    offsets: Option<String>,
    /// The start offset of partitions that have none in `offsets`. Defaults to `earliest`.
    #[param(pattern = "^(earliest|latest|-?[0-9]{1,15}|@.+)$", example = "earliest")]
    offset: Option<String>,
    /// Maximum bytes of batches, measured as stored. Defaults to 1048576.
    #[param(minimum = 1, maximum = 67_108_864)]
    max_bytes: Option<usize>,
    /// Maximum number of records to return.
    #[param(minimum = 1)]
    max_records: Option<u64>,
    /// Maximum number of records per partition. Does not apply to streams.
    #[param(minimum = 1)]
    max_records_each: Option<u64>,
    /// How long to wait for records if none are available, in milliseconds. Defaults to 0.
    #[param(minimum = 0, maximum = 30000)]
    wait_ms: Option<u64>,
    /// Read consistency: `leader` (default) or `linearizable`.
    #[param(pattern = "^(leader|linearizable)$", example = "leader")]
    read: Option<String>,
    /// With NDJSON, keep the response open and stream records as they arrive. `text/event-stream` always streams.
    follow: Option<bool>,
    /// Resume a stream after this event, for clients that cannot send `Last-Event-ID`. The header takes precedence.
    #[param(example = "0:41,1:7")]
    last_event_id: Option<String>,
}

/// Reads records from several partitions of a topic.
///
/// With `text/event-stream`, the response is an unbounded stream with one event per record. The event id holds the last
/// offset seen in every partition (`0:41,1:7`; -1 if none was seen). To resume on any node, send the last received id
/// in `Last-Event-ID`. Partitions added to the topic later are followed from their beginning, unless `offsets` selects
/// specific partitions.
#[utoipa::path(
    get, path = "/v1/topics/{topic}/records", tag = "records",
    params(
        ("topic" = String, Path, description = "The topic", pattern = "^[a-zA-Z0-9._-]{1,249}$"),
        ("Last-Event-ID" = Option<String>, Header, description = "Resume a stream after this event"),
        TopicParams
    ),
    responses(
        (status = 200, description = "Records, possibly none", content(
            (TopicPage = "application/json"),
            (String = "application/x-ndjson"),
            (String = "text/event-stream"),
            (Vec<V2Fetched> = "application/vnd.kafka.json.v2+json"),
            (Vec<V2Fetched> = "application/vnd.kafka.binary.v2+json"),
            (Vec<V2Fetched> = "application/vnd.kafka.text.v2+json"),
        )),
    )
)]
pub(super) async fn fetch(
    State(state): State<HttpState>,
    TopicPath(topic): TopicPath,
    QueryParams(asks): QueryParams<TopicParams>,
    ResponseBudget(budget): ResponseBudget,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let media = Media::accepted(&headers, OFFERED)?;
    let partitions = state.broker.cluster().topic(&topic)?.partitions;
    let places = places(asks.offsets.as_deref(), asks.offset.as_deref(), &topic, partitions)?;
    let each = FetchParams {
        offset: None,
        max_bytes: asks.max_bytes,
        max_records: asks.max_records,
        wait_ms: asks.wait_ms,
        min_bytes: None,
        read: asks.read,
        follow: None,
        last_event_id: None,
    };
    let most = asks.max_records_each.unwrap_or(u64::MAX);
    if most == 0 {
        let message = "max_records_each 0: must be at least 1";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let mut fetches = Vec::with_capacity(places.len());
    for (partition, from) in places {
        fetches.push(Fetch { from, ..each.fetch(&state, topic.clone(), partition)? });
    }
    if let Some(framing) = follow::asked(media, asks.follow)? {
        let whole = asks.offsets.is_none();
        let seen = StreamPosition::of(&headers, asks.last_event_id.as_deref())?;
        let records_max = each.bounds_of_stream();
        let wanted = FollowStreamOptions { framing, fetches, whole, seen, records_max, budget };
        return wanted.start(state).await;
    }
    let mut reads = now(&state, &fetches).await;
    if let Some(first) = all_failed(&reads) {
        return Err(first.clone());
    }
    let waits = fetches.first().is_some_and(|fetch| fetch.wait > Duration::ZERO);
    if waits && reads.iter().all(|read| read.records() == 0) {
        first_to_come(&state, &fetches, &mut reads).await?;
    }
    Ok(answer(&state, (media, &budget), &topic, &reads, (&each, most)))
}

/// The result of reading one partition.
struct PartitionReadResult {
    partition: PartitionId,
    result: Result<Fetched, Error>,
}

impl PartitionReadResult {
    fn records(&self) -> usize {
        let with_records =
            |fetched: &Fetched| fetched.batches.iter().filter(|b| b.record_count() > 0).count();
        self.result.as_ref().map_or(0, with_records)
    }
}

/// Reads all partitions without waiting, and keeps batches until `max_bytes` is reached.
async fn now(state: &HttpState, fetches: &[Fetch]) -> Vec<PartitionReadResult> {
    let turn = TURN.fetch_add(1, Ordering::Relaxed) % fetches.len().max(1);
    let order: Vec<Fetch> =
        fetches.iter().skip(turn).chain(fetches.iter().take(turn)).cloned().collect();
    let bytes_max = fetches.first().map_or(0, |fetch| fetch.bytes_max);
    let mut reads = stream::iter(order)
        .map(|fetch| async move {
            let partition = fetch.partition;
            let at_once = Fetch { wait: Duration::ZERO, ..fetch };
            PartitionReadResult { partition, result: state.broker.replicas().fetch(at_once).await }
        })
        .buffered(AT_ONCE);
    let mut done = Vec::with_capacity(fetches.len());
    let mut bytes = 0;
    while let Some(mut read) = reads.next().await {
        if let Ok(fetched) = &mut read.result {
            if bytes >= bytes_max {
                fetched.batches.clear();
            }
            bytes += fetched.batches.iter().map(|batch| batch.bytes().len()).sum::<usize>();
        }
        done.push(read);
    }
    done
}

/// Waits until any partition has records.
async fn first_to_come(
    state: &HttpState,
    fetches: &[Fetch],
    reads: &mut [PartitionReadResult],
) -> Result<(), Error> {
    let mut waiting: FuturesUnordered<_> = reads
        .iter()
        .enumerate()
        .filter_map(|(at, read)| {
            let from = FetchFrom::Offset(read.result.as_ref().ok()?.from);
            let fetch = fetches.iter().find(|fetch| fetch.partition == read.partition)?;
            // Use the resolved offset, so that `latest` means the end at the time of the request.
            let fetch = Fetch { from, ..fetch.clone() };
            Some(async move { (at, wait(state, fetch).await) })
        })
        .collect();
    while let Some((at, result)) = waiting.next().await {
        if result.as_ref().is_err_and(|error| error.kind == ErrorKind::ShuttingDown) {
            return result.map(drop);
        }
        let some = result.as_ref().is_ok_and(|fetched| !fetched.batches.is_empty());
        if some {
            drop(waiting);
            if let Some(read) = reads.get_mut(at) {
                read.result = result;
            }
            return Ok(());
        }
    }
    Ok(())
}

fn all_failed(reads: &[PartitionReadResult]) -> Option<&Error> {
    let mut errors = reads.iter().map(|read| read.result.as_ref().err());
    let first = errors.next()??;
    errors.all(|error| error.is_some()).then_some(first)
}

fn answer(
    state: &HttpState,
    (media, budget): (Media, &Budget),
    topic: &TopicName,
    reads: &[PartitionReadResult],
    (asks, of_each): (&FetchParams, u64),
) -> Response {
    let to = ResponseBuffer::new(budget);
    let mut page = TopicResponseBuilder { topic, media, to, places: Vec::new(), records: 0 };
    page.to.put_slice(match media {
        Media::Ndjson | Media::EventStream => b"".as_slice(),
        Media::V2Json | Media::V2Binary | Media::V2Text => b"[",
        Media::Json | Media::V2 | Media::Octets | Media::Batches => b"{\"records\":[",
    });
    for PartitionReadResult { partition, result } in reads {
        let mut bounds = asks.bounds(state);
        bounds.records_max = bounds.records_max.saturating_sub(page.records).min(of_each);
        if page.to.len() >= bounds.page_bytes_max {
            bounds.records_max = 0;
        }
        page.add(*partition, result, bounds);
    }
    let TopicResponseBuilder { mut to, places, records, .. } = page;
    match media {
        Media::Ndjson | Media::EventStream => {}
        Media::V2Json | Media::V2Binary | Media::V2Text => to.put_u8(b']'),
        Media::Json | Media::V2 | Media::Octets | Media::Batches => {
            to.put_slice(b"],\"partitions\":");
            serde_json::to_writer((&mut *to).writer(), &places).expect("JSON values serialize");
            to.put_u8(b'}');
        }
    }
    state.metrics.fetched(records, to.len());
    let mut response = typed(media.name(), to.finish());
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if let Ok(value) = HeaderValue::from_str(&next_offsets(&places)) {
        headers.insert("next-offsets", value);
    }
    response
}

/// A multi-partition response under construction.
struct TopicResponseBuilder<'a> {
    topic: &'a TopicName,
    media: Media,
    to: ResponseBuffer,
    /// The offsets or the error of each partition.
    places: Vec<serde_json::Value>,
    records: u64,
}

impl TopicResponseBuilder<'_> {
    fn add(&mut self, partition: PartitionId, result: &Result<Fetched, Error>, bounds: PageBounds) {
        let PartitionId(partition) = partition;
        let (media, topic, before) = (self.media, self.topic.as_str(), self.records);
        let whole = self.to.len();
        let filled = result.as_ref().map_err(Clone::clone).and_then(|fetched| {
            let end = fill(&mut self.to, fetched, bounds, |to, record, number| match media {
                Media::Ndjson | Media::EventStream => {
                    native(to, partition, record);
                    to.put_u8(b'\n');
                }
                Media::V2Json | Media::V2Binary | Media::V2Text => {
                    comma(to, before + number);
                    v2(to, JsonRecordFormat::of(media), topic, partition, record);
                }
                Media::Json | Media::V2 | Media::Octets | Media::Batches => {
                    comma(to, before + number);
                    native(to, partition, record);
                }
            })?;
            Ok((end, fetched.tail))
        });
        match filled {
            Ok((end, tail)) => {
                self.records += end.records;
                self.places.push(json!({
                    "partition": partition,
                    "next_offset": end.next,
                    "high_watermark": tail.high_watermark,
                    "log_start_offset": tail.log_start,
                }));
            }
            Err(error) => {
                self.to.truncate(whole);
                self.places.push(json!({
                    "partition": partition,
                    "error_code": error.row().code,
                    "message": error.message,
                }));
            }
        }
    }
}

/// Formats the next offsets in the syntax of the `offsets` parameter, such as `0:15,1:9`.
fn next_offsets(places: &[serde_json::Value]) -> String {
    let pairs = places.iter().filter_map(|place| {
        let next = place.get("next_offset")?;
        Some(format!("{}:{next}", place.get("partition")?))
    });
    pairs.collect::<Vec<_>>().join(",")
}

/// Returns the partitions to read and the start position of each.
pub(super) fn places(
    offsets: Option<&str>,
    offset: Option<&str>,
    topic: &TopicName,
    partitions: u32,
) -> Result<Vec<(PartitionId, FetchFrom)>, Error> {
    let base = offset.map_or(Ok(FetchFrom::Earliest), offset::read)?;
    let Some(offsets) = offsets else {
        return Ok((0..partitions).map(|partition| (PartitionId(partition), base)).collect());
    };
    let mut places: Vec<(PartitionId, FetchFrom)> = Vec::new();
    for pair in offsets.split(',').filter(|pair| !pair.is_empty()) {
        let refuse = |kind, why: &str| Error::new(kind, format!("offsets: {pair:?} {why}"));
        let (partition, from) = match pair.split_once(':') {
            Some((partition, from)) => (partition, offset::read(from)?),
            None => (pair, base),
        };
        let partition: u32 = partition.parse().map_err(|_not_a_number| {
            refuse(ErrorKind::InvalidRequest, "is not partition:offset")
        })?;
        if partition >= partitions {
            let why =
                format!("names a partition that topic {topic} does not have: it has {partitions}");
            return Err(refuse(ErrorKind::UnknownPartition, &why));
        }
        if places.iter().any(|(named, _)| named.0 == partition) {
            return Err(refuse(ErrorKind::InvalidRequest, "repeats a partition"));
        }
        places.push((PartitionId(partition), from));
    }
    if places.is_empty() {
        return Err(Error::new(ErrorKind::InvalidRequest, "offsets names no partition"));
    }
    Ok(places)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn per_partition_fetch_positions_are_parsed() {
        let topic = TopicName::new("t").unwrap();
        let read = |offsets, offset| places(offsets, offset, &topic, 3);
        let at = |partition, from| (PartitionId(partition), from);
        assert_eq!(
            read(Some("2:12,0:latest,1"), Some("-4")).unwrap(),
            [at(2, FetchFrom::Offset(12)), at(0, FetchFrom::Latest), at(1, FetchFrom::Last(4))]
        );
        assert_eq!(read(None, None).unwrap().len(), 3);
        for (offsets, kind) in [
            ("", ErrorKind::InvalidRequest),
            ("0:", ErrorKind::InvalidRequest),
            ("x:1", ErrorKind::InvalidRequest),
            ("0:1,0:2", ErrorKind::InvalidRequest),
            ("3:0", ErrorKind::UnknownPartition),
        ] {
            assert_eq!(read(Some(offsets), None).unwrap_err().kind, kind, "{offsets}");
        }
    }
}
