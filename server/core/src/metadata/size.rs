//! An upper bound on the encoded size of an image. A metadata checkpoint is a single codec value,
//! so any command that could make the image exceed the codec's size limit is rejected.

use super::access::user_bytes;
use super::apply_limits::{
    FIELDS_BYTES_MAX, IMAGE_BYTES_MAX, NUMBER_BYTES_MAX, RELOCATED_BYTES_MAX, REPLICAS_MAX,
    UUID_BYTES_MAX,
};
use super::command::{Command, Refusal};
use super::image::{Image, Placement, Topic};
use super::level::Software;
use super::registration::{Listeners, Registration};
use super::settings::Settings;
use crate::error::{Error, ErrorKind};
use crate::security::{Rule, Token};
use protocol::TopicName;
use raft::NodeId;
use storage::MemoryPart;

/// The estimated ratio of an image's size in memory to the bound on its encoded size.
const IN_MEMORY_FACTOR: usize = 4;

const _: () = assert!(
    IMAGE_BYTES_MAX + (1 << 20) <= storage::codec::VALUE_BYTES_MAX,
    "a checkpoint must leave space for the Raft state around the image"
);

impl Image {
    /// Returns an upper bound on the encoded size of the image.
    pub(super) fn encoded_bytes_max(&self) -> usize {
        let brokers: usize = self.brokers().map(broker_bytes).sum();
        let versions: usize =
            self.brokers().filter_map(|b| self.version_of(b.id)).map(software_bytes).sum();
        let listeners: usize =
            self.brokers().filter_map(|b| self.listeners_of(b.id)).map(listeners_bytes).sum();
        let topics: usize = self.topics().map(|(name, entry)| topic_bytes(name, entry)).sum();
        let coordinators: usize =
            self.coordinators().map(|(_, placement)| placement_bytes(placement)).sum();
        let moved = self.relocated_nodes() * RELOCATED_BYTES_MAX;
        let access = self.access().bytes_max();
        let settings: usize = self
            .settings()
            .iter()
            .map(|(name, value)| string_bytes(name) + string_bytes(value))
            .sum();
        let removed = self.removed().count() * (UUID_BYTES_MAX + NUMBER_BYTES_MAX);
        FIELDS_BYTES_MAX
            + brokers
            + listeners
            + versions
            + software_bytes(self.software())
            + topics
            + coordinators
            + moved
            + removed
            + access
            + settings
            + self.origins().bytes_max()
            + self.queues().map(|queue| queue.bytes_max()).sum::<usize>()
    }

    /// Returns the estimated memory usage of the image.
    pub fn memory(&self) -> MemoryPart {
        let bytes = self.encoded_bytes_max() * IN_MEMORY_FACTOR;
        MemoryPart::new("metadata", bytes, IMAGE_BYTES_MAX * IN_MEMORY_FACTOR)
    }

    /// Rejects a command that could grow the image beyond [`IMAGE_BYTES_MAX`].
    pub(super) fn check_size(&self, command: &Command) -> Result<(), Refusal> {
        let added = growth(command);
        if added == 0 {
            return Ok(());
        }
        let bytes = self.encoded_bytes_max() + added;
        if bytes <= IMAGE_BYTES_MAX {
            return Ok(());
        }
        let message = format!(
            "the cluster metadata would grow to {bytes} bytes, above the limit of {IMAGE_BYTES_MAX}: \
             delete topics first"
        );
        Err(Refusal::Rejected(Error::new(ErrorKind::PolicyViolation, message)))
    }
}

/// Returns an upper bound on the bytes that a command adds to an image.
fn growth(command: &Command) -> usize {
    match command {
        Command::CreateTopic { name, placement, settings, .. } => {
            let settings = Settings::of(settings.clone());
            empty_topic_bytes(name, &settings) + placements_bytes(placement)
        }
        Command::CreateCopy { name, placement, settings, origin, .. } => {
            empty_topic_bytes(name, &Settings::of(settings.clone())) + placements_bytes(placement) + origin.bytes_max()
        }
        Command::SetQueue { queue, .. } => queue.bytes_max(),
        Command::ChangeOrigin(change) => change.growth(),
        Command::AddPartitions { placement, .. }
        | Command::CreateCoordinators { placement, .. } => placements_bytes(placement),
        Command::AlterTopic { changes, .. } | Command::SetClusterSettings { changes } => changes
            .iter()
            .filter_map(|(name, value)| Some(string_bytes(name) + string_bytes(value.as_deref()?)))
            .sum(),
        Command::MoveReplicas { moves, .. } | Command::Recover { survivors: moves, .. } => {
            // The move state also records the previous replicas.
            let replicas = moves.iter().map(|entry| 2 * entry.replicas.len().max(REPLICAS_MAX));
            replicas.sum::<usize>() * RELOCATED_BYTES_MAX
        }
        Command::SetUser { name, user } => user.as_ref().map_or(0, |user| user_bytes(name, user)),
        Command::ChangeRules { add, .. } => add.iter().map(Rule::bytes).sum(),
        Command::SetToken { token, .. } => token.as_ref().map_or(0, Token::bytes),
        Command::SetQuota { owner, .. } => owner.bytes(),
        // Revoking access must always succeed. The number of recorded deletions has a limit of its
        // own.
        Command::DeleteUser { .. }
        // A broker whose address changed must be able to register. Brokers are few, and the codec's
        // limit has headroom for them.
        | Command::Register(_)
        | Command::Found { .. }
        | Command::DeleteTopic { .. }
        | Command::DeleteQueue { .. }
        | Command::ReserveProducerIds
        | Command::NoteSoftware { .. }
        | Command::NoteListeners { .. }
        | Command::FinishMove { .. }
        | Command::SetBrokerState { .. }
        | Command::RemoveBroker { .. }
        | Command::Finalize { .. } => 0,
    }
}

fn software_bytes(software: &Software) -> usize {
    string_bytes(&software.version) + 2 * NUMBER_BYTES_MAX
}

fn listeners_bytes(listeners: &Listeners) -> usize {
    let sizes = listeners.iter().map(|(name, address)| string_bytes(name) + string_bytes(address));
    sizes.sum::<usize>() + 2 * NUMBER_BYTES_MAX
}

fn broker_bytes(broker: &Registration) -> usize {
    let rack = broker.rack.as_deref().map_or(0, string_bytes);
    2 * NUMBER_BYTES_MAX
        + string_bytes(&broker.http)
        + string_bytes(&broker.peer)
        + 1
        + rack
        + UUID_BYTES_MAX
}

fn topic_bytes(name: &TopicName, topic: &Topic) -> usize {
    empty_topic_bytes(name, &topic.settings)
        + topic.partitions.iter().map(placement_bytes).sum::<usize>()
}

fn empty_topic_bytes(name: &TopicName, settings: &Settings) -> usize {
    let settings: usize =
        settings.iter().map(|(name, value)| string_bytes(name) + string_bytes(value)).sum();
    string_bytes(name.as_str()) + UUID_BYTES_MAX + settings + 2 * NUMBER_BYTES_MAX
}

fn placements_bytes(placement: &[Vec<NodeId>]) -> usize {
    placement.iter().map(|replicas| replica_list_bytes(replicas.len())).sum()
}

fn placement_bytes(placement: &Placement) -> usize {
    replica_list_bytes(placement.replicas.len())
}

/// Returns the maximum encoded size of a group id and its replica list.
fn replica_list_bytes(replicas: usize) -> usize {
    (2 + replicas) * NUMBER_BYTES_MAX
}

fn string_bytes(text: &str) -> usize {
    text.len() + NUMBER_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use uuid::Uuid;

    /// Returns an image with three brokers, coordinators and as many topics as fit, and the error
    /// for the next topic.
    fn full_image() -> (Image, Error) {
        let mut image = Image::default();
        for id in 1..=3 {
            let broker = Registration {
                id: NodeId(u64::MAX - id),
                http: "h".repeat(100),
                peer: "p".repeat(100),
                rack: Some("r".repeat(100)),
                disk: Uuid::max(),
            };
            image.apply(Command::Register(broker)).unwrap();
        }
        let replicas = || (1..=3).map(|id| NodeId(u64::MAX - id)).collect();
        let coordinators = Command::CreateCoordinators {
            placed_at: image.revision(),
            placement: vec![replicas(); 16],
        };
        image.apply(coordinators).unwrap();
        let settings = BTreeMap::from([("retention.ms".to_owned(), "1".repeat(100))]);
        for number in 0.. {
            let command = Command::CreateTopic {
                name: TopicName::new(&format!("topic-{number}")).unwrap(),
                id: topic_id(number),
                placed_at: image.revision(),
                placement: vec![replicas(); 1000],
                settings: settings.clone(),
            };
            match image.apply(command) {
                Ok(_) => {}
                Err(Refusal::Rejected(error)) => return (image, error),
                Err(Refusal::Stale) => panic!("the placement is fresh"),
            }
        }
        unreachable!("an image is bounded");
    }

    fn topic_id(number: u32) -> Uuid {
        Uuid::from_u128(u128::MAX - u128::from(number))
    }

    #[test]
    fn a_full_image_encodes_within_the_size_limit_and_round_trips() {
        let (image, error) = full_image();
        assert_eq!(error.kind, ErrorKind::PolicyViolation);
        let bytes = image.encode();
        assert!(bytes.len() <= image.encoded_bytes_max());
        assert!(image.encoded_bytes_max() <= IMAGE_BYTES_MAX);
        assert_eq!(Image::decode(&bytes).unwrap(), image);
    }

    #[test]
    fn a_full_image_rejects_additions_until_something_is_deleted() {
        let (mut image, _) = full_image();
        let name = |number: u32| TopicName::new(&format!("topic-{number}")).unwrap();
        let long = Some("x".repeat(60_000));
        let changes = BTreeMap::from([("retention.ms".to_owned(), long)]);
        let alter = Command::AlterTopic { name: name(0), changes };
        let before = image.clone();
        assert!(image.apply(alter.clone()).is_err());
        assert_eq!(image, before);
        for number in [1, 2] {
            let delete = Command::DeleteTopic { name: name(number), id: topic_id(number) };
            image.apply(delete).unwrap();
        }
        image.apply(alter).unwrap();
    }
}
