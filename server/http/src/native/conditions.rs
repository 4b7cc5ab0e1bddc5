//! The conditions of a transaction, and the partitions of the keys that it writes.
//!
//! In a topic with a condition, every record goes to the partition that already has its key. A body
//! with conditions is therefore parsed three times: for those topics, for their keys, and after the
//! keys have been looked up. Any other body is parsed once.

use crate::codec::record::IncomingRecord;
use crate::state::HttpState;
use bytes::Bytes;
use futures::{StreamExt, stream};
use protocol::{PartitionId, TopicName};
use server_broker::{Append, KeyAddress};
use server_core::error::{Error, ErrorKind};
use server_core::fan_out::FanOut;
use server_core::record_keys::{CONDITIONS_MAX, Expected, KeyPlacement, quote_key};
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use tokio::time::Instant;

/// The maximum number of keys that are looked up for one transaction.
const KEYS_MAX: usize = 1000;
/// The maximum number of concurrent lookups.
const LOOKUPS_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Conditions {
    topics: BTreeMap<TopicName, BTreeMap<Bytes, WrittenKey>>,
    /// The keys of the records so far, in the topics with a condition.
    written: BTreeSet<(TopicName, Bytes)>,
    pass: Pass,
    keys: usize,
    expectations: usize,
}

/// The next parsing pass over the body.
#[derive(Default, PartialEq, Eq)]
enum Pass {
    #[default]
    Topics,
    Keys,
    Records,
}

#[derive(Default)]
struct WrittenKey {
    expected: Option<Expected>,
    /// The partition that a record with the condition names.
    partition: Option<PartitionId>,
    placement: Option<KeyPlacement>,
}

impl Conditions {
    /// Returns whether the last parse has put every record into its partition.
    pub(super) fn is_settled(&self) -> bool {
        self.topics.is_empty() || self.pass == Pass::Records
    }

    /// Prepares the next parse.
    pub(super) async fn advance(
        &mut self,
        state: &HttpState,
        deadline: Instant,
    ) -> Result<(), Error> {
        if self.pass == Pass::Topics {
            self.pass = Pass::Keys;
            return Ok(());
        }
        let mut lookups = Vec::new();
        for (topic, keys) in &self.topics {
            for (key, WrittenKey { partition, .. }) in keys {
                let address =
                    KeyAddress { topic: topic.clone(), key: key.clone(), partition: *partition };
                lookups.push(async move { state.broker.keys().place(&address, deadline).await });
            }
        }
        let mut found = stream::iter(lookups).in_order(LOOKUPS_MAX);
        for keys in self.topics.values_mut() {
            for written in keys.values_mut() {
                written.placement = found.next().await.transpose()?;
            }
        }
        self.pass = Pass::Records;
        Ok(())
    }

    /// Gives a new append the partitions and the conditions of its keys, once they are known.
    pub(super) fn apply(&self, append: &mut Append<'_>) {
        let keys = self.topics.get(append.topic_name()).filter(|_| self.pass == Pass::Records);
        for (key, written) in keys.into_iter().flatten() {
            if let Some(placement) = written.placement {
                append.place(key.clone(), placement, written.expected);
            }
        }
    }

    /// Collects a record's topic or key, depending on the current pass.
    pub(super) fn observe(
        &mut self,
        append: &Append<'_>,
        record: &IncomingRecord<'_>,
    ) -> Result<(), Error> {
        match self.pass {
            Pass::Topics if record.expected.is_some() && record.key.is_none() => {
                Err(Error::new(ErrorKind::InvalidRequest, "a condition needs a `key`"))
            }
            Pass::Topics if record.expected.is_some() => {
                self.topics.entry(append.topic_name().clone()).or_default();
                Ok(())
            }
            Pass::Keys => self.add(append, record),
            Pass::Topics | Pass::Records => Ok(()),
        }
    }

    fn add(&mut self, append: &Append<'_>, record: &IncomingRecord<'_>) -> Result<(), Error> {
        let Some((keys, key)) = self.topics.get_mut(append.topic_name()).zip(record.key) else {
            return Ok(());
        };
        let key = Bytes::from(record.sorted_key(append).unwrap_or_else(|| key.to_vec()));
        let is_written = !self.written.insert((append.topic_name().clone(), key.clone()));
        // A record that names its partition needs no lookup, unless it has a condition.
        if record.expected.is_none() && record.partition.is_some() {
            return Ok(());
        }
        self.keys += usize::from(!keys.contains_key(&key));
        let written = keys.entry(key.clone()).or_default();
        if let Some(expected) = record.expected {
            // A condition refers to the state before the transaction, so this one would pass over
            // the earlier record, and undo it.
            if is_written {
                let message = format!(
                    "key {} has a condition after an earlier record of the transaction; only its \
                     first record can have one",
                    quote_key(&key)
                );
                return Err(Error::new(ErrorKind::InvalidRequest, message));
            }
            self.expectations += 1;
            written.expected = Some(expected);
            written.partition = record.partition.map(PartitionId);
        }
        if self.expectations > CONDITIONS_MAX || self.keys > KEYS_MAX {
            let message = format!(
                "a transaction may have {CONDITIONS_MAX} conditions, and {KEYS_MAX} keys in their topics"
            );
            return Err(Error::new(ErrorKind::BodyTooLarge, message));
        }
        Ok(())
    }
}
