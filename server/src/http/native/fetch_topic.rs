//! `GET /v1/topics/{topic}/records?offsets=0:12,1:9`: a fetch from several partitions in one request.

use super::fetch::FetchParams;
use super::follow::{self, FollowStreamOptions};
use super::stream_position::StreamPosition;
use crate::broker::{Fetch, FetchFrom, Fetched, PartitionReadResult, TopicFetch};
use crate::client_limits::{Budget, ResponseBuffer};
use crate::error::{Error, ErrorKind};
use crate::http::codec::media::Media;
use crate::http::codec::offset;
use crate::http::codec::record::shape::{TopicPage, V2Fetched};
use crate::http::codec::record::{JsonRecordFormat, native, v2};
use crate::http::extract::{QueryParams, TopicPath};
use crate::http::records::{PageBounds, comma, fill};
use crate::http::response::typed;
use crate::http::state::{HttpState, ResponseBudget};
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use bytes::BufMut;
use protocol::{PartitionId, TopicName};
use serde::Deserialize;
use serde_json::json;
use utoipa::IntoParams;

const OFFERED: &[Media] = &[
    Media::Json,
    Media::Ndjson,
    Media::EventStream,
    Media::V2Json,
    Media::V2Binary,
    Media::V2Text,
];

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
        TopicPath,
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
    let available = TopicFetch::start(state.broker.replicas(), &fetches).await?;
    let reads = tokio::select! {
        biased;
        reads = available.finish() => reads?,
        () = state.stopping.cancelled() => return Err(HttpState::closing()),
    };
    Ok(answer(&state, media, &budget, &topic, &reads, &each, most))
}

fn answer(
    state: &HttpState,
    media: Media,
    budget: &Budget,
    topic: &TopicName,
    reads: &[PartitionReadResult],
    asks: &FetchParams,
    of_each: u64,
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
