//! The newest record and the history of a key.

use crate::codec::key::KeyEncoding;
use crate::codec::media::MediaType;
use crate::codec::record::native;
use crate::codec::record::shape::{self, Binary};
use crate::decoding::Decode;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::{KeyPath, QueryParams};
use crate::native::fetch::with_etag;
use crate::native::raw_record::render_value;
use crate::records::{Incarnation, PageBounds, PageDecoder, PageEnd, write_separator};
use crate::response::json;
use crate::state::{HttpState, ResponseBudget};
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use bytes::BufMut;
use protocol::{PartitionId, TopicName};
use serde::{Deserialize, Serialize};
use server_broker::{Fetched, FoundKey, KeyAddress, Lookup};
use server_core::client_limits::{Budget, ResponseBuffer};
use server_core::error::{Error, ErrorKind};
use server_core::partition::{KeyPage, KeyQuery};
use server_core::record_keys::{KeyVersion, Order, quote_key};
use std::ops::Range;

const DEFAULT_RECORDS: usize = 100;
/// The maximum number of records in a page of a history.
const RECORDS_MAX: usize = 10_000;

#[derive(Debug, Clone, Copy, Default, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum Consistency {
    #[default]
    Linearizable,
    Leader,
}

#[derive(Debug, Clone, Copy, Default, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum HistoryOrder {
    #[default]
    Oldest,
    Newest,
}

/// The query parameters of a read of a key.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct NewestParams {
    /// `base64` if the key in the path is in base64url. Use it for binary keys, and for those that
    /// proxies rewrite, such as `..` or one with a slash.
    #[param(inline)]
    key_encoding: Option<KeyEncoding>,
    /// Restricts the request to one partition. By default, all are queried.
    partition: Option<u32>,
    /// `linearizable` (default) includes every write that was acknowledged before the request.
    /// `leader` is cheaper, and passes over records of open transactions instead of waiting.
    #[param(inline)]
    read: Option<Consistency>,
    /// `json` returns a value that is valid JSON as JSON. `schema` adds `key_schema` and
    /// `value_schema` to records in the wire format of the node's schema registry.
    #[param(inline)]
    decode: Option<Decode>,
}

/// The query parameters of a history.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct HistoryParams {
    /// `base64` if the key in the path is in base64url. Use it for binary keys, and for those that
    /// proxies rewrite, such as `..` or one with a slash.
    #[param(inline)]
    key_encoding: Option<KeyEncoding>,
    /// Restricts the request to one partition. By default, all are queried.
    partition: Option<u32>,
    /// `linearizable` (default) includes every write that was acknowledged before the request.
    /// `leader` is cheaper, and passes over records of open transactions instead of waiting.
    #[param(inline)]
    read: Option<Consistency>,
    /// `json` returns a value that is valid JSON as JSON. `schema` adds `key_schema` and
    /// `value_schema` to records in the wire format of the node's schema registry.
    #[param(inline)]
    decode: Option<Decode>,
    /// Whether the history starts with the `oldest` record (default) or the `newest`.
    #[param(inline)]
    order: Option<HistoryOrder>,
    /// The `next` of the previous page, or the version of the first record to return.
    from: Option<String>,
    /// Maximum number of records to return. Defaults to 100.
    #[param(minimum = 1, maximum = 10_000)]
    max_records: Option<usize>,
}

/// The pagination fields of a history page.
#[derive(Serialize, ToSchema)]
struct HistoryEnd {
    /// The `from` of the next page, or null after the last one.
    next: Option<String>,
    /// The key's current version, or null if it has no record.
    version: Option<String>,
    /// False if retention, a trim, compaction or a discard may have removed records of the key.
    complete: bool,
}

/// A page of a key's history.
#[derive(Serialize, ToSchema)]
#[allow(dead_code, reason = "only the OpenAPI description uses it")]
struct KeyHistory {
    /// The records, including tombstones.
    records: Vec<shape::Fetched>,
    #[serde(flatten)]
    #[schema(inline)]
    end: HistoryEnd,
}

/// The records of a key that are about to be rendered.
struct Rendering<'a> {
    state: &'a HttpState,
    topic: &'a TopicName,
    partition: PartitionId,
    /// One page for each record, because a page is in ascending order.
    pages: Vec<Fetched>,
}

/// Reads the newest record of a key.
///
/// The `ETag` is the key's version, which a write can expect in `If-Match`. The response is 404 if
/// the key has no record or its newest one is a tombstone, and 409 if it has records in several
/// partitions.
#[openapi_macros::operation(
    get, path = "/v1/topics/{topic}/keys/{key}", tag = "records",
    params(KeyPath, NewestParams),
    responses(
        (status = 200, description = "The record, or its raw value", content(
            (shape::Fetched = "application/json"),
            (inline(Binary) = "application/octet-stream"),
        )),
        (status = 304, description = "The version matches If-None-Match"),
    )
)]
pub(super) async fn newest(
    State(state): State<HttpState>,
    KeyPath(topic, key): KeyPath,
    QueryParams(query): QueryParams<NewestParams>,
    ResponseBudget(budget): ResponseBudget,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let media = MediaType::negotiate(&headers, &[MediaType::Json, MediaType::Octets])?;
    Decode::check(query.decode, media)?;
    let key = query.key_encoding.unwrap_or_default().decode(&key)?;
    let address = KeyAddress { topic, key, partition: query.partition.map(PartitionId) };
    let found = state.broker.keys().find(&address, lookup(query.read)).await?;
    let Some(newest) = found.newest().filter(|record| !record.is_tombstone) else {
        let message =
            format!("key {} has no value in topic {}", quote_key(&address.key), address.topic);
        return Err(Error::new(ErrorKind::UnknownKey, message));
    };
    let rendering = Rendering::new(&state, &address.topic, found.partition, &found.page)?;
    let mut response = if let (MediaType::Octets, Some(page)) = (media, rendering.pages.first()) {
        let (end, response) = render_value(page, state.limits.inflated_bytes_max, &budget)?;
        state.broker.replicas().record_sent(&address.topic, page, end.next);
        response
    } else {
        let mut buf = ResponseBuffer::new(&budget);
        rendering.write(&mut buf, query.decode, &budget).await?;
        json(buf.finish())
    };
    Incarnation { id: found.topic_id }.add_header(response.headers_mut());
    response.headers_mut().insert(header::VARY, HeaderValue::from_static("accept"));
    // Two forms of one resource must not share a strong tag (RFC 9110, section 8.8.1).
    let strength = if media == MediaType::Octets { "W/" } else { "" };
    let etag = format!("{strength}\"{}\"", found.version_at(newest.offset));
    Ok(with_etag(response, &etag, &headers))
}

/// Reads the history of a key, in pages.
///
/// To follow a key, use the stream of its topic with the parameter `key`.
#[openapi_macros::operation(
    get, path = "/v1/topics/{topic}/keys/{key}/records", tag = "records",
    params(KeyPath, HistoryParams),
    responses(
        (status = 200, description = "Records, possibly none", body = KeyHistory),
        (status = 304, description = "The version matches If-None-Match"),
    )
)]
pub(super) async fn history(
    State(state): State<HttpState>,
    KeyPath(topic, key): KeyPath,
    QueryParams(query): QueryParams<HistoryParams>,
    ResponseBudget(budget): ResponseBudget,
    headers: HeaderMap,
) -> Result<Response, Error> {
    MediaType::negotiate(&headers, &[MediaType::Json])?;
    let records_max = query.max_records.unwrap_or(DEFAULT_RECORDS);
    if !(1..=RECORDS_MAX).contains(&records_max) {
        let message = format!("max_records {records_max}: must be from 1 to {RECORDS_MAX}");
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let order = match query.order.unwrap_or_default() {
        HistoryOrder::Oldest => Order::Oldest,
        HistoryOrder::Newest => Order::Newest,
    };
    let from: Option<KeyVersion> = query.from.as_deref().map(str::parse).transpose()?;
    let key = query.key_encoding.unwrap_or_default().decode(&key)?;
    let address = KeyAddress { topic, key, partition: query.partition.map(PartitionId) };
    let (keys, lookup) = (state.broker.keys(), lookup(query.read));
    let found = keys.find(&address, lookup).await?;
    let offsets = history_offsets(&found, from, order)?;
    let page = if offsets.is_empty() {
        KeyPage { records: Vec::new(), remaining: offsets, ..found.page.clone() }
    } else {
        let skips_undecided = lookup == Lookup::Leader;
        let query = KeyQuery { key: address.key, offsets, order, records_max, skips_undecided };
        keys.read(&address.topic, found.partition, query).await?
    };
    let incarnation = Incarnation { id: found.topic_id };
    incarnation.confirm(&state, &address.topic)?;

    let mut buf = ResponseBuffer::new(&budget);
    buf.put_slice(b"{\"records\":[");
    let rendering = Rendering::new(&state, &address.topic, found.partition, &page)?;
    let count = rendering.write(&mut buf, query.decode, &budget).await?;
    let next = page.records.get(count).map(|omitted| omitted.offset).or(match order {
        Order::Oldest => page.remaining.clone().next(),
        Order::Newest => page.remaining.clone().next_back(),
    });
    let version = found.newest().map(|newest| found.version_at(newest.offset));
    let end = HistoryEnd {
        next: next.map(|offset| found.version_at(offset).to_string()),
        version: version.map(|version| version.to_string()),
        complete: found.is_complete && page.is_complete,
    };
    let fields = serde_json::to_string(&end).expect("the fields serialize to JSON");
    buf.put_slice(fields.replacen('{', "],", 1).as_bytes());
    let mut response = json(buf.finish());
    incarnation.add_header(response.headers_mut());
    Ok(match version {
        Some(version) => with_etag(response, &format!("\"{version}\""), &headers),
        None => response,
    })
}

fn lookup(read: Option<Consistency>) -> Lookup {
    match read.unwrap_or_default() {
        Consistency::Linearizable => Lookup::Linearizable,
        Consistency::Leader => Lookup::Leader,
    }
}

/// Returns the offsets of a page. It ends at the version that the response names.
fn history_offsets(
    found: &FoundKey,
    from: Option<KeyVersion>,
    order: Order,
) -> Result<Range<u64>, Error> {
    let end = found.newest().map_or(0, |newest| newest.offset + 1);
    match (from, order) {
        (None, _) => Ok(0..end),
        (Some(from), _) if from != found.version_at(from.offset) => {
            let message = format!(
                "from {from}: the topic was recreated, or the key is not in that partition"
            );
            Err(Error::new(ErrorKind::InvalidRequest, message))
        }
        (Some(from), Order::Oldest) => Ok(from.offset..end),
        (Some(from), Order::Newest) => Ok(0..end.min(from.offset + 1)),
    }
}

impl<'a> Rendering<'a> {
    fn new(
        state: &'a HttpState,
        topic: &'a TopicName,
        partition: PartitionId,
        page: &KeyPage,
    ) -> Result<Self, Error> {
        let pages = page.records.iter().map(|record| {
            let batch =
                record.batch().map_err(|error| Error::new(ErrorKind::PartitionBroken, error))?;
            Ok(Fetched { from: record.offset, batches: vec![batch], tail: page.ends })
        });
        Ok(Self { state, topic, partition, pages: pages.collect::<Result<_, Error>>()? })
    }

    /// Writes the records as JSON, and returns how many have fit. That is at least one.
    async fn write(
        &self,
        buf: &mut ResponseBuffer,
        decode: Option<Decode>,
        budget: &Budget,
    ) -> Result<usize, Error> {
        let Self { state, topic, partition, pages } = self;
        let bounds = PageBounds {
            records_max: u64::MAX,
            page_bytes_max: state.limits.page_bytes_max,
            decompressed_bytes_max: state.limits.inflated_bytes_max,
        };
        let named: Vec<_> = pages.iter().map(|page| (*topic, page)).collect();
        let decoded = PageDecoder::new(decode, state).decode(named, bounds, 1, budget).await?;
        let mut count = 0;
        for (index, page) in pages.iter().enumerate() {
            let filled =
                decoded.page(index).fill(buf, page, bounds, |buf, record, decodings, _| {
                    write_separator(buf, count);
                    native(buf, partition.0, record, decodings);
                });
            let end = PageEnd::empty_if_busy(filled, page.from, count)?;
            if end.records == 0 {
                break;
            }
            state.broker.replicas().record_sent(topic, page, end.next);
            count += 1;
        }
        state.metrics.record_fetch(count, buf.len());
        Ok(usize::try_from(count).unwrap_or(usize::MAX))
    }
}
