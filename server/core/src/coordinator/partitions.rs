//! Sets of partitions and their encoding, which groups them by topic so that each name appears
//! once.

use super::apply_limits::{LENGTH_BYTES_MAX, PARTITION_BYTES_MAX};
use protocol::{PartitionId, TopicName, TopicPartition};
use std::collections::BTreeSet;

/// A set of partitions from any number of topics.
pub type Partitions = BTreeSet<TopicPartition>;

/// A `#[serde(with)]` module that encodes a set as a map from topic name to partition numbers.
pub(super) mod by_topic {
    use super::{PartitionId, Partitions, TopicName};
    use protocol::TopicPartition;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use std::collections::BTreeMap;

    pub(in crate::coordinator) fn serialize<S: Serializer>(
        set: &Partitions,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let mut topics: BTreeMap<&TopicName, Vec<PartitionId>> = BTreeMap::new();
        for TopicPartition { topic, partition } in set {
            topics.entry(topic).or_default().push(*partition);
        }
        topics.serialize(serializer)
    }

    pub(in crate::coordinator) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Partitions, D::Error> {
        let topics: BTreeMap<TopicName, Vec<PartitionId>> = Deserialize::deserialize(deserializer)?;
        let expand = |(topic, partitions): (TopicName, Vec<PartitionId>)| {
            partitions.into_iter().map(move |number| TopicPartition::new(topic.clone(), number))
        };
        Ok(topics.into_iter().flat_map(expand).collect())
    }
}

/// Returns an upper bound on the size of a set encoded with [`by_topic`].
pub(super) fn encoded_bytes_max(set: &Partitions) -> usize {
    let mut bytes = LENGTH_BYTES_MAX;
    let mut last: Option<&TopicName> = None;
    for TopicPartition { topic, .. } in set {
        if last != Some(topic) {
            bytes += topic.as_str().len() + 2 * LENGTH_BYTES_MAX;
            last = Some(topic);
        }
        bytes += PARTITION_BYTES_MAX;
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde::{Deserialize, Serialize};

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Set(#[serde(with = "by_topic")] Partitions);

    proptest! {
        #[test]
        fn a_partition_set_round_trips_within_its_size_bound(
            pairs: BTreeSet<(u8, u32)>,
        ) {
            let name = |topic: u8| TopicName::new(&format!("topic-{topic}")).unwrap();
            let set: Partitions = pairs
                .into_iter()
                .map(|(topic, number)| TopicPartition::new(name(topic), PartitionId(number)))
                .collect();
            let bytes = storage::codec::encode(&Set(set.clone()));
            prop_assert!(bytes.len() <= 1 + encoded_bytes_max(&set));
            prop_assert_eq!(storage::codec::decode::<Set>(&bytes).unwrap(), Set(set));
        }
    }
}
