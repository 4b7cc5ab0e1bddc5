//! `--decode`: prints keys and values that were written with a schema registry as JSON.
//!
//! The nodes decode, so the command needs neither the registry's address nor its credentials. A
//! search returns its matches decoded. When a consumed record in the wire format is about to be
//! printed, the page that starts with it is read again with `decode=schema`.

use cli::failure::Failure;
use cli::output::Output;
use cli::record::{PrintableRecord, RecordAsJson};
use client::{Call, Client, Error, Search};
use protocol::{PartitionId, TopicName, TopicPartition};
use schema::{Frame, KEY_HEADER, SchemaId, VALUE_HEADER};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;

/// The number of records in the first page, which suits a command that prints only a few.
const PAGE_RECORDS_MIN: u64 = 4;
/// The factor by which pages grow while a partition is read in sequence.
const PAGE_GROWTH: u64 = 8;
const PAGE_RECORDS_MAX: u64 = 4096;
/// The total size of the kept pages, above which they are dropped.
const PAGES_BYTES_MAX: usize = 64 << 20;

const NO_SCHEMAS: &str = "the cluster has no schemas; if they are in an external registry, start every node with --schema-registry URL";
const REMOVED: &str = "the record was removed from the log before it was decoded";

/// Asks the nodes for the decoded form of records.
pub(super) struct Decoder {
    client: Client,
    /// The last page of each partition.
    pages: BTreeMap<TopicPartition, KeptPage>,
}

struct KeptPage {
    start: i64,
    page: Page,
    records_max: u64,
    bytes: usize,
}

#[derive(Deserialize)]
struct Page {
    records: Vec<PageRecord>,
    next_offset: i64,
}

#[derive(Deserialize)]
struct PageRecord {
    offset: i64,
    key_schema: Option<Decoding>,
    value_schema: Option<Decoding>,
}

/// The `key_schema` or `value_schema` field of the HTTP API.
#[derive(Clone, Serialize, Deserialize)]
struct Decoding {
    id: SchemaId,
    #[serde(skip_serializing_if = "Option::is_none")]
    format: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    decoded: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

/// A record whose key and value read as their JSON if they were decoded.
pub(super) struct DecodedRecord<'a, R> {
    record: &'a R,
    key: Option<Decoding>,
    value: Option<Decoding>,
}

/// Keeps a JSON `null` apart from an absent field.
fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::deserialize(field).map(Some)
}

impl KeptPage {
    /// Returns whether `offset` is at most one page's length after the page. Transaction markers,
    /// compaction and records without a schema leave gaps in a partition that is read in sequence.
    fn is_followed_by(&self, offset: i64) -> bool {
        let end = self.page.next_offset;
        (0..=end - self.start).contains(&(offset - end))
    }
}

impl Decoder {
    pub(super) fn new(client: &Client) -> Self {
        Self { client: client.clone(), pages: BTreeMap::new() }
    }

    /// Decodes the key and the value of a record. Fails only if the record cannot be read again.
    pub(super) async fn decode<'a, R: PrintableRecord>(
        &mut self,
        record: &'a R,
    ) -> Result<DecodedRecord<'a, R>, Failure> {
        if schema_ids(record) == [None, None] {
            return Ok(DecodedRecord { record, key: None, value: None });
        }
        let at = TopicPartition::new(record.topic().clone(), record.partition());
        Ok(match self.find(at, record.offset()).await? {
            Some(PageRecord { key_schema, value_schema, .. }) => {
                DecodedRecord::new(record, key_schema.clone(), value_schema.clone(), NO_SCHEMAS)
            }
            None => DecodedRecord::new(record, None, None, REMOVED),
        })
    }

    /// Returns the record at `offset` from the partition's page, after reading a new page if
    /// necessary.
    async fn find(
        &mut self,
        at: TopicPartition,
        offset: i64,
    ) -> Result<Option<&PageRecord>, Failure> {
        let last = self.pages.get(&at);
        if !last.is_some_and(|last| (last.start..last.page.next_offset).contains(&offset)) {
            let in_sequence = last.filter(|last| last.is_followed_by(offset));
            let records_max =
                in_sequence.map_or(PAGE_RECORDS_MIN, |last| last.records_max * PAGE_GROWTH);
            let Some(page) = self.read(&at, offset, records_max.min(PAGE_RECORDS_MAX)).await?
            else {
                return Ok(None);
            };
            if self.pages.values().map(|kept| kept.bytes).sum::<usize>() > PAGES_BYTES_MAX {
                self.pages.clear();
            }
            self.pages.insert(at.clone(), page);
        }
        let records = self.pages.get(&at).map_or(&[][..], |kept| &kept.page.records);
        let index = records.binary_search_by_key(&offset, |record| record.offset).ok();
        Ok(index.and_then(|index| records.get(index)))
    }

    /// Reads a decoded page. Returns `None` if the log no longer contains `start`.
    async fn read(
        &self,
        TopicPartition { topic, partition }: &TopicPartition,
        start: i64,
        records_max: u64,
    ) -> Result<Option<KeptPage>, Failure> {
        // Read uncommitted, so that the page has every record that the consumer got under its own
        // isolation level.
        let options = "read=linearizable&isolation=uncommitted&decode=schema";
        let query = format!("offset={start}&max_records={records_max}&{options}");
        let call = Call::get(format!("/v1/topics/{topic}/partitions/{partition}/records?{query}"));
        match self.client.call(&call).await {
            Ok(response) => {
                let page = response.json()?;
                let bytes = response.body().len();
                Ok(Some(KeptPage { start, page, records_max, bytes }))
            }
            Err(error) if error.is_out_of_range() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

/// Returns the schemas that the key and the value name.
fn schema_ids(record: &impl PrintableRecord) -> [Option<SchemaId>; 2] {
    [(record.key(), KEY_HEADER), (record.value(), VALUE_HEADER)].map(|(bytes, header)| {
        let header = record.headers().filter(|(name, _)| name == header).last();
        Frame::parse(bytes?, header.and_then(|(_, value)| value)).map(|frame| frame.id)
    })
}

impl<'a, R: PrintableRecord> DecodedRecord<'a, R> {
    /// A key or value that names a schema, but that the node has not decoded, fails with `reason`.
    fn new(record: &'a R, key: Option<Decoding>, value: Option<Decoding>, reason: &str) -> Self {
        let [key_id, value_id] = schema_ids(record);
        let failed = |id| Decoding {
            id,
            format: None,
            message: None,
            decoded: None,
            error: Some(reason.to_owned()),
        };
        let key = key.or_else(|| key_id.map(failed));
        let value = value.or_else(|| value_id.map(failed));
        Self { record, key, value }
    }

    /// Returns the decoded form of `record`, which is the last match of `search`.
    pub(super) fn of_match(record: &'a R, search: &Search) -> Result<Self, Error> {
        let parse = |json: Option<&RawValue>| {
            let parsed = json.map(|json| serde_json::from_str::<Decoding>(json.get())).transpose();
            parsed.map_err(|error| Error::Unreadable(format!("search response: {error}")))
        };
        let key = parse(search.key_schema())?;
        let value = parse(search.value_schema())?;
        Ok(Self::new(record, key, value, NO_SCHEMAS))
    }

    /// Prints the original record as JSON, with `key_schema` and `value_schema` added.
    pub(super) fn print_json(&self, output: &mut Output) -> io::Result<()> {
        #[derive(Serialize)]
        struct Line<'b, T> {
            #[serde(flatten)]
            record: T,
            #[serde(skip_serializing_if = "Option::is_none")]
            key_schema: Option<&'b Decoding>,
            #[serde(skip_serializing_if = "Option::is_none")]
            value_schema: Option<&'b Decoding>,
        }
        let key_schema = self.key.as_ref();
        let value_schema = self.value.as_ref();
        output.json(&Line { record: RecordAsJson(self.record), key_schema, value_schema })
    }

    /// Writes the reason for each key or value that is shown as bytes to standard error.
    pub(super) fn warn_of_failures(&self, output: &mut Output) -> io::Result<()> {
        for (name, decoding) in [("key", &self.key), ("value", &self.value)] {
            let Some(Decoding { id, error: Some(reason), .. }) = decoding else { continue };
            let topic = self.topic();
            let partition = self.partition();
            let offset = self.offset();
            // On a terminal, the warning must follow the records before it.
            output.flush()?;
            output.warn(format!(
                "{topic} partition {partition} offset {offset}: the {name} (schema {id}) is shown as bytes: {reason}"
            ));
        }
        Ok(())
    }
}

fn json_bytes(decoding: Option<&Decoding>) -> Option<&[u8]> {
    Some(decoding?.decoded.as_ref()?.get().as_bytes())
}

impl<R: PrintableRecord> PrintableRecord for DecodedRecord<'_, R> {
    fn topic(&self) -> &TopicName {
        self.record.topic()
    }

    fn partition(&self) -> PartitionId {
        self.record.partition()
    }

    fn offset(&self) -> i64 {
        self.record.offset()
    }

    fn timestamp(&self) -> i64 {
        self.record.timestamp()
    }

    fn key(&self) -> Option<&[u8]> {
        json_bytes(self.key.as_ref()).or(self.record.key())
    }

    fn value(&self) -> Option<&[u8]> {
        json_bytes(self.value.as_ref()).or(self.record.value())
    }

    fn headers(&self) -> impl Iterator<Item = (Cow<'_, str>, Option<&[u8]>)> {
        self.record.headers()
    }
}
