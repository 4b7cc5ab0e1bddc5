//! Builds the dead letter of a record.

use super::reader::LogRecord;
use protocol::TopicPartition;
use protocol::batch::{BatchBuilder, Compression, DELIVER_AT_HEADER, RecordBatch, RecordRef};
use server_core::config::DECOMPRESSED_BATCH_BYTES_MAX;
use server_core::metadata::settings::BATCH_BYTES_MAX;
use server_core::producers::ProducerId;
use server_core::queue::DyingRecord;

/// The prefix of the headers that describe the failure (KIP-1191).
pub(super) const HEADER_PREFIX: &str = "__dlq.errors.";
/// The headers that name a record's origin, without their prefix.
const ORIGIN_HEADERS: [&str; 4] = ["topic", "partition", "offset", "group"];
/// The maximum number of headers that are copied. It bounds the memory that their list takes.
const HEADERS_MAX: usize = 1 << 20;

/// Why a dead letter lacks the key, value and headers of its record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Omission {
    /// The queue is configured not to copy them.
    Disabled,
    /// Compaction, retention or a trim has removed the record.
    Removed,
    TooLarge,
}

impl Omission {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Disabled => "disabled",
            Self::Removed => "removed",
            Self::TooLarge => "too large",
        }
    }
}

/// A dead letter before it is encoded.
#[derive(Clone)]
pub(super) struct Letter {
    pub queue: String,
    pub partition: TopicPartition,
    pub(super) dying: DyingRecord,
    /// The same for each attempt to write this letter, so that it is stored once.
    pub(super) idempotency_key: String,
    pub timestamp: i64,
    pub record: Result<LogRecord, Omission>,
}

impl Letter {
    /// Returns the key that chooses the letter's partition.
    pub(super) fn partition_key(&self) -> &[u8] {
        let key = self.record.as_ref().ok().and_then(|it| it.record.key());
        key.unwrap_or(self.idempotency_key.as_bytes())
    }

    /// Encodes the letter, or returns `None` if no batch can hold it. This may take long for a
    /// large record.
    pub(super) fn encode(&self) -> Option<RecordBatch> {
        let record = self.record.as_ref().ok();
        let decoded = record.map(|it| it.record.decode());
        let own: Vec<_> =
            decoded.iter().flat_map(RecordRef::headers).take(HEADERS_MAX + 1).collect();
        if own.len() > HEADERS_MAX {
            return None;
        }
        let mut headers: Vec<_> = own.iter().map(|(name, value)| (&**name, *value)).collect();
        // A record that is a dead letter already keeps its first origin.
        let has_header = |wanted: &&str| {
            headers.iter().any(|(name, _)| name.strip_prefix(HEADER_PREFIX) == Some(*wanted))
        };
        let has_origin = ORIGIN_HEADERS.iter().all(has_header);
        headers.retain(|(name, _)| {
            let suffix = name.strip_prefix(HEADER_PREFIX);
            suffix.is_none_or(|it| has_origin && ORIGIN_HEADERS.contains(&it))
        });
        // Drop a delivery time in the future, so that a job that ran early is not delayed in a
        // queue that reads the dead letters.
        if record.is_some_and(|it| it.arrival().due_ms > Some(self.timestamp)) {
            headers.retain(|(name, _)| *name != DELIVER_AT_HEADER);
        }
        let causes = self.cause_headers(has_origin);
        headers.extend(causes.iter().map(|(name, value)| (name.as_str(), Some(value.as_bytes()))));

        let (key, value) = decoded.map_or_default(|it| (it.key, it.value));
        let mut batch = BatchBuilder::default();
        batch.push(self.timestamp, key, value, headers.iter().copied());
        if batch.len_bytes() > DECOMPRESSED_BATCH_BYTES_MAX {
            return None;
        }
        let is_oversized = u64::try_from(batch.len_bytes()).unwrap_or(u64::MAX) > BATCH_BYTES_MAX;
        let mut compression = record.map_or(Compression::None, |it| it.batch.compression());
        if is_oversized && compression == Compression::None {
            compression = Compression::Zstd;
        }
        let producer = ProducerId::one_shot(self.idempotency_key.as_bytes());
        Some(batch.producer(producer.get(), 0, 0).finish(compression))
    }

    fn cause_headers(&self, has_origin: bool) -> Vec<(String, String)> {
        let position = [
            self.partition.topic.to_string(),
            self.partition.partition.to_string(),
            self.dying.offset.to_string(),
            self.queue.clone(),
        ];
        let infix = if has_origin { "last." } else { "" };
        let names = ORIGIN_HEADERS.iter().map(|name| format!("{HEADER_PREFIX}{infix}{name}"));
        let mut headers: Vec<_> = names.zip(position).collect();
        headers.push((format!("{HEADER_PREFIX}delivery.count"), self.dying.deliveries.to_string()));
        headers.push((format!("{HEADER_PREFIX}message"), self.dying.cause.to_string()));
        if let Err(omission @ (Omission::Removed | Omission::TooLarge)) = self.record {
            headers.push((format!("{HEADER_PREFIX}record.omitted"), omission.as_str().to_owned()));
        }
        headers
    }
}
