//! Tests of `Image::apply`, one per rule.

use super::*;

fn broker(id: u64) -> Registration {
    Registration {
        id: NodeId(id),
        http: format!("h{id}:8080"),
        peer: format!("h{id}:7001"),
        rack: None,
        disk: Uuid::from_u128(u128::from(id)),
    }
}

fn name(name: &str) -> TopicName {
    TopicName::new(name).unwrap()
}

fn three_brokers() -> Image {
    let mut image = Image::default();
    image.apply(Command::Found { cluster: Uuid::from_u128(99) }).unwrap();
    for id in 1..=3 {
        image.apply(Command::Register(broker(id))).unwrap();
    }
    image
}

fn create(image: &Image, topic: &str, partitions: usize) -> Command {
    Command::CreateTopic {
        name: name(topic),
        id: Uuid::from_u128(1),
        placed_at: image.revision(),
        placement: vec![vec![NodeId(1), NodeId(2), NodeId(3)]; partitions],
        settings: BTreeMap::new(),
    }
}

fn rejection_kind(result: CommandResult) -> ErrorKind {
    match result {
        Err(Refusal::Rejected(error)) => error.kind,
        other => panic!("{other:?} is not a rejection"),
    }
}

#[test]
fn each_reservation_of_producer_ids_has_a_revision_of_its_own() {
    let mut image = Image::default();
    let revisions: Vec<u64> =
        (0..3).map(|_| image.apply(Command::ReserveProducerIds).unwrap()).collect();
    assert_eq!(revisions, [1, 2, 3]);
}

#[test]
fn only_the_first_bootstrap_command_sets_the_cluster_id() {
    let mut image = three_brokers();
    let before = image.clone();
    image.apply(Command::Found { cluster: Uuid::from_u128(5) }).unwrap();
    assert_eq!(image, before);
    assert_eq!(image.cluster(), Uuid::from_u128(99));
}

#[test]
fn a_known_broker_id_on_another_disk_is_rejected_with_both_disk_ids() {
    let mut image = three_brokers();
    let wiped = Registration { disk: Uuid::from_u128(77), ..broker(2) };
    let Err(Refusal::Rejected(error)) = image.apply(Command::Register(wiped)) else {
        panic!("accepted")
    };
    assert!(error.message.contains("node 2"), "{error}");
    assert!(error.message.contains(&Uuid::from_u128(2).to_string()), "{error}");
    assert!(error.message.contains(&Uuid::from_u128(77).to_string()), "{error}");
}

#[test]
fn a_broker_moves_to_another_address() {
    let mut image = three_brokers();
    let moved = Registration { http: "elsewhere:1".into(), ..broker(2) };
    image.apply(Command::Register(moved.clone())).unwrap();
    assert_eq!(image.broker(NodeId(2)), Some(&moved));
}

#[test]
fn an_identical_registration_changes_nothing() {
    let mut image = three_brokers();
    let before = image.revision();
    assert_eq!(image.apply(Command::Register(broker(3))), Ok(before));
}

#[test]
fn each_partition_gets_its_own_raft_group() {
    let mut image = three_brokers();
    image.apply(create(&image, "a", 2)).unwrap();
    image.apply(create(&image, "b", 1)).unwrap();
    let groups: Vec<u64> = image.hosted_by(NodeId(1)).map(|(_, p)| p.group.get()).collect();
    assert_eq!(groups, [1, 2, 3]);
    let (topic, partition, ..) = image.group(GroupId::new(2)).unwrap();
    assert_eq!((topic.as_str(), partition), ("a", PartitionId(1)));
}

#[test]
fn a_duplicate_topic_name_is_rejected() {
    let mut image = three_brokers();
    image.apply(create(&image, "a", 1)).unwrap();
    let duplicate = create(&image, "a", 1);
    assert_eq!(rejection_kind(image.apply(duplicate)), ErrorKind::TopicExists);
}

#[test]
fn a_placement_from_an_older_image_is_stale() {
    let mut image = three_brokers();
    let stale = create(&image, "b", 1);
    image.apply(create(&image, "a", 1)).unwrap();
    assert_eq!(image.apply(stale), Err(Refusal::Stale));
}

#[test]
fn a_placement_requires_distinct_known_brokers() {
    let mut image = three_brokers();
    for replicas in [vec![], vec![NodeId(1), NodeId(1)], vec![NodeId(9)]] {
        let command = Command::CreateTopic {
            name: name("a"),
            id: Uuid::nil(),
            placed_at: image.revision(),
            placement: vec![replicas],
            settings: BTreeMap::new(),
        };
        assert_eq!(rejection_kind(image.apply(command)), ErrorKind::InvalidSettings);
    }
}

#[test]
fn a_topic_has_at_most_a_thousand_partitions() {
    let mut image = three_brokers();
    image.apply(create(&image, "a", 1000)).unwrap();
    let more = Command::AddPartitions {
        name: name("a"),
        placed_at: image.revision(),
        placement: vec![vec![NodeId(1)]],
    };
    assert_eq!(rejection_kind(image.apply(more)), ErrorKind::InvalidSettings);
    let empty = create(&image, "b", 0);
    assert_eq!(rejection_kind(image.apply(empty)), ErrorKind::InvalidSettings);
}

#[test]
fn added_partitions_are_numbered_after_the_existing_ones() {
    let mut image = three_brokers();
    image.apply(create(&image, "a", 1)).unwrap();
    image.apply(create(&image, "b", 1)).unwrap();
    let more = Command::AddPartitions {
        name: name("a"),
        placed_at: image.revision(),
        placement: vec![vec![NodeId(2), NodeId(3), NodeId(1)]],
    };
    image.apply(more).unwrap();
    let (_, placement) = image.partition(&name("a"), PartitionId(1)).unwrap();
    assert_eq!(placement.group, GroupId::new(3));
    assert_eq!(placement.replicas, [NodeId(2), NodeId(3), NodeId(1)]);
}

#[test]
fn a_deleted_group_is_known_as_deleted_and_never_used_again() {
    let mut image = three_brokers();
    image.apply(create(&image, "a", 2)).unwrap();
    assert!(!image.is_deleted(GroupId::new(1)));
    image.apply(Command::DeleteTopic { name: name("a"), id: Uuid::from_u128(1) }).unwrap();
    assert!(image.is_deleted(GroupId::new(1)));
    assert!(!image.is_deleted(GroupId::new(3)), "not yet allocated");
    assert!(!image.is_deleted(crate::metadata::METADATA_GROUP));
    image.apply(create(&image, "a", 1)).unwrap();
    let (_, placement) = image.partition(&name("a"), PartitionId(0)).unwrap();
    assert_eq!(placement.group, GroupId::new(3));
}

#[test]
fn a_recreated_topic_is_not_deleted_by_a_stale_request() {
    let mut image = three_brokers();
    image.apply(create(&image, "a", 1)).unwrap();
    let stale = Command::DeleteTopic { name: name("a"), id: Uuid::from_u128(1234) };
    assert_eq!(rejection_kind(image.apply(stale)), ErrorKind::UnknownTopic);
    assert!(image.topic(&name("a")).is_ok());
}

#[test]
fn an_altered_setting_can_be_reset() {
    let mut image = three_brokers();
    image.apply(create(&image, "a", 1)).unwrap();
    let alter = |value: Option<&str>| Command::AlterTopic {
        name: name("a"),
        changes: BTreeMap::from([("flush.policy".to_owned(), value.map(str::to_owned))]),
    };
    image.apply(alter(Some("os"))).unwrap();
    assert_eq!(image.topic(&name("a")).unwrap().settings.flush(), storage::FlushPolicy::Os);
    image.apply(alter(None)).unwrap();
    assert_eq!(image.topic(&name("a")).unwrap().settings, Settings::default());
}

#[test]
fn a_checkpoint_restores_the_same_image() {
    let mut image = three_brokers();
    image.apply(create(&image, "a", 3)).unwrap();
    let restored = Image::decode(&image.encode()).unwrap();
    assert_eq!(restored, image);
}

#[test]
fn a_damaged_checkpoint_is_an_error() {
    let mut bytes = three_brokers().encode();
    bytes.truncate(bytes.len() - 1);
    assert_eq!(Image::decode(&bytes).unwrap_err().kind(), io::ErrorKind::InvalidData);
}

#[test]
fn checkpoints_in_older_formats_are_still_readable() {
    let mut image = three_brokers();
    image.apply(create(&image, "a", 3)).unwrap();
    let v1 = (
        image.revision,
        image.cluster,
        image.brokers.clone(),
        image.topics.clone(),
        image.next_group,
        image.coordinators.clone(),
    );
    assert_eq!(Image::decode(&storage::codec::encode(&v1)).unwrap(), image);
    let v2 = (v1, &image.software, &image.versions);
    assert_eq!(Image::decode(&storage::codec::encode_versioned(2, &v2)).unwrap(), image);
    let v3 = (v2, &image.listeners);
    assert_eq!(Image::decode(&storage::codec::encode_versioned(3, &v3)).unwrap(), image);
    let v4 = (v3, &image.relocations, &image.states, &image.removed);
    let v5 = (v4, &image.access);
    assert_eq!(Image::decode(&storage::codec::encode_versioned(5, &v5)).unwrap(), image);
    let v6 = (v5, &image.settings);
    assert_eq!(Image::decode(&storage::codec::encode_versioned(6, &v6)).unwrap(), image);
    let unsupported = storage::codec::encode_versioned(formats::FORMAT_MAX + 1, &image);
    assert_eq!(Image::decode(&unsupported).unwrap_err().kind(), io::ErrorKind::Unsupported);
}

#[test]
fn a_broker_leaves_once_it_has_no_replica_and_its_id_is_never_used_again() {
    let mut image = three_brokers();
    image.apply(create(&image, "a", 1)).unwrap();
    let third = NodeId(3);
    let remove = Command::RemoveBroker { broker: NodeId(3) };
    let state = Command::SetBrokerState { broker: third, state: BrokerState::Leaving };
    image.apply(state).unwrap();
    assert_eq!(image.state_of(third), BrokerState::Leaving);
    assert_eq!(rejection_kind(image.apply(remove.clone())), ErrorKind::PolicyViolation);
    let id = image.topic(&name("a")).unwrap().id;
    image.apply(Command::DeleteTopic { name: name("a"), id }).unwrap();
    image.apply(remove.clone()).unwrap();
    assert_eq!((image.broker(third), image.removed().collect::<Vec<_>>()), (None, vec![third]));
    assert_eq!(image.state_of(third), BrokerState::Active);
    let after = image.clone();
    image.apply(remove).unwrap();
    let other_disk = Registration { disk: Uuid::from_u128(77), ..broker(3) };
    for registration in [broker(3), other_disk] {
        assert_eq!(
            rejection_kind(image.apply(Command::Register(registration))),
            ErrorKind::InvalidRequest
        );
    }
    assert_eq!(image, after);
    assert_eq!(Image::decode(&image.encode()).unwrap(), image);
}

#[test]
fn the_feature_level_can_be_raised_but_not_lowered() {
    let mut image = three_brokers();
    let software = |level| Software { version: format!("0.{level}.0"), level };
    for (level, expected) in [(3, 3), (2, 3), (4, 4)] {
        image.apply(Command::Finalize { software: software(level) }).unwrap();
        assert_eq!(image.software(), &software(expected));
    }
    let broker = NodeId(2);
    image.apply(Command::NoteSoftware { broker, software: software(3) }).unwrap();
    assert_eq!(image.version_of(broker), Some(&software(3)));
}

fn create_coordinators(image: &Image, count: usize) -> Command {
    let placement = vec![vec![NodeId(1), NodeId(2), NodeId(3)]; count];
    Command::CreateCoordinators { placed_at: image.revision(), placement }
}

#[test]
fn coordinators_are_created_once_and_their_count_is_fixed() {
    let mut image = three_brokers();
    assert_eq!(image.coordinator_of("g"), None);
    image.apply(create(&image, "t", 1)).unwrap();
    image.apply(create_coordinators(&image, 4)).unwrap();
    let before = image.clone();
    assert_eq!(image.apply(create_coordinators(&image, 8)), Ok(before.revision()));
    assert_eq!(image, before);
    assert_eq!(image.coordinators().count(), 4);
    assert_eq!(image.coordinators_on(NodeId(2)).count(), 4);
}

#[test]
fn a_coordinator_group_has_no_partition_and_is_not_considered_deleted() {
    let mut image = three_brokers();
    image.apply(create(&image, "t", 1)).unwrap();
    image.apply(create_coordinators(&image, 2)).unwrap();
    let restored = Image::decode(&image.encode()).unwrap();
    assert_eq!(restored, image);
    for image in [image, restored] {
        let coordinator = GroupId::new(3);
        assert!(image.is_coordinator(coordinator) && !image.is_coordinator(GroupId::new(1)));
        assert_eq!(image.group(coordinator), None);
        assert_eq!(image.placement(coordinator).unwrap().replicas.len(), 3);
        assert!(!image.is_deleted(coordinator));
        let names: Vec<String> = (0..5).map(|id| image.name_of(GroupId::new(id))).collect();
        assert_eq!(names, ["the metadata", "t-0", "coordinator 0", "coordinator 1", "group 4"]);
    }
}

#[test]
fn consumer_groups_are_spread_over_the_coordinators() {
    let mut image = three_brokers();
    image.apply(create_coordinators(&image, 4)).unwrap();
    let coordinator_of =
        |group: u32| image.coordinator_of(&format!("group-{group}")).unwrap().1.group;
    let used: std::collections::BTreeSet<GroupId> = (0..64).map(coordinator_of).collect();
    assert_eq!(used.len(), 4);
    assert_eq!(coordinator_of(7), coordinator_of(7));
}

#[test]
fn too_many_coordinators_are_rejected() {
    let mut image = three_brokers();
    let result = image.apply(create_coordinators(&image, 257));
    assert_eq!(rejection_kind(result), ErrorKind::InvalidSettings);
}

#[test]
fn deleted_users_are_appended_to_the_checkpoint_only_if_there_are_any() {
    let name = crate::security::UserName::new("bob").unwrap();
    let user = Some(crate::metadata::User::default());
    let mut removed = Image::default();
    let mut deleted = Image::default();
    for (image, command) in [
        (&mut removed, Command::SetUser { name: name.clone(), user: None }),
        (&mut deleted, Command::DeleteUser { name: name.clone(), at_ms: 3 }),
    ] {
        image.apply(Command::SetUser { name: name.clone(), user: user.clone() }).unwrap();
        image.apply(command).unwrap();
    }
    let without = removed.encode();
    assert_eq!(storage::codec::version_of(&without), 7);
    assert_eq!(deleted.encode(), [b"\x02\x08", &without[2..], b"\x01\x03bob\x06"].concat());
    assert_eq!(Image::decode(&deleted.encode()).unwrap(), deleted);
}
