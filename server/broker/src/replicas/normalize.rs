//! Validates a batch before the leader appends it, and converts it according to the topic's
//! settings.
//!
//! | setting | the batch |
//! |---|---|
//! | `cleanup.policy` with `compact` | is rejected if a record has no key |
//! | `compression.type` other than its codec | is recompressed |
//! | `message.timestamp.type=LogAppendTime` | gets the leader's timestamp |
//! | `message.timestamp.before.max.ms`, `…after.max.ms` | is rejected if a record's timestamp is out of bounds |
//! | `retention.ms` | is rejected if a queue would lose a record before its delivery time |
//!
//! These settings cause a batch to be decompressed only if they need its individual records.
//! Usually only the largest timestamp is checked. It is in the batch header, and retention uses it
//! too.

use super::Replicas;
use super::decoding::{INLINE_DECODE_BYTES_MAX, decode_on_thread, invalid_batch, visit_records};
use bytes::Bytes;
use memchr::memmem::Finder;
use protocol::batch::DELIVER_AT_HEADER;
use protocol::batch::{BatchError, Compression, RecordBatch, RecordRef};
use raft::GroupId;
use server_core::config::DECOMPRESSED_BATCH_BYTES_MAX;
use server_core::error::{Error, ErrorKind};
use server_core::memory::decompression;
use server_core::metadata::settings::{TimestampBounds, TimestampType};
use server_core::metadata::{Settings, Topic};
use server_core::queue::DeliveryTimeBounds;
use std::sync::LazyLock;

/// The maximum number of invalid records that a response reports for one batch.
const INVALID_RECORDS_MAX: usize = 1000;
/// A compressed batch within these two sizes takes less time to validate than to pass to a blocking
/// thread.
const INLINE_COMPRESSED_BYTES_MAX: usize = 2 << 10;
const INLINE_DECOMPRESSED_BYTES_MAX: usize = 16 << 10;

/// The requirements that a topic's settings place on a batch.
#[derive(Debug, Clone, Copy)]
struct BatchRequirements {
    requires_keys: bool,
    codec: Compression,
    /// The limit for each record, which applies only if the batch is compressed.
    record_bytes_max: Option<u64>,
    /// The timestamp bounds and the current time. Every record is checked only if there is a lower
    /// bound.
    timestamp_bounds: Option<(TimestampBounds, i64)>,
}

impl BatchRequirements {
    fn new(settings: &Settings, codec: Compression, now_ms: i64) -> Self {
        let stored_codec = settings.compression().unwrap_or(codec);
        let is_compressed = codec != Compression::None || stored_codec != Compression::None;
        Self {
            requires_keys: settings.cleaning().is_some(),
            codec: stored_codec,
            record_bytes_max: settings.decompressed_record_bytes_max().filter(|_| is_compressed),
            timestamp_bounds: match settings.timestamp_type() {
                TimestampType::CreateTime => Some((settings.timestamp_bounds(), now_ms)),
                TimestampType::LogAppendTime => None,
            },
        }
    }

    /// Checks the record at `index` in a batch for the partition `name`.
    fn check(&self, name: &str, index: usize, record: &RecordRef<'_>) -> Result<(), Error> {
        if self.requires_keys && record.key.is_none() {
            return Err(missing_key(name, index));
        }
        let bytes = record.encoded_fields().len();
        if let Some(max) = self.record_bytes_max
            && u64::try_from(bytes).is_ok_and(|bytes| bytes > max)
        {
            let message = format!(
                "{name}: record {index} has {bytes} bytes without compression; \
                 max.decompressed.message.bytes is {max}"
            );
            return Err(Error::new(ErrorKind::InvalidRecord, message));
        }
        match self.timestamp_bounds.filter(|(bounds, now)| !bounds.allow(record.timestamp, *now)) {
            Some((bounds, _)) => Err(timestamp_out_of_range(name, record.timestamp, bounds)),
            None => Ok(()),
        }
    }

    fn checks_each_record(&self) -> bool {
        self.requires_keys || self.record_bytes_max.is_some() || self.checks_each_timestamp()
    }

    fn checks_each_timestamp(&self) -> bool {
        self.timestamp_bounds.is_some_and(|(bounds, _)| bounds.before < TimestampBounds::ANY_BEFORE)
    }
}

/// Validates a batch from a client or another broker, including each of its records.
pub(super) async fn validate_batch(
    name: &str,
    bytes: Bytes,
    in_transaction: bool,
    decompressed_bytes_max: usize,
) -> Result<RecordBatch, Error> {
    let check = if in_transaction { RecordBatch::check_transactional } else { RecordBatch::check };
    if bytes.len() <= INLINE_DECODE_BYTES_MAX {
        let batch = check(bytes.clone()).map_err(|error| invalid_batch(name, &error))?;
        if batch.compression() == Compression::None {
            return Ok(batch);
        }
        if bytes.len() <= INLINE_COMPRESSED_BYTES_MAX {
            match batch.validated(INLINE_DECOMPRESSED_BYTES_MAX) {
                Err(BatchError::TooLarge(_)) => {}
                result => return result.map_err(|error| invalid_batch(name, &error)),
            }
        }
    }

    let name = name.to_owned();
    let validation = decode_on_thread(move || {
        let batch = check(bytes).and_then(|batch| match batch.compression() {
            Compression::None => Ok(batch),
            Compression::Gzip | Compression::Snappy | Compression::Lz4 | Compression::Zstd => {
                decompression::run(&batch, decompressed_bytes_max, |limit| {
                    batch.clone().validated(limit)
                })
            }
        });
        batch.map_err(|error| invalid_batch(&name, &error))
    });
    validation.await?
}

/// Validates batches of another log, including each of their records, and strips their producer
/// IDs.
pub(super) async fn validate_copies(
    name: &str,
    batches: Vec<RecordBatch>,
    check: fn(RecordBatch, usize) -> Result<RecordBatch, BatchError>,
) -> Result<Vec<RecordBatch>, Error> {
    let name = name.to_owned();
    let validated = decode_on_thread(move || {
        let validated = batches.iter().map(|batch| {
            decompression::run(batch, DECOMPRESSED_BATCH_BYTES_MAX, |limit| {
                check(batch.clone(), limit)
            })
        });
        validated.collect::<Result<_, _>>().map_err(|error| invalid_batch(&name, &error))
    });
    validated.await?
}

/// Checks the timestamp of a record against the settings of the topic `name`.
pub(super) fn check_timestamp(
    name: &str,
    timestamp: i64,
    settings: &Settings,
    now_ms: i64,
) -> Result<(), Error> {
    let bounds = settings.timestamp_bounds();
    if settings.timestamp_type() == TimestampType::LogAppendTime || bounds.allow(timestamp, now_ms)
    {
        return Ok(());
    }
    Err(timestamp_out_of_range(name, timestamp, bounds))
}

/// Checks a batch against the topic's settings, and returns it as it will be appended to partition
/// `name`.
pub(super) async fn normalize_batch(
    name: &str,
    batch: RecordBatch,
    settings: &Settings,
    now_ms: i64,
) -> Result<RecordBatch, Error> {
    let codec = batch.compression();
    let required = BatchRequirements::new(settings, codec, now_ms);
    if let Some((bounds, _)) =
        required.timestamp_bounds.filter(|(b, now)| !b.allow(batch.max_timestamp(), *now))
    {
        return Err(timestamp_out_of_range(name, batch.max_timestamp(), bounds));
    }
    let is_plain = codec == Compression::None && batch.bytes().len() <= INLINE_DECODE_BYTES_MAX;
    let needs_records = required.checks_each_record();
    let batch = if required.codec == codec && (!needs_records || is_plain) {
        conform(name, batch, required)?
    } else {
        let name = name.to_owned();
        let conforming = decode_on_thread(move || conform(&name, batch, required));
        conforming.await??
    };
    Ok(match settings.timestamp_type() {
        TimestampType::CreateTime => batch,
        TimestampType::LogAppendTime => batch.with_log_append_time(now_ms),
    })
}

impl Replicas {
    /// Returns whether the delivery times in a batch have to be checked. A compressed batch would
    /// have to be decompressed once more, so it is checked only if a queue reads its topic.
    pub(super) fn may_be_scheduled(&self, topic: &Topic, batch: &RecordBatch) -> bool {
        static HEADER_NAME: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(DELIVER_AT_HEADER));
        if batch.compression() == Compression::None {
            return HEADER_NAME.find(batch.bytes()).is_some();
        }
        self.has_queue(topic)
    }

    fn has_queue(&self, topic: &Topic) -> bool {
        self.router.image().queues().any(|queue| queue.topics.contains_key(&topic.id))
    }

    fn delivery_time_bounds(&self, topic: Option<&Topic>) -> DeliveryTimeBounds {
        let queued = topic.filter(|topic| self.has_queue(topic));
        let retention_ms = queued.and_then(|topic| topic.settings.chosen_retention().ms);
        DeliveryTimeBounds { now_ms: self.now_ms(), retention_ms }
    }

    /// Rejects a batch with a delivery time that no queue could keep.
    pub(super) async fn check_delivery_times(
        &self,
        name: &str,
        topic: &Topic,
        batch: RecordBatch,
    ) -> Result<(), Error> {
        let bounds = self.delivery_time_bounds(Some(topic));
        let partition = name.to_owned();
        let check = move |index, record: &RecordRef<'_>| bounds.check(&partition, index, record);
        visit_records(name, batch, check).await
    }

    /// Returns the index and the error of each record that made a partition reject `batch` with
    /// `error` (KIP-467).
    ///
    /// The result is empty if the error is not about individual records. The batch is decoded a
    /// second time here, so that accepted batches incur no extra cost.
    pub async fn invalid_records(
        &self,
        group: GroupId,
        settings: &Settings,
        batch: Bytes,
        error: &Error,
    ) -> Vec<(usize, Error)> {
        if !matches!(error.kind, ErrorKind::InvalidRecord | ErrorKind::InvalidTimestamp) {
            return Vec::new();
        }
        let Ok(batch) = RecordBatch::stored(batch) else { return Vec::new() };
        let required = BatchRequirements::new(settings, batch.compression(), self.now_ms());
        let bounds = self.delivery_time_bounds(
            self.router.image().group(group).map(|(_, _, topic, _)| &**topic),
        );
        let name = self.router.name_of(group);
        let mut schema_ids = self.schema_id_check(group, self.cached_catalog());
        let invalid = decode_on_thread(move || {
            let Ok(records) = decompression::decode(&batch) else { return Vec::new() };
            let numbered = records.iter().map_while(Result::ok).enumerate();
            numbered
                .filter_map(|(index, record)| {
                    let checked = required
                        .check(&name, index, &record)
                        .and(bounds.check(&name, index, &record))
                        .and(schema_ids.check(index, &record));
                    Some((index, checked.err()?))
                })
                .take(INVALID_RECORDS_MAX)
                .collect()
        });
        invalid.await.unwrap_or_default()
    }
}

fn conform(
    name: &str,
    batch: RecordBatch,
    required: BatchRequirements,
) -> Result<RecordBatch, Error> {
    let to_error = |error: BatchError| invalid_batch(name, &error);
    if required.checks_each_record() {
        let records = decompression::decode(&batch).map_err(to_error)?;
        for (index, record) in records.iter().enumerate() {
            required.check(name, index, &record.map_err(to_error)?)?;
        }
    }
    if required.codec == batch.compression() {
        return Ok(batch);
    }
    let recompress = |limit| batch.clone().recompress(required.codec, limit);
    decompression::run(&batch, DECOMPRESSED_BATCH_BYTES_MAX, recompress).map_err(to_error)
}

fn timestamp_out_of_range(name: &str, timestamp: i64, bounds: TimestampBounds) -> Error {
    let TimestampBounds { before, after } = bounds;
    let message = format!(
        "{name}: timestamp {timestamp} ms is too far from the broker's clock: at most {after} ms later \
         (message.timestamp.after.max.ms) and {before} ms earlier (message.timestamp.before.max.ms) are allowed"
    );
    Error::new(ErrorKind::InvalidTimestamp, message)
}

/// Returns the error for a record without a key in a compacted topic. Compaction could never remove
/// such a record.
pub(super) fn missing_key(name: &str, index: usize) -> Error {
    let message = format!("{name} is compacted: record {index} has no key");
    Error::new(ErrorKind::InvalidRecord, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::Timestamp;
    use protocol::batch::Record;
    use std::collections::BTreeMap;

    fn batch(keys: &[Option<&str>], codec: Compression) -> RecordBatch {
        let record = |key: Option<&str>| Record {
            timestamp: 5,
            key: key.map(|key| key.to_owned().into()),
            value: Some("value".repeat(50).into()),
            headers: Vec::new(),
        };
        RecordBatch::build(&keys.iter().copied().map(record).collect::<Vec<_>>(), codec)
    }

    fn settings(name: &str, value: &str) -> Settings {
        Settings::of(BTreeMap::from([(name.to_owned(), value.to_owned())]))
    }

    async fn normalize_now(batch: RecordBatch, settings: &Settings) -> Result<RecordBatch, Error> {
        normalize_batch("t-0", batch, settings, Timestamp::now().as_millisecond()).await
    }

    #[tokio::test]
    async fn batch_is_unchanged_under_default_settings() {
        for codec in Compression::ALL {
            let batch = batch(&[None], codec);
            let output = normalize_now(batch.clone(), &Settings::default()).await.unwrap();
            assert_eq!(output, batch);
        }
    }

    #[tokio::test]
    async fn keyless_record_is_rejected_on_a_compacted_topic() {
        for (policy, codec) in
            [("compact", Compression::None), ("compact,delete", Compression::Lz4)]
        {
            let settings = settings("cleanup.policy", policy);
            let keyed = batch(&[Some("a"), Some("")], codec);
            assert_eq!(normalize_now(keyed.clone(), &settings).await, Ok(keyed));
            let unkeyed = batch(&[Some("a"), None], codec);
            let error = normalize_now(unkeyed, &settings).await.unwrap_err();
            assert_eq!(error.kind, ErrorKind::InvalidRecord);
            assert!(error.message.contains("record 1") && error.message.contains("t-0"), "{error}");
        }
    }

    #[tokio::test]
    async fn batch_is_recompressed_with_the_topic_codec() {
        for (name, expected) in [("uncompressed", Compression::None), ("zstd", Compression::Zstd)] {
            for codec in Compression::ALL {
                let batch = batch(&[Some("a"), None], codec);
                let settings = settings("compression.type", name);
                let output = normalize_now(batch.clone(), &settings).await.unwrap();
                assert_eq!(output.compression(), expected);
                assert_eq!(output.records(1 << 20), batch.records(1 << 20));
                assert_eq!(RecordBatch::check(output.bytes().clone()), Ok(output));
            }
        }
    }

    #[tokio::test]
    async fn log_append_time_is_the_time_of_every_record() {
        let before = Timestamp::now().as_millisecond();
        let settings = settings("message.timestamp.type", "LogAppendTime");
        for codec in Compression::ALL {
            let output = normalize_now(batch(&[Some("a"), None], codec), &settings).await.unwrap();
            let records = output.records(1 << 20).unwrap();
            let time = output.max_timestamp();
            assert!(time >= before, "{time} is not before {before}");
            assert!(records.iter().all(|record| record.timestamp == time), "{codec}");
            assert_eq!(RecordBatch::split_stored(output.bytes().clone()), Ok(vec![output]));
        }
    }

    #[tokio::test]
    async fn record_with_an_out_of_range_timestamp_is_rejected() {
        let now = Timestamp::now().as_millisecond();
        let batch_with = |times: &[i64], codec| {
            let record = |timestamp: &i64| Record { timestamp: *timestamp, ..Record::default() };
            RecordBatch::build(&times.iter().map(record).collect::<Vec<_>>(), codec)
        };
        let strict = settings("message.timestamp.before.max.ms", "60000");
        for codec in Compression::ALL {
            let old = batch_with(&[now, now - 90_000, now], codec);
            assert!(normalize_now(old.clone(), &Settings::default()).await.is_ok(), "{codec}");
            let ahead = batch_with(&[now, now * 1000], codec);
            for (batch, settings) in [(old, &strict), (ahead, &Settings::default())] {
                let error = normalize_now(batch, settings).await.unwrap_err();
                assert_eq!(error.kind, ErrorKind::InvalidTimestamp, "{codec}");
                assert!(error.message.contains("message.timestamp.after.max.ms"), "{error}");
            }
            let stamped = settings("message.timestamp.type", "LogAppendTime");
            assert!(
                normalize_now(batch_with(&[now * 1000], codec), &stamped).await.is_ok(),
                "{codec}"
            );
        }
    }
}
