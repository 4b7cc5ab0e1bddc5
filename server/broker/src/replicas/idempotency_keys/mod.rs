//! Appends the records of a request that has an `Idempotency-Key`.
//!
//! Each key has a *home*, a partition that stays the same when the topic grows. The home remembers
//! the [stamp](Stamp) of the first request with the key, and refuses every other stamp. No record
//! is appended before the home has its stamp, so all attempts that append partition their records
//! alike, and each partition recognizes its own batch.
//!
//! | the request's records | steps |
//! |---|---|
//! | all go to the home | their batch carries the stamp there |
//! | go to other partitions | a claim carries the stamp to the home, and then the batches are sent |
//!
//! An attempt that the home refuses [looks up](IdempotentRequest::resume) the stamp, and starts
//! again if only the partition count differs.

mod archive;
mod calls;
mod unstamped;

pub use calls::{AppendIdempotent, ClaimIdempotencyKey, FindIdempotencyKey};

use super::{Conditional, Idempotence, Produced, Replicas};
use crate::routing::Target;
use calls::IdempotencyKeyUse;
use protocol::partitioner::{Murmur2, Partitioner};
use protocol::{PartitionId, TopicName};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{Image, Topic};
use server_core::producers::{IdempotencyClaim, ProducerId, Stamp};
use server_core::record_keys::KeyCondition;
use storage::planted;
use tokio::time::Instant;

/// One user's request with an idempotency key.
#[derive(Debug, Clone)]
pub struct IdempotentRequest {
    pub key: Vec<u8>,
    id: ProducerId,
    fingerprint: i32,
    pub(super) home: Target,
    homes: u32,
    /// The partition count by which the records are partitioned, unless the request names one
    /// partition.
    pub layout: Option<u32>,
    /// Whether an earlier attempt is known to have used the key.
    pub(super) is_retry: bool,
}

/// How an attempt relates to the earlier use of its key.
#[derive(Debug, PartialEq, Eq)]
enum Relation {
    Unrelated,
    /// The attempt repeats a request with this layout.
    Retry(Option<u32>),
}

fn relate(attempt: Stamp, earlier: IdempotencyKeyUse, homes: u32) -> Relation {
    let layout_of = |stamp: Stamp| {
        u32::try_from(stamp.layout).ok().filter(|_| stamp.layout != Stamp::FIXED_PARTITION)
    };
    match earlier {
        IdempotencyKeyUse::Stamped(first) if first.fingerprint == attempt.fingerprint => {
            Relation::Retry(layout_of(first))
        }
        // Assume that an unstamped attempt used `homes` partitions, which was the topic's count
        // when stamps were introduced.
        IdempotencyKeyUse::Unstamped if layout_of(attempt).is_some_and(|count| count != homes) => {
            Relation::Retry(Some(homes))
        }
        IdempotencyKeyUse::None | IdempotencyKeyUse::Stamped(_) | IdempotencyKeyUse::Unstamped => {
            Relation::Unrelated
        }
    }
}

impl IdempotentRequest {
    /// Returns `None` if `partition` does not exist.
    pub fn new(
        image: &Image,
        (name, topic): (&TopicName, &Topic),
        partition: Option<PartitionId>,
        (user, key): (&str, &[u8]),
        fingerprint: i32,
    ) -> Option<Self> {
        let homes = image.key_homes(topic).min(topic.partition_count());
        let home = partition.unwrap_or_else(|| Murmur2.partition(key, homes));
        // Neither a user name nor a header has a NUL, so no other pair or bare key has this id.
        let mut scoped = [user.as_bytes(), &[0, u8::from(partition.is_some())], key].concat();
        if planted!(RetryRepartitioned) && partition.is_none() {
            scoped.extend(topic.partition_count().to_le_bytes());
        }
        Some(Self {
            key: key.to_vec(),
            id: ProducerId::one_shot(&scoped),
            fingerprint: fingerprint & i32::MAX,
            home: Target::from_placement(format!("{name}-{home}"), topic.partition(home)?),
            homes,
            layout: partition.is_none().then(|| topic.partition_count()),
            is_retry: false,
        })
    }

    fn stamp(&self) -> Stamp {
        let layout = self.layout.and_then(|count| i16::try_from(count).ok());
        Stamp { layout: layout.unwrap_or(Stamp::FIXED_PARTITION), fingerprint: self.fingerprint }
    }

    /// Returns the producer fields of the request's batches.
    pub(super) fn idempotence(&self) -> Idempotence {
        let Stamp { layout, fingerprint } = self.stamp();
        Idempotence::Producer { id: self.id, epoch: layout, seq: fingerprint }
    }

    /// Returns the id under which an unstamped attempt was stored.
    pub(super) fn bare_id(&self) -> i64 {
        ProducerId::one_shot(&self.key).get()
    }

    pub(super) fn is_home(&self, target: &Target) -> bool {
        target.group == self.home.group
    }

    /// Returns the call that reserves the key in its home.
    pub(super) fn claim_call(&self) -> ClaimIdempotencyKey {
        ClaimIdempotencyKey {
            claim: IdempotencyClaim { producer_id: self.id.get(), stamp: self.stamp() },
            unless_known: (self.layout != Some(self.homes)).then(|| self.bare_id()),
        }
    }

    /// Reserves the key for this request. Fails with `KeyReused` if it has another stamp.
    pub(super) async fn claim(&self, replicas: &Replicas, deadline: Instant) -> Result<(), Error> {
        let call = self.claim_call();
        Box::pin(replicas.router.route(replicas, &self.home, call, deadline)).await
    }

    /// Returns the request as an earlier attempt has made it, or `None` if there was no such
    /// attempt.
    pub async fn resume(
        self,
        replicas: &Replicas,
        deadline: Instant,
    ) -> Result<Option<Self>, Error> {
        let call = FindIdempotencyKey { id: self.id.get(), bare_id: self.bare_id() };
        let earlier = Box::pin(replicas.router.route(replicas, &self.home, call, deadline)).await?;
        let Relation::Retry(layout) = relate(self.stamp(), earlier, self.homes) else {
            return Ok(None);
        };
        if layout > self.layout {
            let message = "this node's metadata does not show the topic's new partitions yet";
            return Err(Error::new(ErrorKind::NotReady, message));
        }
        Ok(Some(Self { layout, is_retry: true, ..self }))
    }
}

impl Replicas {
    /// Sends a one-shot batch to its leader.
    pub(super) async fn append_idempotent(
        &self,
        target: &Target,
        call: AppendIdempotent,
        conditions: Vec<KeyCondition>,
        deadline: Instant,
    ) -> Result<Produced, Error> {
        let batch = call.append.batch.clone();
        let (produced, is_unstamped) = if conditions.is_empty() {
            self.router.route(self, target, call, deadline).await?
        } else {
            let call = Conditional { call, conditions };
            Box::pin(self.router.route(self, target, call, deadline)).await?
        };
        if produced.duplicate && is_unstamped {
            Box::pin(self.compare_with_stored(target, batch, produced.base_offset)).await?;
        }
        Ok(produced)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_has_the_same_content_and_takes_the_first_layout() {
        const FIXED: i16 = Stamp::FIXED_PARTITION;
        let stamped =
            |layout, fingerprint| IdempotencyKeyUse::Stamped(Stamp { layout, fingerprint });
        for (layout, earlier, expected) in [
            (5, IdempotencyKeyUse::None, Relation::Unrelated),
            (5, stamped(5, 7), Relation::Retry(Some(5))),
            (5, stamped(3, 7), Relation::Retry(Some(3))),
            (5, stamped(5, 8), Relation::Unrelated),
            (FIXED, stamped(FIXED, 7), Relation::Retry(None)),
            (5, IdempotencyKeyUse::Unstamped, Relation::Retry(Some(2))),
            (2, IdempotencyKeyUse::Unstamped, Relation::Unrelated),
            (FIXED, IdempotencyKeyUse::Unstamped, Relation::Unrelated),
        ] {
            assert_eq!(
                relate(Stamp { layout, fingerprint: 7 }, earlier, 2),
                expected,
                "{earlier:?}"
            );
        }
        assert!(i64::from(protocol::PARTITIONS_MAX) < i64::from(FIXED));
    }
}
