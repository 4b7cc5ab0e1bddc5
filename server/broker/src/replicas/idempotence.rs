//! Deduplication of retried records, by the producer ID, epoch and sequence number in their batch.

use protocol::batch::{BatchBuilder, RecordBatch};
use server_core::error::{Error, ErrorKind};
use server_core::producers::ProducerId;

/// How the records of a retried request are deduplicated.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Idempotence {
    /// No deduplication: records that are sent twice are appended twice.
    #[default]
    None,
    /// Deduplication by the sequence numbers of an idempotent producer.
    Producer {
        /// The id of the idempotent producer.
        id: ProducerId,
        /// The epoch of the producer.
        epoch: i16,
        /// The sequence number of the first record.
        seq: i32,
    },
    /// Deduplication by an idempotency key that identifies this one request.
    Key(Vec<u8>),
}

impl Idempotence {
    /// Returns the producer ID, the epoch and the base sequence number for the batch header.
    fn producer_fields(&self) -> Option<(i64, i16, i32)> {
        match self {
            Self::None => None,
            Self::Producer { id, epoch, seq } => Some((id.get(), *epoch, *seq)),
            Self::Key(key) => Some((ProducerId::one_shot(key).get(), 0, 0)),
        }
    }

    /// Sets the producer fields of a batch that is about to be finished.
    pub(super) fn stamp_open(&self, open: BatchBuilder) -> BatchBuilder {
        match self.producer_fields() {
            Some((id, epoch, seq)) => open.producer(id, epoch, seq),
            None => open,
        }
    }

    /// Sets the producer fields of prebuilt batches, with consecutive sequence numbers. Batches
    /// that already have a producer are never changed.
    pub(super) fn stamp_all(&self, batches: Vec<RecordBatch>) -> Result<Vec<RecordBatch>, Error> {
        for (number, batch) in batches.iter().enumerate() {
            let Some(id) = ProducerId::new(batch.producer_id()) else { continue };
            if *self != Self::None {
                let message = format!(
                    "batch {number} already has producer ID {id}, so the request must not also specify a producer or a key"
                );
                return Err(invalid_request(message));
            }
            if !id.is_allocated() {
                let message = format!(
                    "batch {number} has producer ID {id}: IDs are allocated by the cluster, and those from 2^61 up are \
                    reserved for transactions, producer names and idempotency keys"
                );
                return Err(invalid_request(message));
            }
        }
        let Some((id, epoch, mut seq)) = self.producer_fields() else { return Ok(batches) };
        if ProducerId::new(id).is_some_and(ProducerId::is_one_shot) && batches.len() > 1 {
            return Err(invalid_request(
                "a request with an Idempotency-Key must contain only one batch",
            ));
        }
        let stamped = batches.into_iter().map(|batch| {
            let batch = batch.with_producer(id, epoch, seq);
            seq = batch.sequenced().map_or(seq, |stamped| stamped.next());
            batch
        });
        Ok(stamped.collect())
    }
}

fn invalid_request(message: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::InvalidRequest, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::Compression;

    fn batch(records: usize) -> RecordBatch {
        let mut builder = BatchBuilder::new();
        for _ in 0..records {
            builder.push(0, None, Some(b"x"), []);
        }
        builder.finish(Compression::None)
    }

    #[test]
    fn prebuilt_batches_get_consecutive_sequence_numbers() {
        let id = ProducerId::named(b"p");
        let idempotence = Idempotence::Producer { id, epoch: 3, seq: i32::MAX - 1 };
        let stamped = idempotence.stamp_all(vec![batch(1), batch(2), batch(3)]).unwrap();
        let stamps: Vec<_> = stamped
            .iter()
            .map(|batch| (batch.producer_id(), batch.producer_epoch(), batch.base_sequence()))
            .collect();
        assert_eq!(
            stamps,
            [(id.get(), 3, i32::MAX - 1), (id.get(), 3, i32::MAX), (id.get(), 3, 1)]
        );
        for batch in stamped {
            assert!(
                RecordBatch::check(batch.into_bytes()).is_ok(),
                "the checksum covers the producer"
            );
        }
    }

    #[test]
    fn client_producer_id_is_not_overwritten_and_cannot_be_forged() {
        let own = || batch(1).with_producer(7, 0, 0);
        assert_eq!(Idempotence::None.stamp_all(vec![own()]), Ok(vec![own()]));
        let key = Idempotence::Key(b"k".to_vec());
        assert!(key.stamp_all(vec![own()]).is_err());
        assert!(key.stamp_all(vec![batch(1), batch(1)]).is_err());
        assert!(key.stamp_all(vec![batch(1)]).is_ok());
        let forged = batch(1).with_producer(ProducerId::named(b"p").get(), 0, 0);
        assert!(Idempotence::None.stamp_all(vec![forged]).is_err());
    }
}
