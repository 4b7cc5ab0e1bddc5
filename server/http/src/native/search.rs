//! `GET /v1/topics/{topic}/search`: a server-side scan of a topic that returns the matching
//! records.
//!
//! The response is a finite stream. Each page that is read adds its matching records and a progress
//! line. The search stops when the client stops reading.

use super::fetch_topic::start_positions;
use super::framing::Framing;
use super::held_back::HeldBack;
use super::stream_retry::StreamRetry;
use crate::auth::RequestPrincipal;
use crate::codec::offset;
use crate::codec::record::native;
use crate::decoding::Decode;
use crate::derives::IntoParams;
use crate::extract::{QueryParams, TopicPath};
use crate::records::{DecodedPage, PageBounds, PageDecoder};
use crate::state::{HttpState, ResponseBudget};
use axum::extract::State;
use axum::response::Response;
use bytes::{BufMut, Bytes};
use futures::stream;
use protocol::api::Isolation;
use protocol::{PartitionId, TopicName};
use serde::{Deserialize, Serialize};
use server_broker::{
    DecodedText, FetchFrom, Fetched, OnMissing, PageMatcher, RecordFilter, SearchConditions,
    SearchStep, TopicSearch,
};
use server_core::client_limits::{Budget, ConcurrencyPermit, ResponseBuffer};
use server_core::error::{Error, ErrorKind};
use std::convert::Infallible;
use std::io::Write;

/// The default number of matches after which a search ends.
const DEFAULT_MATCHES: u64 = 500;
/// The maximum number of matches that one search may request.
const MATCHES_MAX: u64 = 100_000;

/// The query parameters of a search. A record matches if it meets all given conditions.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct SearchParams {
    /// Match records whose key or value contains this text.
    #[param(example = "timeout")]
    contains: Option<String>,
    /// Match records with exactly this key.
    key: Option<String>,
    /// Match records with this header: `name=value`, or only a name to match any value.
    #[param(example = "source=web")]
    header: Option<String>,
    /// Match a field of a JSON value, given as a JSON pointer (RFC 6901) or a dotted path, and the
    /// expected value: `/customer/id=17` or `customer.id=17`. Numbers match by value.
    #[param(example = "/customer/id=17")]
    json: Option<String>,
    /// Ignore case, in any script, in `contains`, `key` and the values of `header` and `json`.
    /// `contains` then also finds characters that are written as Unicode escapes of JSON.
    ignore_case: Option<bool>,
    /// Match records with this timestamp or a later one: RFC 3339, or milliseconds since the Unix
    /// epoch.
    since: Option<String>,
    /// Match records with an earlier timestamp. Timestamps can be out of order, so the scan still
    /// goes to the end of each partition.
    until: Option<String>,
    /// The partitions to search and their start offsets, as `partition:offset,…`. By default, all
    /// partitions are searched from the beginning.
    #[param(example = "0:earliest")]
    offsets: Option<String>,
    /// The number of matches after which the search ends. Defaults to 500.
    #[param(minimum = 1, maximum = 100_000)]
    max_found: Option<u64>,
    /// `committed` (default) skips the records of aborted transactions and stops at the first
    /// record of an open one. `uncommitted` returns both.
    #[param(inline)]
    isolation: Option<Isolation>,
    /// `json` returns a value that is valid JSON as JSON. `schema` adds `key_schema` and
    /// `value_schema` to records in the wire format of the node's schema registry, and applies
    /// `contains`, `key` and `json` to the decoded JSON.
    #[param(inline)]
    decode: Option<Decode>,
    /// Search the other partitions if some have no leader, instead of failing. The progress lines
    /// list those in `missing`, and the last one has `"end": "partial"` in place of `"all"`.
    partial: Option<bool>,
}

/// A partition that was not searched to its end.
#[derive(Debug, Serialize)]
struct Missing<'a> {
    partition: u32,
    message: &'a str,
}

/// The progress of a search.
#[derive(Debug, Serialize)]
struct Progress<'a> {
    /// The number of records scanned.
    scanned_records: u64,
    /// The stored size of the scanned batches, in bytes.
    scanned_bytes: u64,
    /// The number of matching records.
    found: u64,
    /// The number of scanned records that `decode=schema` could not decode, and that were matched
    /// as bytes. Omitted if 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    undecoded_records: Option<u64>,
    /// The approximate number of records left to scan.
    left_records: u64,
    /// The position to resume from, in the syntax of the `offsets` parameter.
    offsets: String,
    /// The partitions that a search with `partial` has given up.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing: Vec<Missing<'a>>,
    /// Why the search ended; present only in the last line. `all` means that all records were
    /// scanned, `partial` that all were except in the `missing` partitions,
    /// `found` that `max_found` was reached, and `shutting_down` that the node is shutting
    /// down.
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<&'static str>,
    /// The partitions in which the search stops at an open transaction; present only in the last
    /// line.
    #[serde(flatten)]
    held_back: Option<&'a HeldBack>,
}

/// The response stream of a search.
struct SearchStream {
    state: HttpState,
    search: TopicSearch,
    held_back: HeldBack,
    retry: StreamRetry,
    topic: TopicName,
    page_decoder: PageDecoder,
    budget: Budget,
    _permit: ConcurrencyPermit,
}

/// Searches a topic for records.
///
/// The response has one line per matching record, in the same format as a fetch. After each scanned
/// page, a line reports the progress: `{"scanned_records", "scanned_bytes", "found",
/// "left_records", "offsets"}`. The last line also has an `end` field, and `held_back` lists the
/// partitions in which an open transaction kept records from the search. Records appended during
/// the search are not scanned.
#[openapi_macros::operation(
    get, path = "/v1/topics/{topic}/search", tag = "records",
    params(
        TopicPath,
        SearchParams
    ),
    responses((status = 200, description = "Matching records and progress lines", body = String, content_type = "application/x-ndjson"))
)]
pub(super) async fn search(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    TopicPath(topic): TopicPath,
    QueryParams(params): QueryParams<SearchParams>,
    ResponseBudget(budget): ResponseBudget,
) -> Result<Response, Error> {
    let SearchParams {
        contains,
        key,
        header,
        json,
        ignore_case,
        since,
        until,
        offsets,
        max_found,
        isolation,
        decode,
        partial,
    } = params;
    let isolation = isolation.unwrap_or_default();
    let filter =
        RecordFilter::new(&SearchConditions { contains, key, header, json, since, until })?;
    let filter = if ignore_case == Some(true) { filter.ignore_case() } else { filter };
    let found_max = max_found.unwrap_or(DEFAULT_MATCHES);
    if found_max == 0 || found_max > MATCHES_MAX {
        let message = format!("max_found {found_max}: must be from 1 to {MATCHES_MAX}");
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let permit = budget.try_acquire_stream()?;
    let partitions = state.broker.cluster().topic(&topic)?.partitions;
    let since = filter.since.map(|since| offset::to_text(FetchFrom::Timestamp(since)));
    let starts = start_positions(offsets.as_deref(), since.as_deref(), &topic, partitions)?;
    let on_missing = if partial == Some(true) { OnMissing::Skip } else { OnMissing::Fail };
    let replicas = state.broker.replicas();
    let mut search =
        TopicSearch::open(replicas, &topic, starts, filter, isolation, found_max, on_missing)
            .await?;
    if matches!(decode, None | Some(Decode::Json)) {
        search.use_key_index();
    }
    let page_decoder = PageDecoder::new(decode, &state);
    let held_back = HeldBack::with_causes(&state, &principal, search.held_back()).await;
    let response = SearchStream {
        topic,
        state,
        search,
        held_back,
        retry: StreamRetry::Healthy,
        page_decoder,
        budget,
        _permit: permit,
    };
    Ok(Framing::Lines.response(stream::unfold(response, SearchStream::next_chunk)))
}

impl SearchStream {
    /// Returns the matches in the next page and a progress line, or `None` after the last line.
    async fn next_chunk(mut self) -> Option<(Result<Bytes, Infallible>, Self)> {
        if self.retry.is_ended() {
            return None;
        }
        let bounds = PageBounds {
            records_max: u64::MAX,
            page_bytes_max: self.state.limits.page_bytes_max,
            decompressed_bytes_max: self.state.limits.inflated_bytes_max,
        };
        let mut page = ResponseBuffer::new(&self.budget);
        let step = self.search.step(
            self.state.broker.replicas(),
            &self.state.stopping,
            |fetched| {
                self.page_decoder.decode([(&self.topic, fetched)], bounds, u64::MAX, &self.budget)
            },
            |fetched, decoded, matcher| {
                write_matches(
                    &mut page,
                    fetched,
                    &self.page_decoder,
                    decoded.page(0),
                    bounds,
                    matcher,
                )
            },
        );
        let chunk = match step.await {
            Ok(SearchStep::Scanned) => {
                let end = self.search.has_reached_limit().then_some("found");
                self.retry = if end.is_some() { StreamRetry::Ended } else { StreamRetry::Healthy };
                self.write_progress((&mut *page).writer(), end);
                page.finish()
            }
            Ok(SearchStep::Skipped) => Framing::Lines.heartbeat(),
            Ok(SearchStep::Complete) if self.search.missing().is_empty() => self.last_line("all"),
            Ok(SearchStep::Complete) => self.last_line("partial"),
            Ok(SearchStep::Cancelled) => self.last_line("shutting_down"),
            Err(error) => {
                // Return the memory of a partial page to the budget before waiting to retry.
                drop(page);
                if self.retry.back_off(&error).await {
                    Framing::Lines.heartbeat()
                } else {
                    Framing::Lines.error_chunk(&error)
                }
            }
        };
        Some((Ok(chunk), self))
    }

    /// Ends the stream and returns its last progress line.
    fn last_line(&mut self, reason: &'static str) -> Bytes {
        self.retry = StreamRetry::Ended;
        let mut line = Vec::new();
        self.write_progress(&mut line, Some(reason));
        line.into()
    }

    fn write_progress(&self, mut to: impl Write, end: Option<&'static str>) {
        let totals = self.search.totals();
        let positions = self.search.positions().into_iter();
        let offsets: Vec<String> = positions
            .map(|(PartitionId(partition), next)| format!("{partition}:{}", offset::to_text(next)))
            .collect();
        let missing = self.search.missing().iter();
        let missing =
            missing.map(|it| Missing { partition: it.partition.0, message: &it.error.message });
        let progress = Progress {
            scanned_records: totals.scanned_records,
            scanned_bytes: totals.scanned_bytes,
            found: totals.matches,
            undecoded_records: Some(totals.undecoded_records).filter(|count| *count > 0),
            left_records: self.search.remaining_records(),
            offsets: offsets.join(","),
            missing: missing.collect(),
            end,
            held_back: end.map(|_| &self.held_back),
        };
        serde_json::to_writer(&mut to, &progress).expect("writing to a buffer cannot fail");
        to.write_all(b"\n").expect("writing to a buffer cannot fail");
    }
}

/// Writes a line for each matching record of a page, and returns the offset after the last record
/// that was read.
fn write_matches(
    to: &mut ResponseBuffer,
    fetched: &Fetched,
    page_decoder: &PageDecoder,
    decoded: DecodedPage<'_>,
    bounds: PageBounds,
    matcher: &mut PageMatcher<'_>,
) -> Result<u64, Error> {
    let PartitionId(partition) = matcher.partition();
    let end = decoded.fill(to, fetched, bounds, |to, record, decodings, _| {
        let mut text = DecodedText::from(decodings);
        text.has_failed |= page_decoder.lacks_registry_for(record);
        if matcher.accept(record, text) {
            native(to, partition, record, decodings);
            to.put_u8(b'\n');
        }
    })?;
    Ok(end.next)
}
