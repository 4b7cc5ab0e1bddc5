//! Pins the limits with the literal values of released versions. A failure means that a change
//! needs a feature level.

use crate::error::ErrorKind;
use crate::metadata::fixtures::{
    add_partitions, claim, create_coordinators, create_token, create_topic, create_user,
    move_group, set_queue, topic, user,
};
use crate::metadata::{Command, Image, Refusal, Software, User};
use crate::security::quota::{Quota, QuotaOwner};
use crate::security::{Mechanism, Operation, Permission, ResourceKind, Rule, Verifier};
use raft::NodeId;
use std::collections::BTreeMap;

/// Applies the command that `plan` makes for the image.
fn apply(image: &mut Image, plan: impl Fn(&Image) -> Command) -> Result<(), ErrorKind> {
    match image.apply(plan(image)) {
        Ok(_) => Ok(()),
        Err(Refusal::Rejected(error)) => Err(error.kind),
        Err(Refusal::Stale) => panic!("the command was planned for this image"),
    }
}

/// Returns a copy of the image in which a setting takes all but `room` bytes of the limit.
fn with_room(image: &Image, room: usize) -> Image {
    let padding = "x".repeat(12_582_912 - image.encoded_bytes_max() - 19 - room);
    let changes = [("p".to_owned(), Some(padding))].into();
    let mut padded = image.clone();
    padded.apply(Command::SetClusterSettings { changes }).unwrap();
    padded
}

/// Applies a command, and asserts the exact room that it needs to be accepted and that it takes
/// afterwards.
#[track_caller]
fn assert_cost(image: &mut Image, needs: usize, takes: isize, plan: impl Fn(&Image) -> Command) {
    assert_eq!(apply(&mut with_room(image, needs), &plan), Ok(()));
    if needs > 0 {
        assert_eq!(apply(&mut with_room(image, needs - 1), &plan), Err(ErrorKind::PolicyViolation));
    }
    let before = image.encoded_bytes_max().cast_signed();
    apply(image, plan).unwrap();
    assert_eq!(image.encoded_bytes_max().cast_signed() - before, takes);
}

#[test]
fn topics_and_queues_take_fixed_shares_of_12_mib() {
    let image = &mut Image::with_brokers(2);
    assert_cost(image, 80, 80, |image| create_topic(image, 1, &[1]));
    assert_cost(image, 27, 27, |image| add_partitions(image, 1, 1));
    assert_cost(image, 27, 27, |image| create_coordinators(image, 1));
    assert_cost(image, 720, 216, |image| move_group(image, 1, &[2]));
    assert_cost(image, 172, 172, |_| claim(1));
    assert_cost(image, 139, 139, |image| set_queue(image, 1));
    assert_cost(image, 20, 20, |_| Command::AlterTopic {
        name: topic(1),
        changes: [("a".to_owned(), Some("b".to_owned()))].into(),
    });
}

#[test]
fn users_and_their_rights_take_fixed_shares_of_12_mib() {
    let image = &mut Image::default();
    let mut account = User { roles: ["r".to_owned()].into(), ..User::default() };
    let verifier = Verifier::of_salted(Mechanism::Sha256, vec![0; 4], 4096, &[0; 32]);
    account.password.set(Mechanism::Sha256, Some(verifier));
    let rule = Rule {
        principal: "User:u".to_owned(),
        host: "*".to_owned(),
        permission: Permission::Allow,
        operation: Operation::Read,
        resource: ResourceKind::Topic,
        name: "t".to_owned(),
        is_prefix: false,
    };
    assert_cost(image, 160, 160, |_| Command::SetUser {
        name: user("u"),
        user: Some(account.clone()),
    });
    assert_cost(image, 61, 61, |_| create_token("u"));
    assert_cost(image, 71, 71, |_| Command::ChangeRules {
        add: vec![rule.clone()],
        remove: Vec::new(),
    });
    assert_cost(image, 127, 127, |_| Command::SetQuota {
        owner: QuotaOwner { user: Some("u".to_owned()), ..QuotaOwner::default() },
        quota: Quota { request_percentage: Some(1.into()), ..Quota::default() },
    });
    assert_cost(image, 0, -400, |_| Command::DeleteUser { name: user("u"), at_ms: 0 });
}

#[test]
fn brokers_count_towards_the_limit_but_need_no_room() {
    assert_eq!(Image::default().encoded_bytes_max(), 201);
    let image = &mut Image::with_brokers(1);
    assert_eq!(image.encoded_bytes_max(), 263);
    let broker = NodeId(1);
    assert_cost(image, 0, 28, |_| Command::NoteSoftware {
        broker,
        software: Software { version: "1".to_owned(), level: 1 },
    });
    assert_cost(image, 0, 38, |_| Command::NoteListeners {
        broker,
        listeners: [("a".to_owned(), "b".to_owned())].into(),
    });
    assert_cost(image, 0, -94, |_| Command::RemoveBroker { broker });
}

#[test]
fn a_topic_has_at_most_1000_partitions_below_level_5_and_then_4000() {
    let image = &mut Image::with_brokers(1);
    apply(image, |image| create_topic(image, 1, &[1])).unwrap();
    assert_eq!(apply(image, |image| add_partitions(image, 1, 999)), Ok(()));
    assert_eq!(apply(image, |image| add_partitions(image, 1, 1)), Err(ErrorKind::InvalidSettings));
    apply(image, |_| Command::Finalize { software: Software::current(4) }).unwrap();
    assert_eq!(apply(image, |image| add_partitions(image, 1, 1)), Err(ErrorKind::InvalidSettings));
    apply(image, |_| Command::Finalize { software: Software::current(5) }).unwrap();
    assert_eq!(image.check_partition_count(4000), Ok(()));
    assert_eq!(apply(image, |image| add_partitions(image, 1, 3000)), Ok(()));
    assert_eq!(apply(image, |image| add_partitions(image, 1, 1)), Err(ErrorKind::InvalidSettings));
}

#[test]
fn a_cluster_has_at_most_256_coordinators() {
    let image = &mut Image::with_brokers(1);
    assert_eq!(
        apply(image, |image| create_coordinators(image, 257)),
        Err(ErrorKind::InvalidSettings)
    );
    assert_eq!(apply(image, |image| create_coordinators(image, 256)), Ok(()));
}

#[test]
fn the_last_10_000_deleted_users_are_remembered() {
    // Load most deletions from a checkpoint, because creating a user measures the whole image,
    // which is slow.
    let deleted: BTreeMap<_, i64> =
        (1..10_000).map(|at_ms| (user(&format!("u{at_ms}")), at_ms)).collect();
    let checkpoint = storage::codec::encode_versioned(8, &(Image::default(), deleted));
    let mut image = Image::decode(&checkpoint).unwrap();
    for (name, remembers_oldest) in [("at-limit", true), ("beyond", false)] {
        image.apply(create_user(name)).unwrap();
        image.apply(Command::DeleteUser { name: user(name), at_ms: 10_000 }).unwrap();
        assert_eq!(image.access().is_deleted(&user("u1")), remembers_oldest);
    }
}

#[test]
fn a_stored_topic_name_has_at_most_249_bytes() {
    for (bytes, is_valid) in [(249, true), (250, false)] {
        let stored = storage::codec::encode(&"t".repeat(bytes));
        assert_eq!(storage::codec::decode::<protocol::TopicName>(&stored).is_ok(), is_valid);
    }
}
