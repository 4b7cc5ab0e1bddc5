//! The builder of a producer, with its options.

use super::Producer;
use super::queue::Limits;
use super::sender::SendSettings;
use crate::Security;
use crate::{Acks, Client, Error, address};
use protocol::batch::Compression;
use protocol::partitioner::{Murmur2, Partitioner};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The maximum number of in-flight batches per partition. A partition remembers this many batches of each producer.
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
    servers: Vec<String>,
    security: Security,
    partitioner: Arc<dyn Partitioner>,
    limits: Limits,
    buffer_bytes: usize,
    in_flight: Option<usize>,
    idempotent: bool,
    sending: SendSettings,
}

impl ProducerBuilder {
    pub(super) fn new(servers: Vec<String>) -> Self {
        Self {
            servers,
            security: Security::default(),
            partitioner: Arc::new(Murmur2),
            limits: Limits { batch_bytes: BATCH_BYTES, linger: LINGER },
            buffer_bytes: BUFFER_BYTES,
            in_flight: None,
            idempotent: true,
            sending: SendSettings {
                acks: Acks::Quorum,
                compression: Compression::None,
                in_flight_max: IN_FLIGHT_MAX,
                request_timeout: REQUEST_TIMEOUT,
                delivery_timeout: DELIVERY_TIMEOUT,
            },
        }
    }

    /// Sets the credentials and the trusted CA certificates. By default, connections are neither encrypted nor
    /// authenticated.
    #[must_use]
    pub fn security(mut self, security: Security) -> Self {
        self.security = security;
        self
    }

    /// Sets the partitioner for records that have a key. The default is murmur2, as in Kafka's clients. A closure that
    /// takes the key and the partition count also works as a partitioner.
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

    /// Sets the size in bytes, before compression, at which a batch is sent. The default is 128 KiB. A larger record is
    /// sent in a batch of its own.
    #[must_use]
    pub const fn batch_bytes(mut self, bytes: usize) -> Self {
        self.limits.batch_bytes = bytes;
        self
    }

    /// Sets the maximum total bytes of unacknowledged records. When the buffer is full, [`Producer::send`] waits. The
    /// default is 32 MiB.
    #[must_use]
    pub const fn buffer_bytes(mut self, bytes: usize) -> Self {
        self.buffer_bytes = bytes;
        self
    }

    /// Sets the codec that batches are compressed with.
    #[must_use]
    pub const fn compression(mut self, compression: Compression) -> Self {
        self.sending.compression = compression;
        self
    }

    /// Enables or disables idempotence, which prevents retries from creating duplicates. It is enabled by default.
    ///
    /// Without idempotence, a batch that may have been appended is not retried, and fails with an unknown outcome.
    #[must_use]
    pub const fn idempotent(mut self, idempotent: bool) -> Self {
        self.idempotent = idempotent;
        self
    }

    /// Sets the maximum number of in-flight batches per partition. The default is 5. A producer that is not idempotent
    /// is limited to 1, because retries could reorder its batches.
    #[must_use]
    pub const fn in_flight(mut self, batches: usize) -> Self {
        self.in_flight = Some(batches);
        self
    }

    /// Sets the acknowledgement level at which a record counts as sent. The default is `Acks::Quorum`.
    #[must_use]
    pub const fn acks(mut self, acks: Acks) -> Self {
        self.sending.acks = acks;
        self
    }

    /// Sets the timeout of a single request. The default is 30 s.
    #[must_use]
    pub const fn request_timeout(mut self, timeout: Duration) -> Self {
        self.sending.request_timeout = timeout;
        self
    }

    /// Sets the total time allowed for delivering a record, including retries. The default is 2 minutes.
    #[must_use]
    pub const fn delivery_timeout(mut self, timeout: Duration) -> Self {
        self.sending.delivery_timeout = timeout;
        self
    }

    /// Creates the producer, which connects when the first record is sent.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if a setting is invalid or conflicts with another. The message names the settings.
    pub fn build(mut self) -> Result<Producer, Error> {
        self.sending.in_flight_max = self.check().map_err(Error::Invalid)?;
        self.servers
            .iter()
            .try_for_each(|server| address(server).map(drop))
            .map_err(Error::Invalid)?;
        let client = Client::secured(&self.servers, self.sending.delivery_timeout, &self.security)?;
        let room = Semaphore::new(self.buffer_bytes);
        let buffer = (self.buffer_bytes, room);
        Ok(Producer::new(
            client,
            self.partitioner,
            self.limits,
            buffer,
            (self.sending, self.idempotent),
        ))
    }

    /// Validates the settings and returns the maximum number of in-flight batches.
    fn check(&self) -> Result<usize, String> {
        let Self { buffer_bytes, limits: Limits { batch_bytes, .. }, idempotent, .. } = *self;
        if self.servers.is_empty() {
            return Err("no server was given".to_owned());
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
        let SendSettings { request_timeout, delivery_timeout, acks, .. } = self.sending;
        if request_timeout > delivery_timeout {
            return Err(format!(
                "request_timeout {request_timeout:?} is more than delivery_timeout \
                 {delivery_timeout:?}"
            ));
        }
        match acks {
            Acks::Quorum => {}
            Acks::Leader if !idempotent => {}
            Acks::Leader => {
                return Err(
                    "acks leader requires idempotent(false), because records lost by a leader \
                     would leave a gap in the sequence numbers"
                        .to_owned(),
                );
            }
            Acks::None => {
                return Err(
                    "acks none is not supported: a producer reports the offset of each record"
                        .to_owned(),
                );
            }
        }
        let in_flight = self.in_flight.unwrap_or(if idempotent { IN_FLIGHT_MAX } else { 1 });
        match in_flight {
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
        let Self { servers, limits, buffer_bytes, in_flight, idempotent, sending, .. } = self;
        f.debug_struct("ProducerBuilder")
            .field("servers", servers)
            .field("limits", limits)
            .field("buffer_bytes", buffer_bytes)
            .field("in_flight", in_flight)
            .field("idempotent", idempotent)
            .field("sending", sending)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(change: impl FnOnce(ProducerBuilder) -> ProducerBuilder) -> Option<String> {
        let builder = change(Producer::builder(["a:1"]));
        builder.check().err()
    }

    #[test]
    fn invalid_builder_settings_are_named_in_the_error() {
        assert_eq!(refused(|builder| builder), None);
        assert_eq!(refused(|builder| builder.idempotent(false).acks(Acks::Leader)), None);
        for (refusal, named) in [
            (refused(|b| b.buffer_bytes(10)), "batch_bytes"),
            (refused(|b| b.batch_bytes(usize::MAX)), "batch_bytes"),
            (refused(|b| b.delivery_timeout(Duration::ZERO)), "request_timeout"),
            (refused(|b| b.acks(Acks::Leader)), "idempotent"),
            (refused(|b| b.acks(Acks::None)), "acks none"),
            (refused(|b| b.in_flight(2).idempotent(false)), "idempotent"),
            (refused(|b| b.in_flight(6)), "1 to 5"),
            (refused(|b| b.in_flight(0)), "1 to 5"),
        ] {
            assert!(refusal.as_ref().is_some_and(|why| why.contains(named)), "{refusal:?}");
        }
        assert!(Producer::builder(Vec::<String>::new()).check().is_err());
    }

    #[test]
    fn non_idempotent_producer_has_one_batch_in_flight() {
        let builder = Producer::builder(["a:1"]);
        assert_eq!(builder.check(), Ok(IN_FLIGHT_MAX));
        assert_eq!(builder.idempotent(false).check(), Ok(1));
    }
}
