//! Pins the limits with the literal values of released versions. A failure means that a change
//! needs a feature level.

use crate::coordinator::fixtures::{
    commit_offsets, commit_pending, group, join, member, spec, store_classic, subscribe_to, topics,
};
use crate::coordinator::{Command, GroupName, Groups, planner};
use crate::error::ErrorKind;

#[track_caller]
fn assert_full(groups: &mut Groups, command: Command) {
    assert_eq!(groups.apply(command).unwrap_err().kind, ErrorKind::GroupFull);
}

/// Returns a copy of the groups in which a classic group takes all but `room` bytes of the limit.
fn with_room(groups: &Groups, room: usize) -> Groups {
    let used = groups.encoded_bytes_max() - Groups::default().encoded_bytes_max();
    let mut padded = groups.clone();
    padded.apply(store_classic("p", 12_582_912 - used - 318 - room)).unwrap();
    padded
}

/// Applies a command, and asserts the exact room that it needs to be accepted and that it takes
/// afterwards.
#[track_caller]
fn assert_cost(groups: &mut Groups, needs: usize, takes: usize, command: Command) {
    with_room(groups, needs).apply(command.clone()).unwrap();
    assert_full(&mut with_room(groups, needs - 1), command.clone());
    let before = groups.encoded_bytes_max();
    groups.apply(command).unwrap();
    assert_eq!(groups.encoded_bytes_max() - before, takes);
}

#[test]
fn members_and_offsets_take_fixed_shares_of_12_mib() {
    let groups = &mut Groups::default();
    assert_cost(groups, 382, 318, store_classic("c", 0));
    assert_cost(groups, 988, 461, join("g", spec("m", &["t"])));
    let target = planner::due(groups.group(&group("g")).unwrap(), &topics(1, &[("t", 2)])).unwrap();
    assert_cost(groups, 107, 107, Command::Assign { group: group("g"), target });
    let subscription = subscribe_to(&["a", "b", "c", "d", "e"]);
    assert_cost(
        groups,
        68,
        40,
        Command::Subscribe { group: group("g"), member: member("m"), subscription },
    );
    assert_cost(groups, 299, 97, commit_offsets("g", 0..1));
    assert_cost(groups, 462, 260, commit_pending("g", 1, 1..2));
}

#[test]
fn a_coordinator_has_at_most_1000_groups() {
    let groups = &mut Groups::default();
    for number in 0..1000 {
        groups.apply(commit_offsets(&number.to_string(), 0..1)).unwrap();
    }
    assert_full(groups, commit_offsets("beyond", 0..1));
    assert_full(groups, join("beyond", spec("m", &[])));
    assert_full(groups, store_classic("beyond", 0));
}

#[test]
fn a_group_has_at_most_1000_members() {
    let groups = &mut Groups::default();
    for number in 0..1000 {
        groups.apply(join("g", spec(&number.to_string(), &[]))).unwrap();
    }
    assert_full(groups, join("g", spec("beyond", &[])));
}

#[test]
fn a_coordinator_has_at_most_50_000_committed_and_pending_offsets() {
    let groups = &mut Groups::default();
    groups.apply(commit_pending("g", 1, 0..50)).unwrap();
    for number in 0..999 {
        groups.apply(commit_offsets(&number.to_string(), 0..50)).unwrap();
    }
    assert_full(groups, commit_offsets("g", 50..51));
    assert_full(groups, commit_pending("g", 1, 50..51));
}

#[test]
fn a_stored_name_has_at_most_255_bytes() {
    for (bytes, is_valid) in [(255, true), (256, false)] {
        let stored = storage::codec::encode(&"g".repeat(bytes));
        assert_eq!(storage::codec::decode::<GroupName>(&stored).is_ok(), is_valid);
    }
}
