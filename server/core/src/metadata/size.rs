//! An upper bound on the encoded size of an image. A metadata checkpoint is a single codec value,
//! so any command that could make the image exceed the codec's size limit is rejected.

use super::access::user_bytes;
use super::apply_limits::{
    FIELDS_BYTES_MAX, IMAGE_BYTES_MAX, MOVED_GROUP_BYTES_MAX, MOVED_NODE_BYTES_MAX,
    NUMBER_BYTES_MAX, REPAIRED_BOUND_MAX, REPAIRED_BYTES_MAX, REPLICAS_MAX, UUID_BYTES_MAX,
};
use super::command::{Command, MoveCause, Refusal};
use super::image::{Image, empty_topic_bytes, replica_list_bytes, string_bytes};
use super::level::Software;
use super::registration::{Listeners, Registration};
use super::settings::Settings;
use crate::error::{Error, ErrorKind};
use crate::history::rules::{BOUNDED_MOVES_LEVEL, RELOCATED_BYTES_MAX};
use crate::security::{Rule, Token};
use raft::NodeId;
use storage::MemoryPart;

/// The estimated ratio of an image's size in memory to the bound on its encoded size.
const IN_MEMORY_FACTOR: usize = 4;

const _: () = assert!(
    REPAIRED_BYTES_MAX + (1 << 20) <= storage::codec::VALUE_BYTES_MAX,
    "a checkpoint must leave space for the Raft state around the image"
);

impl Image {
    /// Returns an upper bound on the encoded size of the image.
    pub fn encoded_bytes_max(&self) -> usize {
        let brokers: usize = self.brokers().map(broker_bytes).sum();
        let versions: usize =
            self.brokers().filter_map(|b| self.version_of(b.id)).map(software_bytes).sum();
        let listeners: usize =
            self.brokers().filter_map(|b| self.listeners_of(b.id)).map(listeners_bytes).sum();
        let moved = if self.has_level(BOUNDED_MOVES_LEVEL) {
            self.relocations.size() * MOVED_GROUP_BYTES_MAX
                + self.totals.relocated_nodes * MOVED_NODE_BYTES_MAX
        } else {
            self.totals.relocated_nodes * RELOCATED_BYTES_MAX
        };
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
            + self.totals.placed_bytes
            + moved
            + removed
            + self.forks().len() * 8 * NUMBER_BYTES_MAX
            + self.single_replica_topics.size() * UUID_BYTES_MAX
            + self.reserved_bytes_max()
            + self.holds_bytes_max()
            + self.totals.access_bytes
            + settings
            + self.origins().bytes_max()
            + self.tier_location().bytes_max()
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
        if bytes <= IMAGE_BYTES_MAX || self.is_repair_that_fits(command) {
            return Ok(());
        }
        let message = format!(
            "the cluster metadata would grow to {bytes} bytes, above the limit of {IMAGE_BYTES_MAX}: \
             delete topics first"
        );
        Err(Refusal::Rejected(Error::new(ErrorKind::PolicyViolation, message)))
    }

    /// Returns whether a command restores redundancy, and leaves an image that fits into a
    /// checkpoint. Only an image near its limit gets here, so it can afford to measure the result.
    fn is_repair_that_fits(&self, command: &Command) -> bool {
        let is_repair = matches!(
            command,
            Command::Recover { .. }
                | Command::MoveReplicas { cause: MoveCause::Repair | MoveCause::Decommission, .. }
        );
        if !is_repair || !self.has_level(BOUNDED_MOVES_LEVEL) {
            return false;
        }
        let mut repaired = self.clone();
        // A command that is refused for another reason changes nothing, and reports that reason.
        repaired.execute_unchecked(command.clone()).is_err()
            || (repaired.encoded_bytes_max() <= REPAIRED_BOUND_MAX
                && repaired.encode().len() <= REPAIRED_BYTES_MAX)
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

fn placements_bytes(placement: &[Vec<NodeId>]) -> usize {
    placement.iter().map(|replicas| replica_list_bytes(replicas.len())).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::NewPlacement;
    use protocol::TopicName;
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

    fn finalize(image: &mut Image) {
        image
            .apply(Command::Finalize { software: Software::current(BOUNDED_MOVES_LEVEL) })
            .unwrap();
    }

    fn register(image: &mut Image, id: u64) {
        let broker = image.brokers().next().unwrap().clone();
        image.apply(Command::Register(Registration { id: NodeId(id), ..broker })).unwrap();
    }

    /// Returns the command that moves every replica on `from` to `to`.
    fn replace(image: &Image, from: NodeId, to: NodeId, cause: MoveCause) -> Command {
        let moves = image.hosted_by(from).map(|(_, placement)| {
            let replicas = placement.replicas.iter().map(|it| if *it == from { to } else { *it });
            NewPlacement { group: placement.group, replicas: replicas.collect() }
        });
        Command::MoveReplicas { placed_at: image.revision(), moves: moves.collect(), cause }
    }

    fn fill_with_topics(image: &mut Image, topics: u32) {
        for number in 0..topics {
            let command = Command::CreateTopic {
                name: TopicName::new(&format!("topic-{number}")).unwrap(),
                id: topic_id(number),
                placed_at: image.revision(),
                placement: vec![vec![NodeId(1), NodeId(2), NodeId(3)]; 100],
                settings: BTreeMap::new(),
            };
            if image.apply(command).is_err() {
                return;
            }
        }
    }

    #[test]
    fn every_partition_of_a_full_image_can_be_repaired() {
        let mut image = Image::with_brokers(4);
        fill_with_topics(&mut image, u32::MAX);
        let replace_broker = |image: &mut Image, cause| {
            image.apply(replace(image, NodeId(3), NodeId(4), cause)).is_ok()
        };
        assert!(!replace_broker(&mut image, MoveCause::Repair), "as earlier levels decide");
        finalize(&mut image);
        assert!(!replace_broker(&mut image, MoveCause::Balance));
        assert!(replace_broker(&mut image, MoveCause::Repair));
        assert!(image.moves().count() > 250_000);
        assert!(Image::decode(&image.encode()).unwrap() == image);
    }

    #[test]
    fn replacing_every_broker_again_and_again_leaves_no_history() {
        let mut image = Image::with_brokers(3);
        fill_with_topics(&mut image, 3);
        let mut sizes = Vec::new();
        for old in 1..=18 {
            if old == 7 {
                finalize(&mut image);
            }
            register(&mut image, old + 3);
            let cause = MoveCause::Decommission;
            image.apply(replace(&image, NodeId(old), NodeId(old + 3), cause)).unwrap();
            let moves: Vec<_> = image.moves().map(|(group, it)| (group, it.since)).collect();
            assert!(image.encode().len() <= image.encoded_bytes_max());
            for (group, since) in moves {
                image.apply(Command::FinishMove { group, since }).unwrap();
            }
            image.apply(Command::RemoveBroker { broker: NodeId(old) }).unwrap();
            image.check_invariants().unwrap();
            sizes.push(image.totals.relocated_nodes / 300);
        }
        assert_eq!(sizes[..6], [4, 5, 6, 7, 8, 9], "as earlier levels decide");
        assert_eq!(sizes[6..], [3; 12]);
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
