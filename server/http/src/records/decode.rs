//! The decoding of fetched records that the `decode` parameter asks for.
//!
//! With `decode=schema`, fetched pages are decoded before they are rendered. Records are decoded on
//! a blocking thread, which stops at each schema that is not cached until it has been looked up.
//! Decoding ends early at the limits below, and the response then ends at the same record. It
//! always covers at least one record, so that readers make progress.

use super::page::{PageBounds, PageEnd, fill_page_before};
use crate::codec::decompress::{self, RecordDecodeError};
use crate::codec::record::{DecodedField, Decodings};
use crate::decoding::{Decode, SchemaDecoder, SchemaSource};
use crate::state::HttpState;
use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use futures::future::{BoxFuture, Either, Ready, ready};
use protocol::TopicName;
use protocol::batch::RecordRef;
use schema::{Frame, KEY_HEADER, Lookup, Schema, SchemaId, VALUE_HEADER};
use server_broker::{DecodedText, Fetched};
use server_core::client_limits::{Budget, MemoryReservation, ResponseBuffer};
use server_core::error::{Error, ErrorKind};
use server_core::tasks::blocking;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;
use tokio::time::Instant;

/// The time after which no more records are decoded for a response. It includes schema lookups.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(2);
/// The size of decoded JSON after which no more records are decoded for a response.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The memory that a decoded key or value takes in addition to its text.
const FIELD_OVERHEAD_BYTES: usize = 128;

/// The decoded records of the pages of one response.
#[derive(Debug, Default)]
pub(crate) struct Decoded {
    value_as_json: bool,
    /// One entry per page, or none if no schemas are used.
    pages: Vec<SchemaPage>,
    _reservation: Option<MemoryReservation>,
}

/// The decoded records of one page.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DecodedPage<'a> {
    value_as_json: bool,
    page: Option<&'a SchemaPage>,
}

#[derive(Debug)]
struct SchemaPage {
    topic: TopicName,
    /// The key and the value by offset, for the records that have either in the wire format.
    fields: BTreeMap<i64, [Option<DecodedField>; 2]>,
    /// The offset from which records have not been decoded.
    end: i64,
    /// The number of records examined.
    records: u64,
}

/// The decoding of one response, which moves between a blocking thread and the request's task.
struct Job {
    source: SchemaSource,
    is_rest_proxy: bool,
    fetched: Vec<Fetched>,
    pages: Vec<SchemaPage>,
    bounds: PageBounds,
    page_records_max: u64,
    /// The results of this response's lookups, which stay valid even if the cache drops them.
    schemas: HashMap<SchemaId, Lookup>,
    reservation: MemoryReservation,
    records: u64,
    bytes: usize,
    time_left: Duration,
}

/// The reason why decoding stops before the end of the pages.
enum Stop {
    /// The response has reached a limit.
    Full,
    /// No memory or decompression permit is available.
    Busy(Error),
    /// The schema of this key or value, with this header, must be looked up.
    Missing(Bytes, Option<Vec<u8>>),
}

type Decoding = Either<Ready<Result<Decoded, Error>>, BoxFuture<'static, Result<Decoded, Error>>>;

impl SchemaDecoder {
    async fn run(self, mut job: Job) -> Result<Decoded, Error> {
        loop {
            let permit = self.acquire().await?;
            let started = Instant::now();
            let running = blocking(move || {
                let _permit = permit;
                (job.decode_pages(started), job)
            });
            let stop;
            (stop, job) = running.await.map_err(|error| {
                Error::new(ErrorKind::Internal, format!("decoding failed: {error}"))
            })?;
            match stop {
                Err(Stop::Missing(bytes, header)) => {
                    let frame =
                        Frame::parse(&bytes, header.as_deref()).expect("it was parsed before");
                    if let Some(lookup) = job.source.fetch(&frame).await {
                        job.schemas.insert(frame.id, lookup);
                    }
                    if job.is_rest_proxy {
                        // Fail the whole request, because REST Proxy clients do not expect an error
                        // per record and would commit past it.
                        job.source.check_available()?;
                    }
                    job.time_left = job.time_left.saturating_sub(started.elapsed());
                }
                Err(Stop::Busy(busy)) if job.records == 0 => return Err(busy),
                Ok(()) | Err(Stop::Full | Stop::Busy(_)) => {
                    let Job { pages, reservation, .. } = job;
                    return Ok(Decoded {
                        value_as_json: false,
                        pages,
                        _reservation: Some(reservation),
                    });
                }
            }
        }
    }
}

/// The decoding that one request asks for.
#[derive(Clone, Default)]
pub(crate) struct PageDecoder {
    pub(crate) mode: Option<Decode>,
    /// Set if the mode uses schemas.
    schemas: Option<SchemaDecoder>,
}

impl PageDecoder {
    pub(crate) fn new(mode: Option<Decode>, state: &HttpState) -> Self {
        let uses_schemas = matches!(mode, Some(Decode::Schema | Decode::RestProxy));
        Self { mode, schemas: uses_schemas.then(|| state.schema_decoder.clone()) }
    }

    /// Returns whether a record stays undecoded because the cluster has no schemas.
    pub(crate) fn lacks_registry_for(&self, record: &RecordRef<'_>) -> bool {
        let names_schema = |bytes: Option<&[u8]>, header| {
            bytes.is_some_and(|bytes| Frame::parse(bytes, last_header(record, header)).is_some())
        };
        self.schemas.as_ref().is_some_and(|decoder| !decoder.has_source())
            && (names_schema(record.key, KEY_HEADER) || names_schema(record.value, VALUE_HEADER))
    }

    /// Decodes the pages of a response, in order. `bounds` apply to the whole response, and
    /// `page_records_max` to each page. The decoded text is charged to `budget`.
    pub(crate) fn decode<'a>(
        &self,
        pages: impl IntoIterator<Item = (&'a TopicName, &'a Fetched)>,
        bounds: PageBounds,
        page_records_max: u64,
        budget: &Budget,
    ) -> Decoding {
        let value_as_json = self.mode == Some(Decode::Json);
        let plain = || Either::Left(ready(Ok(Decoded { value_as_json, ..Decoded::default() })));
        let Some(decoder) = self.schemas.as_ref().filter(|it| it.has_source()) else {
            return plain();
        };
        let (topics, fetched): (Vec<TopicName>, Vec<Fetched>) =
            pages.into_iter().map(|(topic, page)| (topic.clone(), page.clone())).unzip();
        if fetched.iter().all(|page| page.batches.is_empty()) {
            return plain();
        }
        let start = |(topic, page): (TopicName, &Fetched)| SchemaPage {
            topic,
            fields: BTreeMap::new(),
            end: i64::try_from(page.from).unwrap_or(i64::MAX),
            records: 0,
        };
        let job = Job {
            source: decoder.source(),
            is_rest_proxy: self.mode == Some(Decode::RestProxy),
            pages: topics.into_iter().zip(&fetched).map(start).collect(),
            fetched,
            bounds,
            page_records_max,
            schemas: HashMap::new(),
            reservation: budget.reservation(),
            records: 0,
            bytes: 0,
            time_left: RESPONSE_TIME_MAX,
        };
        Either::Right(decoder.clone().run(job).boxed())
    }
}

impl Job {
    /// Continues decoding where it stopped. The time since `started` counts against the response's
    /// time.
    fn decode_pages(&mut self, started: Instant) -> Result<(), Stop> {
        let fetched = std::mem::take(&mut self.fetched);
        let mut pages = std::mem::take(&mut self.pages);
        let deadline = started + self.time_left;
        let mut pairs = fetched.iter().zip(&mut pages);
        let result =
            pairs.try_for_each(|(fetched, page)| self.decode_page(fetched, page, deadline));
        (self.fetched, self.pages) = (fetched, pages);
        result
    }

    fn decode_page(
        &mut self,
        fetched: &Fetched,
        page: &mut SchemaPage,
        deadline: Instant,
    ) -> Result<(), Stop> {
        // Rendering reaches an unreadable batch at the same point, and reports it.
        'batches: for batch in &fetched.batches {
            if batch.next_offset() <= page.end {
                continue;
            }
            if batch.record_count() > 0 && page.records >= self.page_records_max {
                return Ok(());
            }
            if batch.record_count() > 0 && self.records >= self.bounds.records_max.max(1) {
                return Err(Stop::Full);
            }
            let bytes_max = self.bounds.decompressed_bytes_max;
            let budget = self.reservation.budget();
            let (records, _reservation) = match decompress::records(batch, bytes_max, budget) {
                Ok(decompressed) => decompressed,
                Err(RecordDecodeError::Busy(busy)) => return Err(Stop::Busy(busy)),
                Err(RecordDecodeError::Batch(_)) => break,
            };
            for record in records.iter_from(page.end) {
                let Ok(record) = record else { break 'batches };
                if page.records >= self.page_records_max {
                    return Ok(());
                }
                let is_full = self.records >= self.bounds.records_max
                    || self.bytes >= self.bounds.page_bytes_max.min(RESPONSE_BYTES_MAX)
                    || Instant::now() >= deadline;
                if is_full && self.records > 0 {
                    return Err(Stop::Full);
                }
                self.decode_record(&record, page)?;
            }
        }
        page.end = i64::MAX;
        Ok(())
    }

    fn decode_record(&mut self, record: &RecordRef<'_>, page: &mut SchemaPage) -> Result<(), Stop> {
        let key = self.decode_field(&page.topic, record, record.key_bytes(), KEY_HEADER)?;
        let value = self.decode_field(&page.topic, record, record.value_bytes(), VALUE_HEADER)?;
        if key.is_some() || value.is_some() {
            let sizes =
                key.iter().chain(&value).map(|field| FIELD_OVERHEAD_BYTES + field.text_bytes());
            self.bytes += sizes.sum::<usize>();
            self.reservation.grow_to(self.bytes).map_err(Stop::Busy)?;
            page.fields.insert(record.offset, [key, value]);
        }
        page.end = record.offset.saturating_add(1);
        page.records += 1;
        self.records += 1;
        Ok(())
    }

    /// Decodes a key or value. Returns `None` if it is null or not in the wire format.
    fn decode_field(
        &self,
        topic: &TopicName,
        record: &RecordRef<'_>,
        bytes: Option<Bytes>,
        header: &str,
    ) -> Result<Option<DecodedField>, Stop> {
        let Some(bytes) = bytes else { return Ok(None) };
        let field = if header == KEY_HEADER { "key" } else { "value" };
        let header = last_header(record, header);
        let Some(frame) = Frame::parse(&bytes, header) else { return Ok(None) };
        let known = match self.source.check_context(topic, field, frame.id) {
            Ok(()) => self.schemas.get(&frame.id).cloned().or_else(|| self.source.get(&frame)),
            Err(error) => Some(Err(error)),
        };
        let lookup =
            known.ok_or_else(|| Stop::Missing(bytes.clone(), header.map(<[u8]>::to_vec)))?;
        let message = lookup.as_ref().ok().and_then(|schema| schema.message_name(&frame));
        let decode = if self.is_rest_proxy { Schema::decode_rest_proxy } else { Schema::decode };
        let json = lookup.and_then(|schema| Ok((schema.format(), decode(&schema, &frame)?)));
        Ok(Some(DecodedField { id: frame.id, message, json }))
    }
}

fn last_header<'a>(record: &RecordRef<'a>, name: &str) -> Option<&'a [u8]> {
    record.headers().filter(|(other, _)| other == name).last()?.1
}

impl Decoded {
    /// Returns the result for the page at this position of the list that was decoded.
    pub(crate) fn page(&self, index: usize) -> DecodedPage<'_> {
        DecodedPage { value_as_json: self.value_as_json, page: self.pages.get(index) }
    }
}

impl<'a> DecodedPage<'a> {
    /// Renders the decoded records of `fetched`, as [`fill_page`](super::fill_page) does.
    pub(crate) fn fill(
        self,
        buf: &mut ResponseBuffer,
        fetched: &Fetched,
        bounds: PageBounds,
        mut render: impl FnMut(&mut BytesMut, &RecordRef<'_>, Decodings<'a>, u64),
    ) -> Result<PageEnd, Error> {
        let end = self.page.map(|page| page.end);
        fill_page_before(buf, fetched, bounds, end, |buf, record, index| {
            render(buf, record, self.decodings(record.offset).unwrap_or_default(), index);
        })
    }

    /// Returns how to render the record at `offset`, or `None` if decoding ended before it.
    pub(crate) fn decodings(self, offset: i64) -> Option<Decodings<'a>> {
        let fields = self.page.and_then(|page| page.fields.get(&offset));
        let (key, value) =
            fields.map_or((None, None), |[key, value]| (key.as_ref(), value.as_ref()));
        let is_decoded = self.page.is_none_or(|page| offset < page.end);
        is_decoded.then_some(Decodings { value_as_json: self.value_as_json, key, value })
    }
}

impl<'a> From<Decodings<'a>> for DecodedText<'a> {
    fn from(Decodings { key, value, .. }: Decodings<'a>) -> Self {
        let text =
            |field: &'a DecodedField| field.json.as_ref().ok().map(|(_, json)| json.as_str());
        let has_failed = key.into_iter().chain(value).any(|field| field.json.is_err());
        Self { key: key.and_then(text), value: value.and_then(text), has_failed }
    }
}
