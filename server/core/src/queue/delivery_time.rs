//! The header with which a record names its delivery time.

use crate::error::{Error, ErrorKind};
use protocol::batch::DELIVER_AT_HEADER;
use protocol::batch::RecordRef;
use protocol::timestamp::{self, InvalidTime};

/// How far ahead a record can be scheduled, in milliseconds: 366 days.
pub const SCHEDULE_MS_MAX: u64 = 366 * 24 * 3_600_000;
/// The earliest delivery time, which is in 1973. Every time in seconds until the year 5138 is below
/// it.
const DUE_MS_MIN: i64 = 100_000_000_000;
/// The length beyond which a value is not parsed.
const VALUE_BYTES_MAX: usize = 64;

/// Returns the delivery time of a record in milliseconds since the Unix epoch, or why its header is
/// invalid. As in Kafka's clients, the last header of a name counts.
pub fn delivery_time(record: &RecordRef<'_>) -> Result<Option<i64>, InvalidTime> {
    let Some((_, value)) = record.headers().filter(|(name, _)| name == DELIVER_AT_HEADER).last()
    else {
        return Ok(None);
    };
    let value = value.filter(|value| value.len() <= VALUE_BYTES_MAX);
    let text = value.and_then(|value| std::str::from_utf8(value).ok());
    timestamp::parse_exact(text.ok_or(InvalidTime::NotText)?.trim()).map(Some)
}

/// The delivery times that a topic accepts.
#[derive(Debug, Clone, Copy)]
pub struct DeliveryTimeBounds {
    pub now_ms: i64,
    /// The topic's retention time, if a queue reads it. Any other topic only passes the header on.
    pub retention_ms: Option<u64>,
}

impl DeliveryTimeBounds {
    /// Checks the record at `index` in a batch for the partition `name`.
    pub fn check(self, name: &str, index: usize, record: &RecordRef<'_>) -> Result<(), Error> {
        let invalid = |reason: &str| {
            let message = format!(
                "{name}: record {index}: the delivery time ({DELIVER_AT_HEADER}) is {reason}"
            );
            Error::new(ErrorKind::InvalidRecord, message)
        };
        let due_ms = delivery_time(record).map_err(|error| invalid(&error.to_string()))?;
        let Some(due_ms) = due_ms else { return Ok(()) };
        // Zero is the usual way to write "no time".
        if due_ms < DUE_MS_MIN && due_ms != 0 {
            return Err(invalid(&format!(
                "{due_ms}, which is before 1974; give it in milliseconds since the Unix epoch, not in seconds or as a delay"
            )));
        }
        let ahead_ms = u64::try_from(due_ms.saturating_sub(self.now_ms)).unwrap_or(0);
        if ahead_ms > SCHEDULE_MS_MAX {
            return Err(invalid("more than 366 days ahead"));
        }
        match self.retention_ms.filter(|retention_ms| ahead_ms > 0 && ahead_ms >= *retention_ms) {
            Some(retention_ms) => Err(invalid(&format!(
                "{ahead_ms} ms ahead, but retention removes the record after {retention_ms} ms; raise the topic's retention.ms"
            ))),
            None => Ok(()),
        }
    }
}
