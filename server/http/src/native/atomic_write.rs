//! `POST /v1/transactions`: records for several topics and the offsets of a group, committed
//! together or not at all.
//!
//! The whole body is parsed and authorized before the transaction begins.

use super::conditions::Conditions;
use super::groups::{CommitIn, validate_offsets};
use super::produce::{DUPLICATE, parse_compression};
use crate::auth::RequestPrincipal;
use crate::codec::idempotence;
use crate::codec::media::MediaType;
use crate::codec::record::shape::Record;
use crate::codec::record::{IncomingRecord, JsonRecordFormat, RecordParser};
use crate::derives::{IntoParams, ToSchema};
use crate::extract::document::check_utf8;
use crate::extract::{QueryParams, body};
use crate::records::Encoder;
use crate::state::HttpState;
use axum::Json;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue};
use axum::response::{IntoResponse, Response};
use protocol::TopicName;
use protocol::api::TransactionReceipt;
use protocol::batch::Compression;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use server_broker::{Append, AtomicWrite, CommitOffsets, Idempotence, IdempotencyKey};
use server_core::client_limits::block_if_large;
use server_core::coordinator::{Committer, GroupName, MemberId};
use server_core::error::{Error, ErrorKind};
use server_core::security::Operation;
use server_core::strict_json;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// The maximum number of topics that one request appends to.
const TOPICS_MAX: usize = 1000;
/// The maximum number of records in one request, over all its topics.
const RECORDS_MAX: usize = 1_000_000;
/// The fields of the body other than `records`.
const OFFSET_FIELDS: &[&str] = &["group", "member_id", "generation", "offsets"];

/// The query parameters of an atomic write.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct AtomicWriteParams {
    /// Request timeout in milliseconds, at most 120000. Defaults to 30000.
    #[param(minimum = 0, maximum = 120_000)]
    timeout_ms: Option<u64>,
    /// The compression codec of the stored batches: `none` (default), `gzip`, `snappy`, `lz4` or
    /// `zstd`.
    #[param(pattern = "^(none|gzip|snappy|lz4|zstd)$", example = "zstd")]
    compression: Option<String>,
}

/// Records and offsets to commit atomically. At least one record or offset is needed.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewTransaction<'a> {
    /// The records to append. Each names its `topic`.
    #[serde(default)]
    #[schema(value_type = Option<Vec<Record>>)]
    records: Option<IgnoredAny>,
    /// The consumer group that `offsets` belong to; created if it does not exist.
    #[serde(default)]
    group: Option<String>,
    /// The committing member. If omitted, the offsets are accepted only for partitions that are not
    /// assigned to a member.
    #[serde(default)]
    member_id: Option<String>,
    /// The generation that the member has acknowledged. If omitted, the generation is not checked.
    #[serde(default)]
    generation: Option<u32>,
    /// The offsets to commit.
    #[serde(borrow, default)]
    #[schema(value_type = Option<Vec<CommitIn>>)]
    offsets: Option<&'a RawValue>,
}

/// The sender of a request.
struct Caller<'p> {
    principal: &'p RequestPrincipal,
    /// Whether it may use one of the request's resources. Nobody else reaches a coordinator.
    has_permission: bool,
}

/// The records of a request, by topic.
struct TopicAppends<'a, 'c, 'p> {
    state: &'a HttpState,
    caller: &'c mut Caller<'p>,
    compression: Compression,
    appends: BTreeMap<String, Append<'a>>,
    records: usize,
    conditions: &'c mut Conditions,
}

/// Appends records to several topics and commits the offsets of a group, atomically.
///
/// After a 200 response everything is committed. After an error whose `outcome` is `unknown`,
/// either everything or nothing is committed. After any other error, nothing is.
///
/// A record may have a condition on its key, in `if_match` or `if_none_match`. Nothing is committed
/// unless all conditions hold for the state before the transaction.
///
/// With an `Idempotency-Key`, a retry with the same body commits nothing more, and returns the
/// original batches with `duplicate: true`. The same key with a different body is rejected
/// with 422. Each user has their own keys.
#[openapi_macros::operation(
    post, path = "/v1/transactions", tag = "transactions",
    params(
        ("Idempotency-Key" = Option<String>, Header, description = "Identifies the request for deduplication; 1 to 256 bytes"),
        AtomicWriteParams
    ),
    request_body = NewTransaction<'static>,
    responses((status = 200, description = "The transaction is committed", body = TransactionReceipt))
)]
pub(super) async fn write(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueryParams(query): QueryParams<AtomicWriteParams>,
    request: Request,
) -> Result<Response, Error> {
    let (parts, body) = request.into_parts();
    MediaType::from_content_type(&parts.headers, &[MediaType::Json])?;
    let deadline = state.deadline(query.timeout_ms)?;
    let compression = parse_compression(query.compression.as_deref())?;
    let key = idempotency_key(&parts.headers)?;
    let received = body::receive(&state, &parts, body).await?;
    // The ACLs may have changed while the body arrived.
    let principal = principal.refreshed(&state);
    let bytes = received.bytes.len();
    let user = principal.identity.user.as_str();
    let key = key.map(|key| block_if_large(bytes, || request_key(user, &key, &received.bytes)));
    let mut caller = Caller { principal: &principal, has_permission: false };
    let mut conditions = Conditions::default();
    let parsed = loop {
        let parsed = Encoder::new(&state, &principal, received.reservation().budget(), deadline)
            .run(bytes, |encoder| {
                let request = (compression, key, &mut conditions);
                parse(&state, &mut caller, encoder, request, &received.bytes)
            })
            .await;
        if parsed.is_err() || conditions.is_settled() {
            break parsed;
        }
        drop(parsed);
        if let Err(error) = Box::pin(conditions.advance(&state, deadline)).await {
            break Err(error);
        }
    };
    drop(received);
    let transactions = state.broker.transactions();
    let result = match parsed {
        Ok((write, records)) => {
            let result = transactions.write(write, deadline).await;
            result.inspect(|_| state.metrics.record_produce(records, bytes))
        }
        Err(error) => Err(error),
    };
    let receipt = match (result, key) {
        (Err(error), Some(key)) if caller.has_permission && may_have_been_valid(error.kind) => {
            Box::pin(transactions.find_receipt(key, deadline)).await?.ok_or(error)?
        }
        (result, _) => result?,
    };
    let is_duplicate = receipt.duplicate;
    let mut response = Json(receipt).into_response();
    if is_duplicate {
        response.headers_mut().insert(DUPLICATE, HeaderValue::from_static("true"));
    }
    Ok(response)
}

/// Returns whether a refusal depends on topics or schemas, which may have changed since an earlier
/// attempt.
const fn may_have_been_valid(kind: ErrorKind) -> bool {
    use ErrorKind::{
        BodyTooLarge, InvalidRecord, NotConvertible, RecordTooLarge, SplitKey, UnknownPartition,
        UnknownTopic,
    };
    matches!(
        kind,
        BodyTooLarge
            | InvalidRecord
            | NotConvertible
            | RecordTooLarge
            | SplitKey
            | UnknownPartition
            | UnknownTopic
    )
}

/// Parses and authorizes a body. Returns the write and the number of its records.
fn parse<'a>(
    state: &'a HttpState,
    caller: &mut Caller<'_>,
    encoder: &mut Encoder<'_>,
    (compression, key, conditions): (Compression, Option<IdempotencyKey>, &mut Conditions),
    body: &[u8],
) -> Result<(AtomicWrite<'a>, usize), Error> {
    let text = check_utf8(body)?;
    let document: NewTransaction<'_> = strict_json::from_slice(text).map_err(|error| {
        Error::new(ErrorKind::MalformedJson, format!("invalid request body: {error}"))
    })?;
    let offsets = document.commit(state, caller)?;
    let mut topics = TopicAppends {
        state,
        caller,
        compression,
        appends: BTreeMap::new(),
        records: 0,
        conditions,
    };
    if document.records.is_some() {
        let push = |record: IncomingRecord<'_>| topics.push(encoder, &record);
        RecordParser::new(JsonRecordFormat::Native, state.limits.json_depth_max, push)
            .parse_document_ignoring(text, OFFSET_FIELDS)?;
    }
    if topics.records == 0 && offsets.is_none() {
        return Err(invalid("the transaction is empty: at least one record or offset is needed"));
    }

    let appends = topics.appends.into_values().collect();
    Ok((AtomicWrite { appends, offsets, key }, topics.records))
}

impl NewTransaction<'_> {
    /// Returns the offsets to commit, if the caller may read the group and their topics.
    fn commit(
        &self,
        state: &HttpState,
        caller: &mut Caller<'_>,
    ) -> Result<Option<CommitOffsets>, Error> {
        let text = self.offsets.map_or("[]", RawValue::get);
        let bytes_max = state.limits.document_bytes_max;
        if text.len() > bytes_max {
            let message = format!("offsets has {} bytes; the limit is {bytes_max}", text.len());
            return Err(Error::new(ErrorKind::BodyTooLarge, message));
        }
        let offsets: Vec<CommitIn> = strict_json::from_slice(text.as_bytes())
            .map_err(|error| Error::new(ErrorKind::MalformedJson, format!("offsets: {error}")))?;
        let by = match (&self.member_id, self.generation) {
            (Some(id), generation) => Committer::Member { id: MemberId::new(id)?, generation },
            (None, None) => Committer::Nobody,
            (None, Some(_)) => return Err(invalid("generation needs a member_id")),
        };
        let Some(group) = &self.group else {
            if offsets.is_empty() && self.member_id.is_none() {
                return Ok(None);
            }
            return Err(invalid("offsets and member_id need a group"));
        };
        caller.principal.check_group(Operation::Read, group)?;
        caller.has_permission = true;
        let group = GroupName::new(group)?;
        Ok(Some(CommitOffsets {
            group,
            by,
            offsets: validate_offsets(state, caller.principal, offsets)?,
        }))
    }
}

impl TopicAppends<'_, '_, '_> {
    /// Adds a record, if the caller may write to its topic.
    fn push(
        &mut self,
        encoder: &mut Encoder<'_>,
        record: &IncomingRecord<'_>,
    ) -> Result<(), Error> {
        let too_many = |limit: usize, what: &str| {
            let message = format!("more than {limit} {what} in one transaction");
            Err(Error::new(ErrorKind::BodyTooLarge, message))
        };
        if self.records >= RECORDS_MAX {
            return too_many(RECORDS_MAX, "records");
        }
        self.records += 1;
        let topic = record.topic.and_then(|json| serde_json::from_str::<String>(json.get()).ok());
        let topic = topic.ok_or_else(|| invalid("`topic` is missing or is not a string"))?;
        let is_full = self.appends.len() >= TOPICS_MAX;
        let append = match self.appends.entry(topic) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(_) if is_full => return too_many(TOPICS_MAX, "topics"),
            Entry::Vacant(entry) => {
                let topic = TopicName::new(entry.key().as_str())?;
                self.caller.principal.check_topic(Operation::Write, topic.as_str())?;
                self.caller.has_permission = true;
                let replicas = self.state.broker.replicas();
                let mut append =
                    replicas.append(topic, None, self.compression, Idempotence::None)?;
                self.conditions.apply(&mut append);
                entry.insert(append)
            }
        };
        if record.expected.is_some() {
            self.caller.principal.check_condition(append.topic_name())?;
        }
        self.conditions.observe(append, record)?;
        encoder.push(&IncomingRecord { expected: None, ..*record }, append)
    }
}

fn idempotency_key(headers: &HeaderMap) -> Result<Option<Vec<u8>>, Error> {
    match idempotence::parse(headers, true)? {
        Idempotence::None => Ok(None),
        Idempotence::Key(key) => Ok(Some(key)),
        Idempotence::Producer { .. } => {
            Err(invalid("a transaction takes an Idempotency-Key instead of Producer-… headers"))
        }
    }
}

/// Hashes an idempotency key and its body. The hashes are stored, so every node and version must
/// compute the same ones.
fn request_key(user: &str, key: &[u8], body: &[u8]) -> IdempotencyKey {
    // The user's name is hashed first, so that the boundary between it and the key is unambiguous.
    let key = Sha256::new().chain_update(Sha256::digest(user)).chain_update(key).finalize();
    let key = *key.first_chunk().expect("a digest has 32 bytes");
    let fingerprint = *Sha256::digest(body).first_chunk().expect("a digest has 32 bytes");
    IdempotencyKey { key: u128::from_be_bytes(key), fingerprint: u64::from_be_bytes(fingerprint) }
}

fn invalid(message: &str) -> Error {
    Error::new(ErrorKind::InvalidRequest, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_keys_are_stable_and_separate_users() {
        let IdempotencyKey { key, fingerprint } = request_key("alice", b"k", b"{}");
        assert_eq!(
            (key, fingerprint),
            (0xabdd_04ca_e093_d12d_8f40_006f_c542_71a4, 0x4413_6fa3_55b3_678a)
        );
        assert_ne!(request_key("alic", b"ek", b"{}").key, key);
    }
}
