//! `GET /v1/topics/{topic}/records?offsets=0:12,1:9`: a fetch from several partitions in one
//! request.

use super::event_id::EventId;
use super::fetch::FetchParams;
use super::follow::{self, FollowStreamOptions};
use crate::codec::key::KeyEncoding;
use crate::codec::media::MediaType;
use crate::codec::offset;
use crate::codec::record::shape::{TopicPage, V2Fetched};
use crate::codec::record::{JsonRecordFormat, native, v2};
use crate::decoding::Decode;
use crate::derives::IntoParams;
use crate::extract::{QueryParams, TopicPath};
use crate::records::{
    Decoded, DecodedPage, Incarnation, PageBounds, PageDecoder, PageEnd, write_separator,
};
use crate::response::with_content_type;
use crate::state::{HttpState, ResponseBudget};
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use bytes::BufMut;
use protocol::api::Isolation;
use protocol::{PartitionId, TopicName};
use serde::Deserialize;
use serde_json::json;
use server_broker::{Fetch, FetchFrom, OffsetReset, PartitionReadResult, TopicFetch};
use server_core::client_limits::ResponseBuffer;
use server_core::error::{Error, ErrorKind};
use server_core::partition::PartitionRead;
use server_core::record_keys::KeySelector;
use uuid::Uuid;

const OFFERED: &[MediaType] = &[
    MediaType::Json,
    MediaType::Ndjson,
    MediaType::EventStream,
    MediaType::V2Json,
    MediaType::V2Binary,
    MediaType::V2Text,
];

/// The query parameters of a multi-partition fetch.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct TopicParams {
    /// The partitions to read and their start offsets, as `partition:offset,…`. Offsets use the
    /// syntax of a partition fetch. By default, all partitions are read from `offset`.
    #[param(example = "0:earliest")]
    offsets: Option<String>,
    /// The start offset of all partitions, or of those that `offsets` lists without one, as in
    /// `offsets=0,1:9`. Partitions that `offsets` does not list are not read. Defaults to
    /// `earliest`.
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
    /// `committed` (default) skips the records of aborted transactions and stops at the first
    /// record of an open one. `uncommitted` returns both.
    #[param(inline)]
    isolation: Option<Isolation>,
    /// With NDJSON, keep the response open and stream records as they arrive. `text/event-stream`
    /// always streams.
    follow: Option<bool>,
    /// Resume a stream after this event, for clients that cannot send `Last-Event-ID`. The header
    /// takes precedence.
    #[param(example = "0:41,1:7")]
    last_event_id: Option<String>,
    /// With `earliest`, a stream whose position was trimmed, or belongs to a deleted topic of this
    /// name, continues at the first record. With `none` (default), it fails.
    #[param(value_type = Option<String>, pattern = "^(earliest|none)$", example = "none")]
    auto_offset_reset: Option<OffsetReset>,
    /// The `Topic-Id` of the response that the offset came from. The read fails with 404 if the
    /// topic was recreated since.
    #[param(value_type = Option<String>, format = "uuid")]
    topic_id: Option<Uuid>,
    /// The client's rack. A node in that rack reads from an in-sync replica in the rack, which may
    /// be slightly behind the leader. In every other case the leader serves the read.
    rack: Option<String>,
    /// `json` returns a value that is valid JSON as JSON. `schema` adds `key_schema` and
    /// `value_schema` to records in the wire format of the node's schema registry.
    #[param(inline)]
    decode: Option<Decode>,
    /// A stream sends only the committed records with this key.
    key: Option<String>,
    /// A stream sends only the committed records whose key starts with this.
    key_prefix: Option<String>,
    /// `base64` if `key` or `key_prefix` is in base64url.
    #[param(inline)]
    key_encoding: Option<KeyEncoding>,
}

impl TopicParams {
    /// Returns the keys to which a stream is restricted.
    fn key_selector(&self, media: MediaType) -> Result<Option<KeySelector>, Error> {
        let invalid = |message| Err(Error::new(ErrorKind::InvalidRequest, message));
        let text = match (&self.key, &self.key_prefix) {
            (None, None) if self.key_encoding.is_none() => return Ok(None),
            (Some(text), None) | (None, Some(text)) => text,
            (None, None) | (Some(_), Some(_)) => return invalid("pass one of key and key_prefix"),
        };
        if follow::requested_framing(media, self.follow)?.is_none() {
            return invalid(
                "key and key_prefix need Accept: text/event-stream, or NDJSON with follow=true; \
                 …/keys/{key}/records has pages",
            );
        }
        if self.isolation == Some(Isolation::Uncommitted) || self.rack.is_some() {
            return invalid("key and key_prefix exclude isolation=uncommitted and rack");
        }
        // The query parser replaces invalid UTF-8 with U+FFFD, so the original key is unknown.
        if text.contains(char::REPLACEMENT_CHARACTER) {
            return invalid(
                "the key is not UTF-8, or has U+FFFD; pass it with key_encoding=base64",
            );
        }
        let bytes = self.key_encoding.unwrap_or_default().decode(text)?;
        server_broker::Keys::check(&bytes)?;
        Ok(Some(if self.key.is_some() {
            KeySelector::Key(bytes)
        } else {
            KeySelector::Prefix(bytes)
        }))
    }
}

/// Reads records from several partitions of a topic.
///
/// With `text/event-stream`, the response is an unbounded stream with one event per record. The
/// event id holds the position in every partition, and identifies the topic. To
/// resume on any node, send the last received id in `Last-Event-ID`. Partitions added to the topic
/// later are followed from their beginning, unless `offsets` selects specific partitions.
#[openapi_macros::operation(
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
    QueryParams(query): QueryParams<TopicParams>,
    ResponseBudget(budget): ResponseBudget,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let media = MediaType::negotiate(&headers, OFFERED)?;
    Decode::check(query.decode, media)?;
    let page_decoder = PageDecoder::new(query.decode, &state);
    let keys = query.key_selector(media)?;
    let partitions = state.broker.cluster().topic(&topic)?.partitions;
    let starts =
        start_positions(query.offsets.as_deref(), query.offset.as_deref(), &topic, partitions)?;
    let per_partition = FetchParams {
        max_bytes: query.max_bytes,
        max_records: query.max_records,
        wait_ms: query.wait_ms,
        read: query.read,
        ..FetchParams::default()
    };
    let isolation = query.isolation.unwrap_or_default();
    let source = state.broker.replicas().read_source(query.rack.as_deref());
    let records_max_each = query.max_records_each.unwrap_or(u64::MAX);
    if records_max_each == 0 {
        let message = "max_records_each 0: must be at least 1";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let mut fetches = Vec::with_capacity(starts.len());
    for (partition, from) in starts {
        fetches.push(Fetch { from, ..per_partition.to_fetch(&state, topic.clone(), partition)? });
    }
    let incarnation = Incarnation::of(&state, &topic)?;
    Incarnation::check(&state, &topic, query.topic_id)?;
    let framing = follow::requested_framing(media, query.follow)?;
    let resets = follow::parse_reset(query.auto_offset_reset, framing.is_some())?;
    if let Some(framing) = framing {
        let all_partitions = query.offsets.is_none();
        let resume_from = EventId::from_request(&headers, query.last_event_id.as_deref())?;
        let records_max = per_partition.stream_records_max();
        let options = FollowStreamOptions {
            framing,
            fetches,
            isolation,
            source,
            all_partitions,
            resume_from,
            resets,
            topic: incarnation,
            records_max,
            keys,
            page_decoder,
            budget,
        };
        return options.start(state).await;
    }
    follow::refuse_resumption(query.last_event_id.as_deref())?;
    let bounds = per_partition.page_bounds(&state);
    // With a limit for each partition, the batch headers do not tell when the page is full.
    let records_max =
        if records_max_each < bounds.records_max { u64::MAX } else { bounds.records_max };
    let replicas = state.broker.replicas();
    let available = TopicFetch::start(replicas, source, &fetches, isolation, records_max).await?;
    let reads = tokio::select! {
        biased;
        reads = available.finish() => reads?,
        () = state.stopping.cancelled() => return Err(HttpState::shutting_down_error()),
    };
    incarnation.confirm(&state, &topic)?;
    let pages = reads.iter().flat_map(|read| &read.result).map(|read| (&topic, &read.fetched));
    let decoding = page_decoder.decode(pages, bounds, records_max_each, &budget);
    let decoded = decoding.await?;
    let buf = ResponseBuffer::new(&budget);
    let page =
        TopicResponseBuilder { topic: &topic, media, buf, partitions: Vec::new(), records: 0 };
    let mut response = build_response(&state, page, &reads, &decoded, bounds, records_max_each);
    incarnation.add_header(response.headers_mut());
    Ok(response)
}

fn build_response(
    state: &HttpState,
    mut page: TopicResponseBuilder<'_>,
    reads: &[PartitionReadResult],
    decoded: &Decoded,
    bounds: PageBounds,
    records_max_each: u64,
) -> Response {
    let media = page.media;
    page.buf.put_slice(match media {
        MediaType::Ndjson | MediaType::EventStream => b"".as_slice(),
        MediaType::V2Json | MediaType::V2Binary | MediaType::V2Text => b"[",
        MediaType::Json | MediaType::V2 | MediaType::Octets | MediaType::Batches => {
            b"{\"records\":["
        }
    });
    // Only the partitions that were read successfully have a decoded page.
    let mut index = 0;
    for PartitionReadResult { partition, result } in reads {
        let mut bounds = bounds;
        bounds.records_max = bounds.records_max.saturating_sub(page.records).min(records_max_each);
        if page.buf.len() >= bounds.page_bytes_max {
            bounds.records_max = 0;
        }
        page.add(state, *partition, result, decoded.page(index), bounds);
        index += usize::from(result.is_ok());
    }
    let TopicResponseBuilder { mut buf, partitions, records, .. } = page;
    match media {
        MediaType::Ndjson | MediaType::EventStream => {}
        MediaType::V2Json | MediaType::V2Binary | MediaType::V2Text => buf.put_u8(b']'),
        MediaType::Json | MediaType::V2 | MediaType::Octets | MediaType::Batches => {
            buf.put_slice(b"],\"partitions\":");
            serde_json::to_writer((&mut *buf).writer(), &partitions)
                .expect("JSON values serialize");
            buf.put_u8(b'}');
        }
    }
    state.metrics.record_fetch(records, buf.len());
    let mut response = with_content_type(media.name(), buf.finish());
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if let Ok(value) = HeaderValue::from_str(&next_offsets(&partitions)) {
        headers.insert("next-offsets", value);
    }
    response
}

/// A multi-partition response under construction.
struct TopicResponseBuilder<'a> {
    topic: &'a TopicName,
    media: MediaType,
    buf: ResponseBuffer,
    /// The offsets or the error of each partition.
    partitions: Vec<serde_json::Value>,
    records: u64,
}

impl TopicResponseBuilder<'_> {
    fn add(
        &mut self,
        state: &HttpState,
        partition: PartitionId,
        result: &Result<PartitionRead, Error>,
        decoded: DecodedPage<'_>,
        bounds: PageBounds,
    ) {
        let PartitionId(partition) = partition;
        let media = self.media;
        let topic = self.topic.as_str();
        let preceding = self.records;
        let start_len = self.buf.len();
        let filled = result.as_ref().map_err(Clone::clone).and_then(|read| {
            let end = decoded.fill(&mut self.buf, read, bounds, |buf, record, decodings, index| {
                match media {
                    MediaType::Ndjson | MediaType::EventStream => {
                        native(buf, partition, record, decodings);
                        buf.put_u8(b'\n');
                    }
                    MediaType::V2Json | MediaType::V2Binary | MediaType::V2Text => {
                        write_separator(buf, preceding + index);
                        v2(buf, JsonRecordFormat::from_media_type(media), topic, partition, record);
                    }
                    MediaType::Json | MediaType::V2 | MediaType::Octets | MediaType::Batches => {
                        write_separator(buf, preceding + index);
                        native(buf, partition, record, decodings);
                    }
                }
            });
            Ok((PageEnd::empty_if_busy(end, read.from, preceding)?, read))
        });
        match filled {
            Ok((end, read)) => {
                self.records += end.records;
                state.broker.replicas().record_sent(self.topic, read, end.next);
                self.partitions.push(json!({
                    "partition": partition,
                    "next_offset": end.next,
                    "high_watermark": read.tail.high_watermark,
                    "log_start_offset": read.tail.log_start,
                    "last_stable_offset": read.last_stable_offset,
                }));
            }
            Err(error) => {
                self.buf.truncate(start_len);
                self.partitions.push(json!({
                    "partition": partition,
                    "error_code": error.row().code,
                    "message": error.message,
                }));
            }
        }
    }
}

/// Formats the next offsets in the syntax of the `offsets` parameter, such as `0:15,1:9`.
fn next_offsets(partitions: &[serde_json::Value]) -> String {
    let pairs = partitions.iter().filter_map(|partition| {
        let next = partition.get("next_offset")?;
        Some(format!("{}:{next}", partition.get("partition")?))
    });
    pairs.collect::<Vec<_>>().join(",")
}

/// Returns the partitions to read and the start position of each.
pub(super) fn start_positions(
    offsets: Option<&str>,
    offset: Option<&str>,
    topic: &TopicName,
    partitions: u32,
) -> Result<Vec<(PartitionId, FetchFrom)>, Error> {
    let default_start = offset.map_or(Ok(FetchFrom::Earliest), offset::parse)?;
    let Some(offsets) = offsets else {
        return Ok((0..partitions)
            .map(|partition| (PartitionId(partition), default_start))
            .collect());
    };
    let mut starts: Vec<(PartitionId, FetchFrom)> = Vec::new();
    for pair in offsets.split(',').filter(|pair| !pair.is_empty()) {
        let invalid = |kind, reason: &str| Error::new(kind, format!("offsets: {pair:?} {reason}"));
        let (partition, from) = match pair.split_once(':') {
            Some((partition, from)) => (partition, offset::parse(from)?),
            None => (pair, default_start),
        };
        let partition: u32 = partition.parse().map_err(|_not_a_number| {
            invalid(ErrorKind::InvalidRequest, "is not partition:offset")
        })?;
        if partition >= partitions {
            let reason =
                format!("names a partition that topic {topic} does not have: it has {partitions}");
            return Err(invalid(ErrorKind::UnknownPartition, &reason));
        }
        if starts.iter().any(|(existing, _)| existing.0 == partition) {
            return Err(invalid(ErrorKind::InvalidRequest, "repeats a partition"));
        }
        starts.push((PartitionId(partition), from));
    }
    if starts.is_empty() {
        return Err(Error::new(ErrorKind::InvalidRequest, "offsets names no partition"));
    }
    Ok(starts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn per_partition_fetch_positions_are_parsed() {
        let topic = TopicName::new("t").unwrap();
        let parse = |offsets, offset| start_positions(offsets, offset, &topic, 3);
        let start = |partition, from| (PartitionId(partition), from);
        assert_eq!(
            parse(Some("2:12,0:latest,1"), Some("-4")).unwrap(),
            [
                start(2, FetchFrom::Offset(12)),
                start(0, FetchFrom::Latest),
                start(1, FetchFrom::Last(4))
            ]
        );
        assert_eq!(parse(None, None).unwrap().len(), 3);
        for (offsets, kind) in [
            ("", ErrorKind::InvalidRequest),
            ("0:", ErrorKind::InvalidRequest),
            ("x:1", ErrorKind::InvalidRequest),
            ("0:1,0:2", ErrorKind::InvalidRequest),
            ("3:0", ErrorKind::UnknownPartition),
        ] {
            assert_eq!(parse(Some(offsets), None).unwrap_err().kind, kind, "{offsets}");
        }
    }
}
