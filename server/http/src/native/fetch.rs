//! `GET /v1/topics/{topic}/partitions/{partition}/records`.
//!
//! A full page at a fixed offset may be kept by the client's own cache, which must revalidate it by
//! its `ETag`: the topic may have been trimmed, compacted or recreated since. All other pages are
//! `no-store`.

use super::event_id::EventId;
use super::follow::{self, FollowStreamOptions};
use super::raw_record::render_value;
use super::redirect;
use crate::codec::key::entity_tags;
use crate::codec::media::MediaType;
use crate::codec::offset;
use crate::codec::record::native;
use crate::codec::record::shape::{Binary, Page, V2Fetched};
use crate::decoding::Decode;
use crate::derives::IntoParams;
use crate::extract::{PartitionPath, QueryParams, TopicPath};
use crate::records::{
    DecodedPage, Incarnation, PageBounds, PageDecoder, PageEnd, PartitionRecords,
    fetch_until_shutdown, v2_page, write_separator,
};
use crate::response::with_content_type;
use crate::state::HttpState;
use axum::body::HttpBody;
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use bytes::{BufMut, Bytes};
use protocol::api::Isolation;
use protocol::batch::RecordBatch;
use protocol::{PartitionId, TopicName};
use raft::NodeId;
use serde::Deserialize;
use server_broker::{Fetch, FetchFrom, Fetched, Freshness, OffsetReset};
use server_core::client_limits::{Budget, ResponseBuffer, with_reservation};
use server_core::error::{Error, ErrorKind};
use server_core::partition::PartitionRead;
use std::hash::{DefaultHasher, Hasher};
use std::io::Write;
use std::time::Duration;
use uuid::Uuid;

const NEXT_OFFSET: HeaderName = HeaderName::from_static("next-offset");
const PREFERRED_REPLICA: HeaderName = HeaderName::from_static("preferred-replica");
const DEFAULT_FETCH_BYTES: usize = 1024 * 1024;
const REVALIDATE: HeaderValue = HeaderValue::from_static("private, no-cache");
const NO_STORE: HeaderValue = HeaderValue::from_static("no-store");

/// The media types in which a partition's records are available.
const OFFERED: &[MediaType] = &[
    MediaType::Json,
    MediaType::Ndjson,
    MediaType::EventStream,
    MediaType::V2Json,
    MediaType::V2Binary,
    MediaType::V2Text,
    MediaType::Batches,
    MediaType::Octets,
];

/// The query parameters of a partition fetch.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct FetchParams {
    /// Where to start: `N`, `earliest` (default), `latest`, `-N` (the last N), `@RFC3339` or
    /// `@milliseconds`.
    #[param(pattern = "^(earliest|latest|-?[0-9]{1,15}|@.+)$", example = "earliest")]
    pub(super) offset: Option<String>,
    /// Maximum bytes of batches, measured as stored. At least one batch is returned. Defaults
    /// to 1048576.
    #[param(minimum = 1, maximum = 67_108_864)]
    pub(super) max_bytes: Option<usize>,
    /// Maximum number of records to return.
    #[param(minimum = 1)]
    pub(super) max_records: Option<u64>,
    /// How long to wait for records if none are available, in milliseconds. Defaults to 0.
    #[param(minimum = 0, maximum = 30000)]
    pub(super) wait_ms: Option<u64>,
    /// Minimum number of bytes to wait for. Defaults to 1.
    #[param(minimum = 0)]
    pub(super) min_bytes: Option<usize>,
    /// Read consistency. `leader` (default) returns the records that the leader knows to be
    /// committed. `linearizable` includes every record that was acknowledged before the request.
    #[param(pattern = "^(leader|linearizable)$", example = "leader")]
    pub(super) read: Option<String>,
    /// `committed` (default) skips the records of aborted transactions and stops at the first
    /// record of an open one. `uncommitted` returns both.
    #[param(inline)]
    pub(super) isolation: Option<Isolation>,
    /// Also returns the commit markers, by which a copy knows where each transaction ends. Only for
    /// batches, without `wait_ms`. An uncommitted read then has open transactions and abort
    /// markers, but no aborted records.
    pub(super) markers: Option<bool>,
    /// With NDJSON, keep the response open and stream records as they arrive. `text/event-stream`
    /// always streams.
    pub(super) follow: Option<bool>,
    /// Resume a stream after this event, for clients that cannot send `Last-Event-ID`. The header
    /// takes precedence.
    #[param(example = "0:41")]
    pub(super) last_event_id: Option<String>,
    /// With `earliest`, a stream whose position was trimmed, or belongs to a deleted topic of this
    /// name, continues at the first record. With `none` (default), it fails.
    #[param(value_type = Option<String>, pattern = "^(earliest|none)$", example = "none")]
    pub(super) auto_offset_reset: Option<OffsetReset>,
    /// The `Topic-Id` of the response that the offset came from. The read fails with 404 if the
    /// topic was recreated since.
    #[param(value_type = Option<String>, format = "uuid")]
    pub(super) topic_id: Option<Uuid>,
    /// The client's rack. A node in that rack reads from an in-sync replica in the rack, which may
    /// be slightly behind the leader. In every other case the leader serves the read.
    pub(super) rack: Option<String>,
    /// `json` returns a value that is valid JSON as JSON. `schema` adds `key_schema` and
    /// `value_schema` to records in the wire format of the node's schema registry.
    #[param(inline)]
    pub(super) decode: Option<Decode>,
}

impl FetchParams {
    /// Validates the parameters and builds the fetch for a partition.
    pub(super) fn to_fetch(
        &self,
        state: &HttpState,
        topic: TopicName,
        partition: PartitionId,
    ) -> Result<Fetch, Error> {
        let invalid = |message| Err(Error::new(ErrorKind::InvalidRequest, message));
        let from = self.offset.as_deref().map_or(Ok(FetchFrom::Earliest), offset::parse)?;
        let bytes_max = self.max_bytes.unwrap_or(DEFAULT_FETCH_BYTES);
        if bytes_max == 0 || bytes_max > state.limits.fetch_bytes_max {
            let limit = state.limits.fetch_bytes_max;
            return invalid(format!("max_bytes {bytes_max}: must be from 1 to {limit}"));
        }
        if self.max_records == Some(0) {
            return invalid("max_records 0: must be at least 1".to_owned());
        }
        let wait = Duration::from_millis(self.wait_ms.unwrap_or(0));
        if wait > state.limits.wait_max {
            let limit = state.limits.wait_max.as_millis();
            return invalid(format!("wait_ms {}: must be at most {limit}", wait.as_millis()));
        }
        let bytes_min = self.min_bytes.unwrap_or(1);
        if bytes_min > bytes_max {
            return invalid(format!("min_bytes {bytes_min} is more than max_bytes {bytes_max}"));
        }
        let freshness = match (self.read.as_deref(), from) {
            (None | Some("leader"), FetchFrom::Latest) | (Some("linearizable"), _) => {
                Freshness::Linearizable
            }
            (None | Some("leader"), _) => Freshness::Leader,
            (Some(other), _) => {
                return invalid(format!("read {other:?}: expected leader or linearizable"));
            }
        };
        Ok(Fetch { topic, partition, from, bytes_max, bytes_min, wait, freshness })
    }

    /// Returns whether markers are requested. Fails if they cannot be part of the response.
    fn check_markers(&self, media: MediaType) -> Result<bool, Error> {
        let has_markers = self.markers.unwrap_or(false);
        let is_possible = media == MediaType::Batches && self.wait_ms.unwrap_or(0) == 0;
        if has_markers && !is_possible {
            let batches = MediaType::Batches;
            let message = format!("markers=true needs {batches} and no wait_ms");
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        Ok(has_markers)
    }

    /// Returns the limits at which the page ends.
    pub(super) fn page_bounds(&self, state: &HttpState) -> PageBounds {
        PageBounds {
            records_max: self.max_records.unwrap_or(u64::MAX),
            page_bytes_max: state.limits.page_bytes_max,
            decompressed_bytes_max: state.limits.inflated_bytes_max,
        }
    }
}

/// Reads records from a partition.
///
/// Responds as soon as records are available, or with an empty page after `wait_ms`. Continue from
/// `Next-Offset`.
///
/// With `text/event-stream`, the response is an unbounded stream. It has one event per record
/// (its position in `id:`, and the record's JSON in `data:`), a comment as a heartbeat while
/// idle, and a final `event: error` or `event: end` if it terminates. To resume on any node, send
/// the last received id in `Last-Event-ID`.
#[openapi_macros::operation(
    get, path = "/v1/topics/{topic}/partitions/{partition}/records", tag = "records",
    params(
        TopicPath,
        ("partition" = u32, Path, description = "The partition"),
        ("Last-Event-ID" = Option<String>, Header, description = "Resume a stream after this event"),
        FetchParams
    ),
    responses(
        (status = 200, description = "A page of records, possibly empty",
            content(
                (Page = "application/json"),
                (String = "application/x-ndjson"),
                (String = "text/event-stream"),
                (Vec<V2Fetched> = "application/vnd.kafka.json.v2+json"),
                (Vec<V2Fetched> = "application/vnd.kafka.binary.v2+json"),
                (Vec<V2Fetched> = "application/vnd.kafka.text.v2+json"),
                (inline(Binary) = "application/vnd.kafka.recordbatch.v2"),
                (inline(Binary) = "application/octet-stream"),
            ),
        ),
        (status = 204, description = "A single raw value was requested, but no record is available"),
        (status = 304, description = "The page matches If-None-Match"),
        (status = 307, description = "Another node is the leader, or has the replica in `rack` (only with Prefer: redirect)"),
    )
)]
pub(super) async fn fetch(
    State(state): State<HttpState>,
    PartitionPath(topic, partition): PartitionPath,
    QueryParams(query): QueryParams<FetchParams>,
    parts: Parts,
) -> Result<Response, Error> {
    let Parts { headers, .. } = &parts;
    let budget = state.response_budget(&parts.extensions);
    let media = MediaType::negotiate(headers, OFFERED)?;
    Decode::check(query.decode, media)?;
    let page_decoder = PageDecoder::new(query.decode, &state);
    let fetch = query.to_fetch(&state, topic, partition)?;
    let has_markers = query.check_markers(media)?;
    let topic = fetch.topic.clone();
    let from = fetch.from;
    let isolation = query.isolation.unwrap_or_default();
    let replicas = state.broker.replicas();
    let rack = query.rack.as_deref();
    let source = replicas.read_source(rack);
    let nearest = rack.and_then(|rack| replicas.replica_in_rack(&topic, partition, rack));
    if let Some(redirection) = redirect::for_read(&state, &parts, &fetch, nearest).await? {
        return Ok(redirection);
    }
    let incarnation = Incarnation::of(&state, &topic)?;
    Incarnation::check(&state, &topic, query.topic_id)?;
    let framing = follow::requested_framing(media, query.follow)?;
    let resets = follow::parse_reset(query.auto_offset_reset, framing.is_some())?;
    if let Some(framing) = framing {
        let resume_from = EventId::from_request(headers, query.last_event_id.as_deref())?;
        let records_max = query.stream_records_max();
        let fetches = vec![fetch];
        let options = FollowStreamOptions {
            framing,
            fetches,
            isolation,
            source,
            all_partitions: false,
            resume_from,
            resets,
            topic: incarnation,
            records_max,
            keys: None,
            page_decoder,
            budget,
        };
        return options.start(state).await;
    }
    follow::refuse_resumption(query.last_event_id.as_deref())?;
    let topic_metadata = state.broker.cluster().lookup(&topic)?;
    let PartitionRead { fetched, last_stable_offset, .. } = if has_markers {
        Box::pin(replicas.read_with_markers(fetch, isolation)).await?
    } else {
        fetch_until_shutdown(&state, source, fetch, isolation).await?
    };
    incarnation.confirm(&state, &topic)?;
    let records = PartitionRecords { topic: &topic, partition, fetched: &fetched };
    let bounds = query.page_bounds(&state);
    let decoded = page_decoder.decode([(&topic, &fetched)], bounds, u64::MAX, &budget).await?;
    let (end, mut response) =
        render(media, records, last_stable_offset, decoded.page(0), bounds, &budget)?;
    let record_sent = |response: Response| {
        if response.status() != StatusCode::NOT_MODIFIED {
            state.metrics.record_fetch(end.records, body_bytes(&response));
            replicas.record_sent(&topic, &fetched, end.next);
        }
        response
    };
    let response_headers = response.headers_mut();
    response_headers.insert(NEXT_OFFSET, end.next.into());
    incarnation.add_header(response_headers);
    state.add_partition_headers(response_headers, &fetched.tail, last_stable_offset);
    response_headers.extend(nearest.and_then(|node| preferred_replica(&state, node)));
    response_headers.insert(header::VARY, HeaderValue::from_static("accept"));
    // Pages of a compacted topic are not cacheable, because compaction changes them. Decoded
    // records depend on the state of the schema registry.
    let can_change =
        topic_metadata.settings.cleaning().is_some() || query.decode == Some(Decode::Schema);
    if end.records == 0 || can_change || has_markers {
        response_headers.insert(header::CACHE_CONTROL, NO_STORE);
        return Ok(record_sent(response));
    }
    let (log_end, scope) = match isolation {
        Isolation::Committed => (last_stable_offset, ""),
        Isolation::Uncommitted => (fetched.tail.high_watermark, ".uncommitted"),
    };
    let is_full = end.next < log_end && matches!(from, FetchFrom::Offset(_));
    response_headers.insert(header::CACHE_CONTROL, if is_full { REVALIDATE } else { NO_STORE });
    let id = topic_metadata.id;
    let digest = digest(&fetched, end.next);
    let variant = if query.decode.is_some() { ".decoded" } else { "" };
    let etag = format!(
        "\"{id}.{partition}.{}-{}.{digest:x}.{media}{variant}{scope}\"",
        fetched.from, end.next
    );
    Ok(record_sent(with_etag(response, &etag, headers)))
}

/// Returns the header that names `node` as the broker for the client's next fetch.
fn preferred_replica(state: &HttpState, node: NodeId) -> Option<(HeaderName, HeaderValue)> {
    let address = state.broker.cluster().http_address(node)?;
    Some((PREFERRED_REPLICA, HeaderValue::from_str(&address).ok()?))
}

/// Adds the `ETag` to a page, and turns it into a 304 if the request's `If-None-Match` has that
/// tag.
pub(super) fn with_etag(mut response: Response, etag: &str, headers: &HeaderMap) -> Response {
    let is_match = |tag: &str| tag == "*" || tag == etag.trim_start_matches("W/");
    let etag_matches = entity_tags(headers, &header::IF_NONE_MATCH).any(is_match);
    if let Ok(etag) = HeaderValue::from_str(etag) {
        response.headers_mut().insert(header::ETAG, etag);
    }
    if etag_matches {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        response.headers_mut().remove(header::CONTENT_TYPE);
        *response.body_mut() = axum::body::Body::empty();
    }
    response
}

impl FetchParams {
    /// Returns the number of records after which a stream ends.
    pub(super) fn stream_records_max(&self) -> u64 {
        self.max_records.unwrap_or(u64::MAX)
    }
}

/// Identifies the records of a page that ends before `next`. Offsets alone do not: compaction and
/// recovery change what they hold.
fn digest(fetched: &Fetched, next: u64) -> u64 {
    /// The bytes of a batch header up to and including the CRC of its records.
    const CRC_END: usize = 21;
    let mut hasher = DefaultHasher::new();
    hasher.write_u64(fetched.tail.log_start);
    let is_in_page =
        |batch: &&RecordBatch| u64::try_from(batch.base_offset()).is_ok_and(|base| base < next);
    for batch in fetched.batches.iter().take_while(is_in_page) {
        hasher.write(batch.bytes().get(..CRC_END).unwrap_or_default());
    }
    hasher.finish()
}

fn body_bytes(response: &Response) -> usize {
    let declared = response.headers().get(header::CONTENT_LENGTH);
    let declared = declared.and_then(|length| length.to_str().ok()?.parse().ok());
    declared.unwrap_or_else(|| usize::try_from(response.body().size_hint().lower()).unwrap_or(0))
}

fn render(
    media: MediaType,
    source: PartitionRecords<'_>,
    last_stable_offset: u64,
    decoded: DecodedPage<'_>,
    bounds: PageBounds,
    budget: &Budget,
) -> Result<(PageEnd, Response), Error> {
    let PartitionRecords { partition: PartitionId(partition), fetched, .. } = source;
    let mut buf = ResponseBuffer::new(budget);
    let end = match media {
        MediaType::Json | MediaType::V2 => {
            buf.put_slice(b"{\"records\":[");
            let end =
                decoded.fill(&mut buf, fetched, bounds, |buf, record, decodings, index| {
                    write_separator(buf, index);
                    native(buf, partition, record, decodings);
                })?;
            write!(
                (&mut *buf).writer(),
                "],\"next_offset\":{},\"high_watermark\":{},\"log_start_offset\":{},\"last_stable_offset\":{last_stable_offset}}}",
                end.next,
                fetched.tail.high_watermark,
                fetched.tail.log_start
            )
            .expect("writing to a buffer cannot fail");
            end
        }
        MediaType::Ndjson | MediaType::EventStream => {
            decoded.fill(&mut buf, fetched, bounds, |buf, record, decodings, _| {
                native(buf, partition, record, decodings);
                buf.put_u8(b'\n');
            })?
        }
        MediaType::V2Json | MediaType::V2Binary | MediaType::V2Text => {
            v2_page(&mut buf, media, source, bounds)?
        }
        MediaType::Batches => {
            budget.check_connection_share()?;
            return render_batches(fetched, &budget.without_node_pool());
        }
        MediaType::Octets => return render_value(fetched, bounds.decompressed_bytes_max, budget),
    };
    Ok((end, with_content_type(media.name(), buf.finish())))
}

/// Returns the batches in their stored format. The first may start before the requested offset.
fn render_batches(fetched: &Fetched, budget: &Budget) -> Result<(PageEnd, Response), Error> {
    let mut end = PageEnd { next: fetched.from, records: 0 };
    let mut buffers: Vec<Bytes> = Vec::with_capacity(fetched.batches.len());
    for batch in &fetched.batches {
        let mut reservation = budget.reservation();
        if let Err(busy) = reservation.grow_to(batch.bytes().len()) {
            if buffers.is_empty() {
                return Err(busy);
            }
            break;
        }
        end.records += if batch.is_control() { 0 } else { u64::from(batch.record_count()) };
        end.next = u64::try_from(batch.next_offset()).unwrap_or(end.next);
        buffers.push(with_reservation(batch.bytes().clone(), reservation));
    }
    let length: usize = buffers.iter().map(Bytes::len).sum();
    let chunks = futures::stream::iter(buffers.into_iter().map(Ok::<_, std::convert::Infallible>));
    let mut response =
        with_content_type(MediaType::Batches.name(), axum::body::Body::from_stream(chunks));
    response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    Ok((end, response))
}
