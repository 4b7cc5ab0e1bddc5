//! Writes to a key, which go to the partition that already has it.

use crate::auth::RequestPrincipal;
use crate::codec::idempotence;
use crate::codec::key::{KeyEncoding, add_version, entity_tags};
use crate::codec::media::MediaType;
use crate::codec::record::shape::{Binary, Offsets, Records};
use crate::codec::record::{IncomingRecord, JsonRecordFormat, RecordParser};
use crate::derives::IntoParams;
use crate::extract::document::check_utf8;
use crate::extract::{KeyPath, QueryParams, body};
use crate::native::produce::respond;
use crate::records::{BodyFormat, Encoder, Submission, Submitted, parse_raw_record};
use crate::response::with_unknown_outcome;
use crate::state::HttpState;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, header};
use axum::response::Response;
use protocol::PartitionId;
use protocol::batch::Compression;
use raft::Acks;
use serde::Deserialize;
use server_broker::{Append, AppendOptions, KeyAddress, Lookup};
use server_core::error::{Error, ErrorKind};
use server_core::record_keys::{Expected, KeyVersion};

/// The query parameters of a write to a key.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct WriteParams {
    /// `base64` if the key in the path is in base64url. Use it for binary keys, and for those that
    /// proxies rewrite, such as `..` or one with a slash.
    #[param(inline)]
    key_encoding: Option<KeyEncoding>,
    /// Restricts the request to one partition. By default, all are queried.
    partition: Option<u32>,
    /// Request timeout in milliseconds, at most 120000. Defaults to 30000.
    #[param(minimum = 0, maximum = 120_000)]
    timeout_ms: Option<u64>,
}

/// The content of a write's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Content {
    Value,
    /// Nothing.
    Tombstone,
    Records(MediaType),
}

#[derive(Clone, Copy)]
struct KeyBody<'a> {
    key: &'a [u8],
    content: Content,
    /// The condition holds if any of these does. There is none if it is empty.
    alternatives: &'a [Expected],
}

/// Sets the value of a key.
///
/// The body is the value, whatever its content type. With `If-Match` or `If-None-Match`, the record
/// is appended only if the condition holds; otherwise the response is 412, with the current
/// version. Send an `Idempotency-Key` too, so that a retry does not conflict with its own first
/// attempt. A condition needs `Read` on the topic.
#[openapi_macros::operation(
    put, path = "/v1/topics/{topic}/keys/{key}", tag = "records",
    params(
        KeyPath,
        ("If-Match" = Option<String>, Header, description = "The key's version, or `*` if it must have a value"),
        ("If-None-Match" = Option<String>, Header, description = "`*` if the key must have no value"),
        ("Idempotency-Key" = Option<String>, Header, description = "Identifies the request for deduplication; 1 to 256 bytes"),
        WriteParams
    ),
    request_body(description = "The value", content((inline(Binary) = "application/octet-stream"))),
    responses((status = 200, description = "The write is committed", body = Offsets))
)]
pub(super) async fn put(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    path: KeyPath,
    QueryParams(query): QueryParams<WriteParams>,
    request: Request,
) -> Result<Response, Error> {
    Box::pin(write(&state, &principal, path, &query, Content::Value, request)).await
}

/// Deletes the value of a key, by appending a tombstone.
///
/// The key's earlier records stay in its history until compaction or retention removes them.
#[openapi_macros::operation(
    delete, path = "/v1/topics/{topic}/keys/{key}", tag = "records",
    params(
        KeyPath,
        ("If-Match" = Option<String>, Header, description = "The key's version, or `*` if it must have a value"),
        ("If-None-Match" = Option<String>, Header, description = "`*` if the key must have no value"),
        ("Idempotency-Key" = Option<String>, Header, description = "Identifies the request for deduplication; 1 to 256 bytes"),
        WriteParams
    ),
    responses((status = 200, description = "The write is committed", body = Offsets))
)]
pub(super) async fn delete(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    path: KeyPath,
    QueryParams(query): QueryParams<WriteParams>,
    request: Request,
) -> Result<Response, Error> {
    Box::pin(write(&state, &principal, path, &query, Content::Tombstone, request)).await
}

/// Appends several records to a key, atomically.
///
/// A record leaves out its key, or repeats that of the path.
#[openapi_macros::operation(
    post, path = "/v1/topics/{topic}/keys/{key}/records", tag = "records",
    params(
        KeyPath,
        ("If-Match" = Option<String>, Header, description = "The key's version, or `*` if it must have a value"),
        ("If-None-Match" = Option<String>, Header, description = "`*` if the key must have no value"),
        ("Idempotency-Key" = Option<String>, Header, description = "Identifies the request for deduplication; 1 to 256 bytes"),
        WriteParams
    ),
    request_body(description = "The records", content(
        (Records = "application/json"),
        (String = "application/x-ndjson"),
    )),
    responses((status = 200, description = "The write is committed", body = Offsets))
)]
pub(super) async fn append(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    path: KeyPath,
    QueryParams(query): QueryParams<WriteParams>,
    request: Request,
) -> Result<Response, Error> {
    let accepted = [MediaType::Json, MediaType::Ndjson];
    let content = Content::Records(MediaType::from_content_type(request.headers(), &accepted)?);
    Box::pin(write(&state, &principal, path, &query, content, request)).await
}

async fn write(
    state: &HttpState,
    principal: &RequestPrincipal,
    KeyPath(topic, key): KeyPath,
    query: &WriteParams,
    content: Content,
    request: Request,
) -> Result<Response, Error> {
    let (parts, body) = request.into_parts();
    let key = query.key_encoding.unwrap_or_default().decode(&key)?;
    let keeps_value = parts.headers.get("record-tombstone").is_some_and(|it| it == "false");
    if content == Content::Tombstone && keeps_value {
        let message = "DELETE appends a tombstone, but Record-Tombstone is false";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let alternatives = alternatives(&parts.headers)?;
    if !alternatives.is_empty() {
        principal.check_condition(&topic)?;
    }
    let idempotence = idempotence::parse(&parts.headers, false)?;
    let deadline = state.deadline(query.timeout_ms)?;
    let received = body::receive(state, &parts, body).await?;
    let address = KeyAddress { topic, key, partition: query.partition.map(PartitionId) };
    let placement = state.broker.keys().place(&address, deadline).await?;
    let expected = match alternatives.as_slice() {
        [] => None,
        [only] => Some(*only),
        several => Some(Box::pin(choose(state, &address, several)).await?),
    };
    let partition = placement.partition;
    let KeyAddress { topic, key, .. } = address;
    let mut append =
        state.broker.replicas().append(topic, Some(partition), Compression::None, idempotence)?;
    append.place(key.clone(), placement, expected);
    let topic_id = append.topic_id();
    let terms = AppendOptions { acks: Acks::Quorum, expected_end: None, deadline };
    let submission = Submission { state, parts: &parts, received, terms };
    let sent = match submission
        .send(KeyBody { key: &key, content, alternatives: &alternatives }, append)
        .await?
    {
        Submitted::Sent(sent) => sent,
        Submitted::Unrepeatable(error) => return Ok(with_unknown_outcome(error)),
    };
    let last = sent.0.records(Acks::Quorum).last().and_then(|record| record.offset.ok()?);
    let mut response = respond(state, sent, Acks::Quorum, topic_id, &parts.headers)?;
    if let Some(offset) = last {
        add_version(response.headers_mut(), KeyVersion::new(topic_id, partition.0, offset));
    }
    Ok(response)
}

/// Returns the conditions of which one must hold.
fn alternatives(headers: &HeaderMap) -> Result<Vec<Expected>, Error> {
    let mut none_of = entity_tags(headers, &header::IF_NONE_MATCH);
    // Any tag but `*` makes the parser refuse the header.
    let none_of = none_of.next().map(|first| none_of.find(|tag| *tag != "*").unwrap_or(first));
    let parse = |tag: &str| {
        let is_quoted = tag.len() >= 2 && tag.starts_with('"') && tag.ends_with('"');
        // A tag from elsewhere is valid in HTTP, and never matches.
        if none_of.is_none() && is_quoted && tag.parse::<KeyVersion>().is_err() {
            return Ok(Some(Expected::Version(KeyVersion::NONE)));
        }
        Expected::parse(Some(tag), none_of)
    };
    let listed: Result<Vec<_>, Error> =
        entity_tags(headers, &header::IF_MATCH).map(parse).collect();
    let listed: Vec<Expected> = listed?.into_iter().flatten().collect();
    if listed.is_empty() { Expected::parse(None, none_of).map(Vec::from_iter) } else { Ok(listed) }
}

/// Returns the alternative that holds now. The append checks it again, and a key never returns to
/// an earlier version, so it is the only one that can hold then.
async fn choose(
    state: &HttpState,
    address: &KeyAddress,
    alternatives: &[Expected],
) -> Result<Expected, Error> {
    let found = state.broker.keys().find(address, Lookup::Linearizable).await?;
    let newest = found.newest().map(|it| (found.version_at(it.offset), it.is_tombstone));
    let holding = alternatives.iter().find(|expected| expected.holds(newest));
    Ok(holding.copied().unwrap_or(Expected::Version(KeyVersion::NONE)))
}

impl BodyFormat for KeyBody<'_> {
    type Summary = Vec<u32>;

    fn media(self) -> MediaType {
        match self.content {
            Content::Value | Content::Tombstone => MediaType::Octets,
            Content::Records(media) => media,
        }
    }

    fn scope(self) -> Vec<u8> {
        let describe = |expected: &Expected| match expected {
            Expected::Absent => "absent".to_owned(),
            Expected::Present => "present".to_owned(),
            Expected::Version(version) => version.to_string(),
        };
        let condition = self.alternatives.iter().map(describe).collect::<Vec<_>>().join(",");
        let is_tombstone = self.content == Content::Tombstone;
        [format!(" {is_tombstone} {condition} {} ", self.key.len()).as_bytes(), self.key].concat()
    }

    async fn read<'a>(
        self,
        request: &Submission<'_>,
        encoder: &mut Encoder<'_>,
        mut append: Append<'a>,
    ) -> Result<(Append<'a>, Vec<u32>), Error> {
        let Submission { state, parts, received, .. } = request;
        let body = &received.bytes;
        let parse = |encoder: &mut Encoder<'_>| {
            append.clear();
            let push = |record: IncomingRecord<'_>| {
                let sorted = record.sorted_key(&append);
                let own_key = sorted.as_deref().or(record.key);
                if record.decoded_key.is_some() || own_key.is_some_and(|key| key != self.key) {
                    let message = "its key differs from the one in the path";
                    return Err(Error::new(ErrorKind::InvalidRequest, message));
                }
                let value = record.value.filter(|_| self.content != Content::Tombstone);
                let key = Some(self.key);
                encoder.push(
                    &IncomingRecord { key, has_json_key: false, value, ..record },
                    &mut append,
                )
            };
            let Content::Records(media) = self.content else {
                return parse_raw_record(&parts.headers, body, push);
            };
            let parser =
                RecordParser::new(JsonRecordFormat::Native, state.limits.json_depth_max, push);
            let text = check_utf8(body)?;
            let is_lines = media == MediaType::Ndjson;
            if is_lines { parser.parse_lines(text) } else { parser.parse_document(text) }.map(drop)
        };
        encoder.run(body.len(), parse).await?;
        Ok((append, Vec::new()))
    }
}
