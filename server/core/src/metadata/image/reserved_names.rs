//! The names of deleted topics that cannot be used again yet.
//!
//! A leader needs no lease from the controller, so replicas that are cut off during a deletion keep
//! acknowledging writes. If the name belonged to a new topic, their clients would take those
//! records for stored in it. A deletion therefore reserves the name, until the replicas that may
//! not know of it are too few to commit in any partition.

use super::{Image, Topic, replica_list_bytes, string_bytes};
use crate::error::{Error, ErrorKind};
use crate::invariants::{CheckResult, ensure};
use crate::metadata::apply_limits::NUMBER_BYTES_MAX;
use protocol::TopicName;
use protocol::levels::RESERVED_NAMES_LEVEL;
use raft::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use storage::planted;

/// The codec version that marks a [`NameRelease`] in the log.
pub(super) const RELEASE_VERSION: u8 = 5;

/// What is kept of a deleted topic while its name is reserved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    /// The revision of the deletion.
    pub revision: u64,
    /// The distinct sets of brokers that could form the voters of one of its partitions.
    replicas: BTreeSet<Vec<NodeId>>,
}

impl Reservation {
    /// Returns the brokers that had a replica.
    pub fn brokers(&self) -> BTreeSet<NodeId> {
        self.replicas.iter().flatten().copied().collect()
    }

    /// Returns the brokers that could still commit a record. `has_stopped` selects those that are
    /// known to have removed their replicas.
    pub fn writers(&self, has_stopped: impl Fn(NodeId) -> bool) -> BTreeSet<NodeId> {
        let mut writers = BTreeSet::new();
        for voters in &self.replicas {
            let unaware: Vec<_> = voters.iter().filter(|node| !has_stopped(**node)).collect();
            let is_majority = unaware.len() > voters.len() / 2;
            if is_majority {
                writers.extend(unaware);
            }
        }
        writers
    }
}

/// Ends the reservations of deletions, each given by its name and revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameRelease(pub Vec<(TopicName, u64)>);

impl NameRelease {
    /// Encodes the change as an entry of the metadata log.
    pub fn encode(&self) -> Vec<u8> {
        storage::codec::encode_versioned(RELEASE_VERSION, self)
    }
}

impl Image {
    /// Returns the reserved names.
    pub fn reservations(&self) -> impl Iterator<Item = (&TopicName, &Reservation)> {
        self.reserved_names.iter()
    }

    /// Returns the reservation of a name.
    pub fn reservation(&self, name: &TopicName) -> Option<&Reservation> {
        self.reserved_names.get(name)
    }

    /// Reserves the name of a topic that the next revision deletes.
    pub(super) fn reserve_name(&mut self, name: &TopicName, topic: &Topic) {
        if !self.has_level(RESERVED_NAMES_LEVEL) {
            return;
        }
        if planted!(NameNotReserved) {
            return;
        }
        let mut replicas = BTreeSet::new();
        for placement in &topic.partitions {
            // A move may have made its target the voters already.
            let target = self.move_of(placement.group).map(|ongoing| &ongoing.target);
            for voters in target.into_iter().chain([&placement.replicas]) {
                let mut voters = voters.clone();
                voters.sort_unstable();
                replicas.insert(voters);
            }
        }
        let reservation = Reservation { revision: self.revision + 1, replicas };
        self.reserved_names.insert_mut(name.clone(), reservation);
    }

    /// Fails with a retriable error while a name is reserved.
    pub fn check_not_reserved(&self, name: &TopicName) -> Result<(), Error> {
        if !self.reserved_names.contains_key(name) {
            return Ok(());
        }
        let message =
            format!("topic {name} was deleted, and its replicas have yet to confirm that");
        Err(Error::new(ErrorKind::BrokerUnavailable, message))
    }

    pub(super) fn release_names(&mut self, NameRelease(deletions): NameRelease) -> u64 {
        let count = self.reserved_names.size();
        for (name, revision) in deletions {
            // A late release must not end the reservation of a later deletion.
            if self.reservation(&name).is_some_and(|it| it.revision == revision) {
                self.reserved_names.remove_mut(&name);
            }
        }
        self.revision += u64::from(self.reserved_names.size() < count);
        self.revision
    }

    /// Returns an upper bound on the encoded size of the reservations. Each is smaller than its
    /// topic and its moves were, so a deletion never grows the image.
    pub(in crate::metadata) fn reserved_bytes_max(&self) -> usize {
        let bytes = |(name, reservation): (&TopicName, &Reservation)| {
            let sets = reservation.replicas.iter().map(|voters| replica_list_bytes(voters.len()));
            string_bytes(name.as_str()) + 2 * NUMBER_BYTES_MAX + sets.sum::<usize>()
        };
        self.reservations().map(bytes).sum()
    }

    pub(super) fn check_reservations(&self) -> CheckResult {
        for (name, reservation) in self.reservations() {
            ensure!(self.topic(name).is_err(), "topic {name} exists, and its name is reserved");
            ensure!(self.has_level(RESERVED_NAMES_LEVEL), "the name {name} is reserved too early");
            ensure!(reservation.revision <= self.revision, "{name} is deleted in the future");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::fixtures::{create_topic, nodes, topic, topic_id};
    use crate::metadata::{Command, Software};

    #[test]
    fn a_name_is_reserved_while_unaware_replicas_could_commit() {
        type Ids = &'static [u64];
        let cases: [(&[Ids], Ids, Ids); 6] = [
            (&[&[1]], &[], &[1]),
            (&[&[1]], &[1], &[]),
            (&[&[1], &[2]], &[1, 3], &[2]),
            (&[&[1, 2, 3]], &[1, 2], &[]),
            (&[&[1, 2, 3]], &[1], &[2, 3]),
            (&[&[1, 2, 3], &[3, 4, 5]], &[1, 2, 3], &[4, 5]),
        ];
        for (sets, stopped, writers) in cases {
            let replicas = sets.iter().map(|set| nodes(set)).collect();
            let found = Reservation { revision: 1, replicas }.writers(|it| stopped.contains(&it.0));
            assert_eq!(Vec::from_iter(found), nodes(writers), "{sets:?} without {stopped:?}");
        }
    }

    #[test]
    fn only_the_release_of_its_own_deletion_frees_a_name() {
        let mut image = Image::with_brokers(1);
        image
            .apply(Command::Finalize { software: Software::current(RESERVED_NAMES_LEVEL) })
            .unwrap();
        image.apply(create_topic(&image, 1, &[1])).unwrap();
        let bytes = image.encoded_bytes_max();
        let deletion =
            image.apply(Command::DeleteTopic { name: topic(1), id: topic_id(1) }).unwrap();
        assert!((image.encode().len()..=bytes).contains(&image.encoded_bytes_max()));
        assert_eq!(Image::decode(&image.encode()).unwrap(), image);
        for (revision, is_free) in [(deletion - 1, false), (deletion, true)] {
            let release = NameRelease(vec![(topic(1), revision)]).encode();
            image.apply_entry(&release, |_| Ok(())).unwrap().unwrap();
            assert_eq!(image.apply(create_topic(&image, 1, &[1])).is_ok(), is_free);
        }
    }
}
