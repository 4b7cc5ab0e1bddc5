//! The builder of a producer, with its options.

use super::Producer;
use super::queue::Limits;
use super::sender::{SendSettings, TimeoutStart};
use super::window::FailurePolicy;
use crate::Security;
use crate::bootstrap::Bootstrap;
use crate::{Acks, Error};
use protocol::batch::Compression;
use protocol::partitioner::{Murmur2, Partitioner};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The maximum number of in-flight batches per partition. A partition remembers this many batches
/// of each producer.
pub const IN_FLIGHT_MAX: usize = 5;
/// The default batch size in bytes, before compression.
const BATCH_BYTES: usize = 128 * 1024;
/// The largest batch size that any topic can accept.
const BATCH_BYTES_MAX: usize = 64 * 1024 * 1024;
const LINGER: Duration = Duration::from_millis(5);
/// The default limit on the total bytes of unacknowledged records.
const BUFFER_BYTES: usize = 32 * 1024 * 1024;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const DELIVERY_TIMEOUT: Duration = Duration::from_mins(2);

/// A builder that configures and creates a [`Producer`].
#[derive(Clone)]
pub struct ProducerBuilder {
    bootstrap: Bootstrap,
    partitioner: Arc<dyn Partitioner>,
    limits: Limits,
    buffer_bytes: usize,
    in_flight: Option<usize>,
    idempotent: bool,
    send_settings: SendSettings,
}

impl ProducerBuilder {
    pub(crate) fn new(bootstrap: Bootstrap) -> Self {
        Self {
            bootstrap,
            partitioner: Arc::new(Murmur2),
            limits: Limits { batch_bytes: BATCH_BYTES, batch_records: u32::MAX, linger: LINGER },
            buffer_bytes: BUFFER_BYTES,
            in_flight: None,
            idempotent: true,
            send_settings: SendSettings {
                acks: Acks::Quorum,
                compression: Compression::None,
                in_flight_max: IN_FLIGHT_MAX,
                request_timeout: REQUEST_TIMEOUT,
                delivery_timeout: DELIVERY_TIMEOUT,
                timeout_start: TimeoutStart::FirstRecord,
                on_failure: FailurePolicy::default(),
            },
        }
    }

    /// Sets the credentials and the trusted CA certificates. By default, connections are neither
    /// encrypted nor authenticated.
    #[must_use]
    pub fn security(mut self, security: Security) -> Self {
        self.bootstrap.security = Some(security);
        self
    }

    /// Sets the partitioner for records that have a key. The default is murmur2, as in Kafka's
    /// clients. A closure that takes the key and the partition count also works as a partitioner.
    #[must_use]
    pub fn partitioner(mut self, partitioner: impl Partitioner) -> Self {
        self.partitioner = Arc::new(partitioner);
        self
    }

    /// Sets how long a batch waits for more records after its first one. The default is 5 ms.
    #[must_use]
    pub const fn linger(mut self, linger: Duration) -> Self {
        self.limits.linger = linger;
        self
    }

    /// Sets the size in bytes, before compression, at which a batch is sent. The default is
    /// 128 KiB. A larger record is sent in a batch of its own.
    #[must_use]
    pub const fn batch_bytes(mut self, bytes: usize) -> Self {
        self.limits.batch_bytes = bytes;
        self
    }

    /// Sets the number of records at which a batch is sent. By default, only its size in bytes
    /// limits a batch.
    #[must_use]
    pub const fn batch_records(mut self, records: u32) -> Self {
        self.limits.batch_records = records;
        self
    }

    /// Sets the maximum total bytes of unacknowledged records. When the buffer is full,
    /// [`Producer::send`] waits. The default is 32 MiB.
    #[must_use]
    pub const fn buffer_bytes(mut self, bytes: usize) -> Self {
        self.buffer_bytes = bytes;
        self
    }

    /// Sets the codec that batches are compressed with.
    #[must_use]
    pub const fn compression(mut self, compression: Compression) -> Self {
        self.send_settings.compression = compression;
        self
    }

    /// Enables or disables idempotence, which prevents retries from creating duplicates. It is
    /// enabled by default.
    ///
    /// Without idempotence, a batch that may have been appended is not retried, and fails with an
    /// unknown outcome.
    #[must_use]
    pub const fn idempotent(mut self, idempotent: bool) -> Self {
        self.idempotent = idempotent;
        self
    }

    /// Makes a producer that is not idempotent retry a batch whose outcome is unknown, at the risk
    /// of appending it twice. It is disabled by default, and has no effect on an idempotent
    /// producer.
    #[must_use]
    pub const fn retry_unknown(mut self, retry: bool) -> Self {
        self.send_settings.on_failure.retry_unknown = retry;
        self
    }

    /// Stops sending to a partition once one of its batches has failed, so that the partition
    /// receives a prefix of its records, without gaps. All later records of that partition are
    /// [cancelled](super::SendError::is_cancelled). It is disabled by default.
    #[must_use]
    pub const fn stop_on_error(mut self, stop: bool) -> Self {
        self.send_settings.on_failure.stop = stop;
        self
    }

    /// Sets the maximum number of in-flight batches per partition. The default is 5. A producer
    /// that is not idempotent is limited to 1, because retries could reorder its batches. So is one
    /// that [stops on an error](Self::stop_on_error).
    #[must_use]
    pub const fn in_flight(mut self, batches: usize) -> Self {
        self.in_flight = Some(batches);
        self
    }

    /// Sets the acknowledgement level at which a record counts as sent. The default is
    /// `Acks::Quorum`.
    ///
    /// The other levels require `idempotent(false)`. With `Acks::None`, the offset of every record
    /// is [`Sent::UNKNOWN_OFFSET`](super::Sent::UNKNOWN_OFFSET).
    #[must_use]
    pub const fn acks(mut self, acks: Acks) -> Self {
        self.send_settings.acks = acks;
        self
    }

    /// Sets the timeout of a single request. The default is 30 s.
    #[must_use]
    pub const fn request_timeout(mut self, timeout: Duration) -> Self {
        self.send_settings.request_timeout = timeout;
        self
    }

    /// Sets the total time allowed for delivering a record, including retries. The default is 2
    /// minutes.
    #[must_use]
    pub const fn delivery_timeout(mut self, timeout: Duration) -> Self {
        self.send_settings.delivery_timeout = timeout;
        self.send_settings.timeout_start = TimeoutStart::FirstRecord;
        self
    }

    /// Replaces the [delivery timeout](Self::delivery_timeout) with a timeout that starts at a
    /// batch's first attempt.
    ///
    /// Records then wait in the buffer for as long as earlier batches make progress, which suits
    /// bulk loads.
    #[must_use]
    pub const fn retry_timeout(mut self, timeout: Duration) -> Self {
        self.send_settings.delivery_timeout = timeout;
        self.send_settings.timeout_start = TimeoutStart::FirstAttempt;
        self
    }

    /// Creates the producer, which connects when the first record is sent.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if a setting is invalid or conflicts with another. The message
    /// names the settings.
    pub fn build(mut self) -> Result<Producer, Error> {
        self.send_settings.in_flight_max = self.validate().map_err(Error::Invalid)?;
        let Self {
            bootstrap,
            partitioner,
            limits,
            buffer_bytes,
            idempotent,
            send_settings: sending,
            ..
        } = self;
        let client = bootstrap.into_client(sending.delivery_timeout)?;
        Ok(Producer::new(client, partitioner, limits, buffer_bytes, sending, idempotent))
    }

    /// Validates the settings and returns the maximum number of in-flight batches.
    fn validate(&self) -> Result<usize, String> {
        let Self { buffer_bytes, limits: Limits { batch_bytes, .. }, idempotent, .. } = *self;
        self.bootstrap.check()?;
        if self.limits.batch_records == 0 {
            return Err("batch_records is 0, but must be at least 1".to_owned());
        }
        if batch_bytes > BATCH_BYTES_MAX {
            return Err(format!(
                "batch_bytes {batch_bytes} exceeds the maximum of {BATCH_BYTES_MAX}"
            ));
        }
        if buffer_bytes < batch_bytes || buffer_bytes > Semaphore::MAX_PERMITS {
            return Err(format!(
                "buffer_bytes {buffer_bytes} must be at least batch_bytes ({batch_bytes})"
            ));
        }
        let SendSettings { request_timeout, delivery_timeout, acks, .. } = self.send_settings;
        if request_timeout > delivery_timeout {
            return Err(format!(
                "request_timeout {request_timeout:?} is more than delivery_timeout \
                 {delivery_timeout:?}"
            ));
        }
        match acks {
            Acks::Quorum => {}
            Acks::Leader | Acks::None if !idempotent => {}
            Acks::Leader => {
                return Err(
                    "acks leader requires idempotent(false), because records lost by a leader \
                     would leave a gap in the sequence numbers"
                        .to_owned(),
                );
            }
            Acks::None => {
                return Err(
                    "acks none requires idempotent(false), because a lost batch would leave a gap \
                     in the sequence numbers"
                        .to_owned(),
                );
            }
        }
        let stops = self.send_settings.on_failure.stop;
        let in_flight =
            self.in_flight.unwrap_or(if idempotent && !stops { IN_FLIGHT_MAX } else { 1 });
        match in_flight {
            2.. if stops => Err(format!("in_flight {in_flight} must be 1 with stop_on_error")),
            2.. if !idempotent => Err(format!(
                "in_flight {in_flight} requires an idempotent producer, because retries could reorder batches"
            )),
            1..=IN_FLIGHT_MAX => Ok(in_flight),
            _ => Err(format!("in_flight {in_flight} must be from 1 to {IN_FLIGHT_MAX}")),
        }
    }
}

impl fmt::Debug for ProducerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { bootstrap, limits, buffer_bytes, in_flight, idempotent, send_settings, .. } =
            self;
        f.debug_struct("ProducerBuilder")
            .field("servers", bootstrap)
            .field("limits", limits)
            .field("buffer_bytes", buffer_bytes)
            .field("in_flight", in_flight)
            .field("idempotent", idempotent)
            .field("options", send_settings)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validation_error(change: impl FnOnce(ProducerBuilder) -> ProducerBuilder) -> Option<String> {
        let builder = change(Producer::builder(["a:1"]));
        builder.validate().err()
    }

    #[test]
    fn invalid_builder_settings_are_named_in_the_error() {
        assert_eq!(validation_error(|builder| builder), None);
        assert_eq!(validation_error(|builder| builder.idempotent(false).acks(Acks::Leader)), None);
        for (error, expected) in [
            (validation_error(|b| b.buffer_bytes(10)), "batch_bytes"),
            (validation_error(|b| b.batch_bytes(usize::MAX)), "batch_bytes"),
            (validation_error(|b| b.delivery_timeout(Duration::ZERO)), "request_timeout"),
            (validation_error(|b| b.acks(Acks::Leader)), "idempotent"),
            (validation_error(|b| b.acks(Acks::None)), "acks none"),
            (validation_error(|b| b.in_flight(2).idempotent(false)), "idempotent"),
            (validation_error(|b| b.in_flight(2).stop_on_error(true)), "stop_on_error"),
            (validation_error(|b| b.batch_records(0)), "batch_records"),
            (validation_error(|b| b.in_flight(6)), "1 to 5"),
            (validation_error(|b| b.in_flight(0)), "1 to 5"),
        ] {
            assert!(error.as_ref().is_some_and(|message| message.contains(expected)), "{error:?}");
        }
        assert!(Producer::builder(Vec::<String>::new()).validate().is_err());
    }

    #[test]
    fn non_idempotent_producer_has_one_batch_in_flight() {
        let builder = Producer::builder(["a:1"]);
        assert_eq!(builder.validate(), Ok(IN_FLIGHT_MAX));
        assert_eq!(builder.idempotent(false).validate(), Ok(1));
    }
}
