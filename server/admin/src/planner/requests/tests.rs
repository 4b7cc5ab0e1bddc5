//! Tests of requested moves.

use super::*;
use server_core::metadata::Command;
use std::collections::BTreeMap;
use uuid::Uuid;

fn nodes(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

/// Returns an image with `brokers` brokers and a topic of six partitions on the first three.
fn image(brokers: u64) -> Image {
    let mut image = Image::with_brokers(brokers);
    let order = [[1, 2, 3], [2, 3, 1], [3, 1, 2]];
    let command = Command::CreateTopic {
        name: topic(),
        id: Uuid::nil(),
        placed_at: image.revision(),
        placement: order.iter().chain(&order).map(|ids| nodes(ids)).collect(),
        settings: BTreeMap::new(),
    };
    image.apply(command).unwrap();
    image
}

fn topic() -> TopicName {
    TopicName::new("t").unwrap()
}

fn replicas(plan: &[NewPlacement]) -> Vec<Vec<NodeId>> {
    plan.iter().map(|target| target.replicas.clone()).collect()
}

#[test]
fn draining_a_broker_spreads_its_replicas_evenly_and_moves_no_others() {
    let image = image(5);
    let snapshot = Snapshot::with_live(&[1, 2, 4, 5]);
    let request = MoveRequest::Away { brokers: nodes(&[3]), to: None, cause: MoveCause::Repair };
    let plan = plan(&image, &snapshot, &request).unwrap();
    assert_eq!(plan.len(), 6);
    for (target, previous) in plan.iter().zip(image.topic(&topic()).unwrap().partitions.iter()) {
        let unchanged =
            target.replicas.iter().zip(&previous.replicas).filter(|(new, old)| new == old);
        assert_eq!(unchanged.count(), 2, "{target:?}");
    }
    let count_on = |node| replicas(&plan).concat().iter().filter(|it| **it == NodeId(node)).count();
    assert_eq!((count_on(3), count_on(4), count_on(5)), (0, 3, 3));
    let brokers = nodes(&[3]);
    let cause = MoveCause::Decommission;
    let request = MoveRequest::Away { brokers, to: Some(NodeId(5)), cause };
    let all_to_one = replicas(&super::plan(&image, &snapshot, &request).unwrap());
    assert!(all_to_one.iter().all(|replicas| replicas.contains(&NodeId(5))));
}

#[test]
fn move_with_an_unknown_broker_is_rejected_with_its_id() {
    let image = image(3);
    let snapshot = Snapshot::with_live(&[1, 2, 3]);
    let away = |from, to| MoveRequest::Away {
        brokers: nodes(&[from]),
        to: Some(NodeId(to)),
        cause: MoveCause::Operator,
    };
    let explicit =
        PartitionMove { topic: topic(), partition: PartitionId(0), replicas: nodes(&[1, 2, 9]) };
    for request in [away(1, 9), away(9, 1), MoveRequest::Partitions(vec![explicit])] {
        let error = plan(&image, &snapshot, &request).unwrap_err();
        assert_eq!(error.kind, ErrorKind::UnknownBroker, "{request:?}");
        assert!(error.message.ends_with("there is no broker 9"), "{error}");
    }
}

#[test]
fn decommission_is_rejected_when_replicas_have_no_destination() {
    let image = image(3);
    let snapshot = Snapshot::with_live(&[1, 2, 3]);
    let request =
        MoveRequest::Away { brokers: nodes(&[3]), to: None, cause: MoveCause::Decommission };
    let error = plan(&image, &snapshot, &request).unwrap_err();
    assert_eq!(error.kind, ErrorKind::PolicyViolation);
    assert!(error.message.contains("Start another node"), "{error}");
    let request = MoveRequest::Away { brokers: nodes(&[3]), to: None, cause: MoveCause::Repair };
    assert_eq!(plan(&image, &snapshot, &request), Ok(Vec::new()));
}

#[test]
fn a_move_is_not_retriable_if_the_unresponsive_brokers_would_not_help() {
    let image = image(3);
    let snapshot = Snapshot::with_live(&[1, 2]);
    let cause = MoveCause::Decommission;
    for request in [
        MoveRequest::Away { brokers: nodes(&[2]), to: None, cause },
        MoveRequest::ReplicationFactor { topic: topic(), factor: 5 },
    ] {
        let error = plan(&image, &snapshot, &request).unwrap_err();
        assert_eq!(error.kind, ErrorKind::PolicyViolation, "{error}");
        assert!(!error.message.contains("does not respond"), "{error}");
    }
}

#[test]
fn replication_factor_can_be_raised_or_lowered() {
    let image = image(5);
    let snapshot = Snapshot::with_live(&[1, 2, 4, 5]);
    let resize_to = |factor| MoveRequest::ReplicationFactor { topic: topic(), factor };
    let unavailable = plan(&image, &Snapshot::with_live(&[1]), &resize_to(5)).unwrap_err();
    assert_eq!(unavailable.kind, ErrorKind::BrokerUnavailable);
    let fewer = replicas(&plan(&image, &snapshot, &resize_to(1)).unwrap());
    assert_eq!(fewer[..3], [nodes(&[1]), nodes(&[2]), nodes(&[1])], "3 does not respond");
    assert_eq!(plan(&image, &snapshot, &resize_to(3)), Ok(Vec::new()));
    assert_eq!(
        plan(&image, &snapshot, &resize_to(2)).unwrap_err().kind,
        ErrorKind::InvalidReplicationFactor
    );
    let more =
        replicas(&plan(&image, &Snapshot::with_live(&[1, 2, 3, 4, 5]), &resize_to(5)).unwrap());
    assert!(more.iter().all(|replicas| replicas.len() == 5));
}

#[test]
fn explicit_reassignment_is_applied_only_if_valid() {
    let image = image(5);
    let snapshot = Snapshot::with_live(&[1, 2, 3, 4]);
    let move_to = |replicas: &[u64]| {
        let topic = topic();
        let partition = PartitionId(0);
        let moves = vec![PartitionMove { topic, partition, replicas: nodes(replicas) }];
        plan(&image, &snapshot, &MoveRequest::Partitions(moves))
    };
    assert_eq!(replicas(&move_to(&[4, 1, 2]).unwrap()), [nodes(&[4, 1, 2])]);
    for (replicas, expected) in [
        (&[1, 2][..], "2 replicas"),
        (&[1, 2, 9], "no broker 9"),
        (&[1, 2, 2], "listed twice"),
        (&[1, 2, 5], "broker 5 does not respond"),
    ] {
        let error = move_to(replicas).unwrap_err();
        assert!(error.message.contains(expected) && error.message.contains("t-0"), "{error}");
    }
}

#[test]
fn only_an_in_progress_move_can_be_cancelled() {
    let mut image = image(4);
    let snapshot = Snapshot::with_live(&[1, 2, 3, 4]);
    let cancel = |partition| MoveRequest::CallOff(vec![(topic(), PartitionId(partition))]);
    assert_eq!(plan(&image, &snapshot, &cancel(0)).unwrap_err().kind, ErrorKind::NotFound);
    let group = image.topic(&topic()).unwrap().partitions[0].group;
    let moves = vec![NewPlacement { group, replicas: nodes(&[1, 2, 4]) }];
    let placed_at = image.revision();
    let cause = MoveCause::Operator;
    image.apply(Command::MoveReplicas { placed_at, moves, cause }).unwrap();
    let original = [NewPlacement { group, replicas: nodes(&[1, 2, 3]) }];
    for request in [cancel(0), MoveRequest::CallOff(Vec::new())] {
        assert_eq!(plan(&image, &snapshot, &request).unwrap(), original);
    }
}

#[test]
fn a_move_off_a_leaving_broker_is_cancelled_only_after_its_recommission() {
    let mut image = image(4);
    let snapshot = Snapshot::with_live(&[1, 2, 3, 4]);
    let group = image.topic(&topic()).unwrap().partitions[0].group;
    let moves = vec![NewPlacement { group, replicas: nodes(&[1, 2, 4]) }];
    let cause = MoveCause::Decommission;
    image.apply(Command::MoveReplicas { placed_at: image.revision(), moves, cause }).unwrap();
    let broker = NodeId(3);
    for partitions in [vec![(topic(), PartitionId(0))], Vec::new()] {
        let is_for_all = partitions.is_empty();
        let request = MoveRequest::CallOff(partitions);
        image.apply(Command::SetBrokerState { broker, state: BrokerState::Leaving }).unwrap();
        if is_for_all {
            assert!(plan(&image, &snapshot, &request).unwrap().is_empty());
        } else {
            let error = plan(&image, &snapshot, &request).unwrap_err();
            assert!(error.message.contains("ottla broker recommission 3"), "{error}");
        }
        image.apply(Command::SetBrokerState { broker, state: BrokerState::Active }).unwrap();
        assert_eq!(replicas(&plan(&image, &snapshot, &request).unwrap()), [nodes(&[1, 2, 3])]);
    }
}

#[test]
fn damaged_replica_moves_to_a_spare_broker_or_is_rebuilt_in_place() {
    let group = GroupId::new(1);
    let request = MoveRequest::Rebuild(vec![(group, Member::initial(NodeId(2)))]);
    let spare = plan(&image(4), &Snapshot::with_live(&[1, 2, 3, 4]), &request).unwrap();
    assert_eq!(replicas(&spare), [nodes(&[1, 4, 3])]);

    let mut image = image(3);
    let snapshot = Snapshot::with_live(&[1, 2, 3]);
    for step in [&[1, 3][..], &[1, 3, 2]] {
        let mut measured = snapshot.clone();
        measured.logs.entry(group).or_default().has_quorum = true;
        let automatic = crate::planner::plan(&image, &measured, crate::planner::Goals::ALL);
        let mut moves = plan(&image, &snapshot, &request).unwrap();
        moves.extend(automatic.moves.into_values().flatten());
        assert_eq!(replicas(&moves), [nodes(step)]);
        let placed_at = image.revision();
        let cause = request.cause();
        let since = image.apply(Command::MoveReplicas { placed_at, moves, cause }).unwrap();
        assert_eq!(plan(&image, &snapshot, &request).unwrap(), [], "the request is idempotent");
        let lost = MoveRequest::Away { brokers: nodes(&[3]), to: None, cause };
        assert_eq!(
            plan(&image, &snapshot, &lost).unwrap(),
            [],
            "the damaged replica is not a spare"
        );
        image.apply(Command::FinishMove { group, since }).unwrap();
        assert_eq!(image.topic(&topic()).unwrap().replication_factor(), 3);
    }
    assert_eq!(plan(&image, &snapshot, &request).unwrap(), [], "the new replica is not replaced");
}
