//! How the log recognizes records that are sent again: by the stamp of an idempotent producer in their batch.

use crate::error::{Error, ErrorKind};
use crate::producers::ProducerId;
use protocol::batch::{BatchBuilder, RecordBatch};

/// How the records of a request are recognized when they are sent again.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Idempotence {
    /// They are not: sent twice, they are in the log twice.
    #[default]
    None,
    /// By their idempotent producer.
    Producer {
        /// The id of the idempotent producer.
        id: ProducerId,
        /// The epoch of the producer.
        epoch: i16,
        /// The sequence number of the first record.
        seq: i32,
    },
    /// By a key that stands for the one request.
    Key(Vec<u8>),
}

impl Idempotence {
    /// Id, epoch and the first record's sequence number, as they stand in a batch.
    fn stamp(&self) -> Option<(i64, i16, i32)> {
        match self {
            Self::None => None,
            Self::Producer { id, epoch, seq } => Some((id.get(), *epoch, *seq)),
            Self::Key(key) => Some((ProducerId::one_shot(key).get(), 0, 0)),
        }
    }

    /// Stamps a batch that is about to be finished.
    pub(super) fn stamp_open(&self, open: BatchBuilder) -> BatchBuilder {
        match self.stamp() {
            Some((id, epoch, seq)) => open.producer(id, epoch, seq),
            None => open,
        }
    }

    /// Stamps ready-made batches, one after the other. Those that have a stamp already stay as they are.
    pub(super) fn stamp_all(&self, batches: Vec<RecordBatch>) -> Result<Vec<RecordBatch>, Error> {
        for (number, batch) in batches.iter().enumerate() {
            let Some(id) = ProducerId::new(batch.producer_id()) else { continue };
            if *self != Self::None {
                let message = format!(
                    "batch {number} names its producer {id}: the request must not name one as well"
                );
                return Err(refuse(message));
            }
            if !id.is_allocated() {
                let message = format!(
                    "batch {number} is of producer {id}: ids are given by the cluster; those from 2^62 on stand for \
                     names and keys"
                );
                return Err(refuse(message));
            }
        }
        let Some((id, epoch, mut seq)) = self.stamp() else { return Ok(batches) };
        if matches!(self, Self::Key(_)) && batches.len() > 1 {
            return Err(refuse("an Idempotency-Key is for one batch"));
        }
        let stamped = batches.into_iter().map(|batch| {
            let batch = batch.with_producer(id, epoch, seq);
            seq = batch.sequenced().map_or(seq, |stamped| stamped.next());
            batch
        });
        Ok(stamped.collect())
    }
}

fn refuse(message: impl Into<String>) -> Error {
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
    fn ready_made_batches_are_stamped_one_after_the_other() {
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
    fn who_stamped_a_batch_is_not_overruled_nor_made_up() {
        let own = || batch(1).with_producer(7, 0, 0);
        assert_eq!(Idempotence::None.stamp_all(vec![own()]), Ok(vec![own()]));
        let key = Idempotence::Key(b"k".to_vec());
        assert!(key.stamp_all(vec![own()]).is_err());
        assert!(key.stamp_all(vec![batch(1), batch(1)]).is_err());
        assert!(key.stamp_all(vec![batch(1)]).is_ok());
        let made_up = batch(1).with_producer(ProducerId::named(b"p").get(), 0, 0);
        assert!(Idempotence::None.stamp_all(vec![made_up]).is_err());
    }
}
