//! Tells a single replica that a request chooses from one that the size of the cluster forces.

use protocol::TopicName;
use server_broker::cluster::{Change, MoveRequest, NewTopic};
use server_core::metadata::{Command, Image};
use uuid::Uuid;

/// Returns the topics for which `change` is the first to choose a single replica. `command` is the
/// plan of the change, unless that needs none.
pub(crate) fn newly_chosen(image: &Image, change: &Change, command: Option<&Command>) -> Vec<Uuid> {
    let names = chosen(image, change);
    if names.is_empty() {
        return Vec::new();
    }
    if let Some(Command::CreateTopic { id, .. } | Command::CreateCopy { id, .. }) = command {
        return vec![*id];
    }
    let topics = names.into_iter().filter_map(|name| image.topic(name).ok());
    let mut ids: Vec<Uuid> =
        topics.filter(|topic| image.grows_with_cluster(topic)).map(|topic| topic.id).collect();
    ids.sort_unstable();
    ids.dedup();
    ids
}

fn chosen<'a>(image: &Image, change: &'a Change) -> Vec<&'a TopicName> {
    let is_single = |topic: &NewTopic| topic.replication_factor == Some(1) && !topic.validate_only;
    let mut names = Vec::new();
    if let Change::CreateTopic(topic) | Change::CreateAssignedTopic { topic, .. } = change {
        names.extend(is_single(topic).then_some(&topic.name));
    } else if let Change::CreateCopy { topic, .. } = change {
        // A single replica may not be the user's choice here, because mirrors and restores lower
        // the source's replication factor to what the cluster can hold.
        let is_chosen = image.presumes_single_replica_chosen(topic.name.as_str());
        names.extend((is_single(topic) && is_chosen).then_some(&topic.name));
    } else if let Change::AddAssignedPartitions { name, assignment, .. } = change {
        names.extend((assignment.replication_factor() == 1).then_some(name));
    } else if let Change::Move(MoveRequest::ReplicationFactor { topic, factor: 1 }) = change {
        names.push(topic);
    } else if let Change::Move(MoveRequest::Partitions(moves)) = change {
        names.extend(moves.iter().filter(|it| it.replicas.len() == 1).map(|it| &it.topic));
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::PartitionId;
    use protocol::api::{CopyKind, CopyState};
    use raft::NodeId;
    use server_broker::cluster::PartitionMove;
    use server_core::metadata::{Epochs, MoveCause, Origin};
    use std::collections::BTreeMap;

    #[test]
    fn only_a_request_for_one_replica_chooses_it() {
        let name = || TopicName::new("t").unwrap();
        let new = |replication_factor, validate_only| NewTopic {
            name: name(),
            partitions: None,
            replication_factor,
            config: BTreeMap::new(),
            validate_only,
        };
        let origin = Origin {
            kind: CopyKind::Mirror,
            state: CopyState::Claimed,
            session: Uuid::nil(),
            session_timeout_ms: 1000,
            source_cluster: Uuid::nil(),
            source_topic: Uuid::nil(),
            epochs: Epochs::new(),
        };
        let copy = || Change::CreateCopy { topic: new(Some(1), false), origin: origin.clone() };
        let resize =
            |factor| Change::Move(MoveRequest::ReplicationFactor { topic: name(), factor });
        let place = |count: u64| {
            let replicas = (1..=count).map(NodeId).collect();
            let target = PartitionMove { topic: name(), partition: PartitionId(0), replicas };
            Change::Move(MoveRequest::Partitions(vec![target]))
        };
        let away =
            MoveRequest::Away { brokers: vec![NodeId(1)], to: None, cause: MoveCause::Operator };
        for (brokers, change, expected) in [
            (1, Change::CreateTopic(new(None, false)), false),
            (1, Change::CreateTopic(new(Some(1), false)), true),
            (1, Change::CreateTopic(new(Some(1), true)), false),
            (3, Change::CreateTopic(new(Some(3), false)), false),
            (2, copy(), false),
            (3, copy(), true),
            (1, resize(1), true),
            (3, resize(3), false),
            (2, place(1), true),
            (3, place(3), false),
            (2, Change::Move(away), false),
        ] {
            let is_chosen = !chosen(&Image::with_brokers(brokers), &change).is_empty();
            assert_eq!(is_chosen, expected, "{change:?} on {brokers} brokers");
        }
    }
}
