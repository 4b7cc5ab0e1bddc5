//! One test for each row of the decision tables in `group`, and tests of complete rebalances.

use super::*;
use crate::coordinator::fixtures::{member, partitions, spec, subscribe_to, topics, tp};
use crate::coordinator::planner;
use crate::coordinator::target::Topics;

const AT_MS: i64 = 1000;

fn with_instance(spec: MemberSpec, instance: &str) -> MemberSpec {
    MemberSpec { instance: Some(InstanceId::new(instance).unwrap()), ..spec }
}

fn next_attempt(spec: MemberSpec) -> MemberSpec {
    MemberSpec { attempt: Uuid::from_u128(spec.attempt.as_u128() + 1), ..spec }
}

/// Returns one topic with four partitions at metadata revision 1.
fn four_partitions() -> Topics {
    topics(1, &[("t", 4)])
}

/// Computes and installs the next target assignment.
fn rebalance(group: &mut Group, topics: &Topics) {
    let target = planner::due(group, topics).expect("a target is due");
    assert_eq!(group.assign(target), Ok(Applied::Done));
}

/// Acknowledges the latest generation for the member.
fn acknowledge(group: &mut Group, id: &str) -> MemberAssignment {
    group.acknowledge(&member(id), group.generation()).unwrap()
}

/// Returns a group in generation 1 whose only member `a` owns all four partitions.
fn single_member() -> Group {
    let mut group = Group::default();
    group.join(spec("a", &["t"]), AT_MS).unwrap();
    rebalance(&mut group, &four_partitions());
    acknowledge(&mut group, "a");
    group
}

/// Returns a group in which `a` owns all four partitions and generation 2 assigns two of them to
/// `b`.
fn rebalancing() -> Group {
    let mut group = single_member();
    group.join(spec("b", &["t"]), AT_MS).unwrap();
    rebalance(&mut group, &four_partitions());
    group
}

/// Returns a group in generation 2 in which `a` and `b` own two partitions each.
fn two_members() -> Group {
    let mut group = rebalancing();
    acknowledge(&mut group, "a");
    acknowledge(&mut group, "b");
    group
}

fn error_kind<T: fmt::Debug>(result: Result<T, Error>) -> ErrorKind {
    result.expect_err("the operation is rejected").kind
}

fn owned(group: &Group, id: &str) -> Partitions {
    group.member(&member(id)).unwrap().owned().clone()
}

mod states {
    use super::*;

    #[test]
    fn a_group_without_members_is_empty() {
        assert_eq!(Group::default().state(), GroupState::Empty);
        let mut group = single_member();
        group.leave(&member("a"), AT_MS).unwrap();
        assert_eq!((group.state(), group.emptied_at_ms()), (GroupState::Empty, Some(AT_MS)));
    }

    #[test]
    fn a_group_whose_members_changed_since_the_target_is_assigning() {
        let mut group = two_members();
        let changes: [fn(&mut Group); 3] = [
            |group| drop(group.join(spec("c", &["t"]), AT_MS).unwrap()),
            |group| drop(group.subscribe(&member("a"), subscribe_to(&["u"])).unwrap()),
            |group| drop(group.leave(&member("b"), AT_MS).unwrap()),
        ];
        for change in changes {
            change(&mut group);
            assert_eq!(group.state(), GroupState::Assigning);
            rebalance(&mut group, &four_partitions());
            assert_ne!(group.state(), GroupState::Assigning);
        }
    }

    #[test]
    fn a_group_is_stable_once_all_members_acknowledge_and_own_their_targets() {
        let mut group = rebalancing();
        assert_eq!(group.state(), GroupState::Reconciling);
        // `b` acknowledges first, before `a` has released any partition.
        acknowledge(&mut group, "b");
        acknowledge(&mut group, "a");
        assert_eq!(group.state(), GroupState::Reconciling);
        acknowledge(&mut group, "b");
        assert_eq!(group.state(), GroupState::Stable);
    }
}

mod a_rebalance {
    use super::*;

    #[test]
    fn revokes_a_partition_before_reassigning_it() {
        let mut group = rebalancing();
        let Ok(HeartbeatOutcome::Steady(before)) = group.heartbeat(&member("a"), Some(1)) else {
            panic!()
        };
        assert_eq!((before.generation, before.epoch), (2, 1));
        assert_eq!((before.assigned.len(), before.revoke.len()), (2, 2));
        assert_eq!(acknowledge(&mut group, "b").awaited, before.revoke);

        let after = acknowledge(&mut group, "a");
        assert_eq!((after.epoch, &after.assigned), (2, &before.assigned));
        assert!(before.revoke.iter().all(|partition| group.owner(partition).is_none()));

        assert_eq!(acknowledge(&mut group, "b").assigned, before.revoke);
    }

    #[test]
    fn does_not_revoke_partitions_that_keep_their_owner() {
        let mut group = rebalancing();
        let retained = &owned(&group, "a") & group.member(&member("a")).unwrap().target();
        for id in ["b", "a", "b"] {
            acknowledge(&mut group, id);
            assert!(owned(&group, "a").is_superset(&retained));
        }
    }

    #[test]
    fn that_is_superseded_skips_the_intermediate_assignment() {
        let mut group = rebalancing();
        group.leave(&member("b"), AT_MS).unwrap();
        rebalance(&mut group, &four_partitions());
        // `a` never acknowledged generation 2, so it keeps the partitions that were revoked in it.
        let Ok(HeartbeatOutcome::Steady(assignment)) = group.heartbeat(&member("a"), Some(1))
        else {
            panic!()
        };
        assert_eq!((assignment.generation, assignment.assigned.len()), (3, 4));
        assert!(assignment.revoke.is_empty());
    }

    #[test]
    fn with_an_unchanged_target_keeps_the_generation() {
        let mut group = Group::default();
        group.join(spec("a", &["none"]), AT_MS).unwrap();
        rebalance(&mut group, &four_partitions());
        assert_eq!((group.generation(), group.state()), (0, GroupState::Stable));
    }

    #[test]
    fn bumps_the_generation_when_a_topic_is_recreated() {
        let mut group = single_member();
        let mut recreated = topics(2, &[("t", 4)]);
        recreated.shapes.values_mut().for_each(|shape| shape.id = Uuid::from_u128(99));
        rebalance(&mut group, &recreated);
        assert_eq!(group.generation(), 2);
    }
}

mod a_target {
    use super::*;

    #[test]
    fn computed_before_a_change_is_stale() {
        let mut group = single_member();
        group.join(spec("b", &["t"]), AT_MS).unwrap();
        let target = planner::due(&group, &four_partitions()).unwrap();
        group.join(spec("c", &["t"]), AT_MS).unwrap();
        let before = group.clone();
        assert_eq!(group.assign(target), Ok(Applied::Stale));
        assert_eq!(group, before);
    }

    #[test]
    fn computed_before_a_static_member_was_replaced_is_stale() {
        let mut group = single_member();
        group.join(with_instance(spec("b", &["t"]), "i"), AT_MS).unwrap();
        let target = planner::due(&group, &four_partitions()).unwrap();
        group.join(next_attempt(with_instance(spec("b2", &["t"]), "i")), AT_MS).unwrap();
        assert_eq!(group.assign(target), Ok(Applied::Stale));
        rebalance(&mut group, &four_partitions());
    }

    #[test]
    fn computed_from_older_metadata_is_stale() {
        let mut group = single_member();
        let mut target = planner::due(&group, &topics(2, &[("t", 5)])).unwrap();
        target.topics.revision = 0;
        assert_eq!(group.assign(target), Ok(Applied::Stale));
    }

    #[test]
    fn with_an_unknown_member_or_a_duplicate_partition_is_rejected() {
        let mut group = single_member();
        group.join(spec("b", &["t"]), AT_MS).unwrap();
        let target = planner::due(&group, &four_partitions()).unwrap();
        let before = group.clone();

        let mut unknown_member = target.clone();
        unknown_member.members.insert(member("x"), TargetPartitions::default());
        assert_eq!(error_kind(group.assign(unknown_member)), ErrorKind::Internal);

        let mut duplicate = target;
        for share in duplicate.members.values_mut() {
            share.0.insert(tp("t", 0));
        }
        assert_eq!(error_kind(group.assign(duplicate)), ErrorKind::Internal);
        assert_eq!(group, before);
    }
}

mod a_join {
    use super::*;

    #[test]
    fn returns_no_partitions_until_a_target_is_computed() {
        let mut group = two_members();
        let assignment = group.join(spec("c", &["t"]), AT_MS).unwrap();
        let empty = Partitions::new();
        assert_eq!((assignment.generation, assignment.epoch), (2, 2));
        assert_eq!(assignment.assigned, empty);
    }

    #[test]
    fn retried_with_the_same_attempt_id_is_idempotent() {
        let mut group = two_members();
        let before = group.clone();
        let assignment = group.join(spec("a", &["t"]), AT_MS + 1).unwrap();
        assert_eq!(assignment.assigned, owned(&group, "a"));
        assert_eq!(group, before);
    }

    #[test]
    fn with_the_id_of_another_member_is_rejected() {
        let mut group = two_members();
        let before = group.clone();
        let other = next_attempt(spec("a", &["t"]));
        assert_eq!(error_kind(group.join(other.clone(), AT_MS)), ErrorKind::MemberExists);
        assert_eq!(
            error_kind(group.join(with_instance(other, "i"), AT_MS)),
            ErrorKind::MemberExists
        );
        assert_eq!(group, before);
    }

    #[test]
    fn beyond_the_member_limit_is_rejected_with_the_limit() {
        let mut group = Group::default();
        for number in 0..MEMBERS_MAX {
            group.join(spec(&format!("m{number}"), &["t"]), AT_MS).unwrap();
        }
        let error = group.join(spec("x", &["t"]), AT_MS).unwrap_err();
        assert_eq!(error.kind, ErrorKind::GroupFull);
        assert_eq!(error.message, "the group has 1000 members; the limit is 1000");
    }

    #[test]
    fn of_a_static_member_replaces_its_predecessor_without_a_rebalance() {
        let mut group = Group::default();
        group.join(with_instance(spec("a", &["t"]), "i"), AT_MS).unwrap();
        rebalance(&mut group, &four_partitions());
        acknowledge(&mut group, "a");

        let assignment =
            group.join(next_attempt(with_instance(spec("a2", &["t"]), "i")), AT_MS).unwrap();
        assert_eq!(assignment.assigned, partitions("t", 0..4));
        assert_eq!((group.state(), group.generation()), (GroupState::Stable, 1));
        assert_eq!(planner::due(&group, &four_partitions()), None);
        assert!(group.owners().all(|(_, owner)| *owner == member("a2")));
        // The predecessor's error gives the reason.
        let error = group.heartbeat(&member("a"), Some(1)).unwrap_err();
        assert_eq!(error.kind, ErrorKind::FencedInstance);
        assert_eq!(error.message, "member a was fenced by a newer member with instance id i");
    }

    #[test]
    fn of_a_static_member_with_the_same_id_keeps_its_assignment() {
        let mut group = Group::default();
        group.join(with_instance(spec("a", &["t"]), "i"), AT_MS).unwrap();
        rebalance(&mut group, &four_partitions());
        acknowledge(&mut group, "a");
        let assignment =
            group.join(next_attempt(with_instance(spec("a", &["t"]), "i")), AT_MS).unwrap();
        assert_eq!(assignment.assigned.len(), 4);
        assert_eq!(group.state(), GroupState::Stable);
    }

    #[test]
    fn of_a_static_member_with_a_new_subscription_triggers_a_rebalance() {
        let mut group = Group::default();
        group.join(with_instance(spec("a", &["t"]), "i"), AT_MS).unwrap();
        rebalance(&mut group, &four_partitions());
        group.join(next_attempt(with_instance(spec("a2", &["u"]), "i")), AT_MS).unwrap();
        assert_eq!(group.state(), GroupState::Assigning);
    }

    #[test]
    fn of_a_static_member_completes_the_pending_revocation_of_its_predecessor() {
        let mut group = Group::default();
        group.join(with_instance(spec("a", &["t"]), "i"), AT_MS).unwrap();
        rebalance(&mut group, &four_partitions());
        acknowledge(&mut group, "a");
        group.join(spec("b", &["t"]), AT_MS).unwrap();
        rebalance(&mut group, &four_partitions());
        let assignment =
            group.join(next_attempt(with_instance(spec("a2", &["t"]), "i")), AT_MS).unwrap();
        assert_eq!((assignment.epoch, assignment.assigned.len()), (2, 2));
        assert_eq!(acknowledge(&mut group, "b").assigned.len(), 2);
    }
}

mod a_heartbeat {
    use super::*;

    #[test]
    fn from_an_unknown_member_is_rejected() {
        assert_eq!(
            error_kind(two_members().heartbeat(&member("x"), None)),
            ErrorKind::UnknownMember
        );
    }

    #[test]
    fn without_a_generation_changes_nothing() {
        assert!(matches!(
            rebalancing().heartbeat(&member("a"), None),
            Ok(HeartbeatOutcome::Steady(_))
        ));
    }

    #[test]
    fn with_a_generation_before_the_acknowledged_or_after_the_newest_is_stale() {
        let error = two_members().heartbeat(&member("a"), Some(1)).unwrap_err();
        assert_eq!(error.kind, ErrorKind::StaleGeneration);
        assert_eq!(
            error.message,
            "member a sent generation 1; it acknowledged 2 and the latest is 2"
        );
        assert_eq!(
            error_kind(two_members().heartbeat(&member("a"), Some(3))),
            ErrorKind::StaleGeneration
        );
    }

    #[test]
    fn with_an_older_generation_returns_the_latest() {
        let Ok(HeartbeatOutcome::Steady(assignment)) =
            rebalancing().heartbeat(&member("a"), Some(1))
        else {
            panic!()
        };
        assert_eq!((assignment.generation, assignment.epoch), (2, 1));
    }

    #[test]
    fn with_the_newest_generation_acknowledges_it() {
        assert_eq!(
            rebalancing().heartbeat(&member("a"), Some(2)),
            Ok(HeartbeatOutcome::Acknowledge)
        );
    }

    #[test]
    fn with_the_latest_generation_acquires_released_partitions() {
        let mut group = rebalancing();
        acknowledge(&mut group, "b");
        // `a` still owns all partitions.
        assert!(matches!(group.heartbeat(&member("b"), Some(2)), Ok(HeartbeatOutcome::Steady(_))));
        acknowledge(&mut group, "a");
        assert_eq!(group.heartbeat(&member("b"), Some(2)), Ok(HeartbeatOutcome::Acknowledge));
    }

    #[test]
    fn with_the_latest_generation_and_a_complete_assignment_changes_nothing() {
        assert!(matches!(
            two_members().heartbeat(&member("a"), Some(2)),
            Ok(HeartbeatOutcome::Steady(_))
        ));
    }
}

mod an_acknowledgement {
    use super::*;

    #[test]
    fn of_a_stale_generation_is_rejected() {
        let mut group = two_members();
        assert_eq!(error_kind(group.acknowledge(&member("a"), 1)), ErrorKind::StaleGeneration);
        assert_eq!(error_kind(group.acknowledge(&member("a"), 3)), ErrorKind::StaleGeneration);
        assert_eq!(group, two_members());
    }

    #[test]
    fn superseded_by_a_new_target_changes_nothing_and_returns_that_target() {
        let mut group = rebalancing();
        let assignment = group.acknowledge(&member("a"), 1).unwrap();
        assert_eq!((assignment.generation, assignment.epoch), (2, 1));
        assert_eq!(group, rebalancing());
    }
}

mod a_revocation {
    use super::*;

    #[test]
    fn removes_the_revoked_partitions_and_keeps_the_member_epoch() {
        let mut group = rebalancing();
        assert_eq!(group.revoke(&member("a"), 2), Applied::Done);
        let a = group.member(&member("a")).unwrap();
        assert_eq!((a.epoch(), a.owned()), (1, a.target()));
        // The member can still commit its remaining partitions with its old generation.
        let committer = Committer::Member { id: member("a"), generation: Some(1) };
        assert_eq!(group.check_commit(&committer, a.owned().iter()), Ok(()));
        assert_eq!(acknowledge(&mut group, "b").assigned.len(), 2);
    }

    #[test]
    fn of_another_generation_or_member_is_stale() {
        let mut group = rebalancing();
        assert_eq!(group.revoke(&member("a"), 1), Applied::Stale);
        assert_eq!(group.revoke(&member("x"), 2), Applied::Stale);
        assert_eq!(group, rebalancing());
    }
}

mod an_expulsion {
    use super::*;

    #[test]
    fn releases_the_partitions_of_the_member() {
        let mut group = two_members();
        let lost = owned(&group, "a");
        assert_eq!(group.expire(&member("a"), Uuid::from_u128(1), 2, AT_MS), Applied::Done);
        assert!(lost.iter().all(|partition| group.owner(partition).is_none()));
        assert_eq!(error_kind(group.assignment(&member("a"))), ErrorKind::UnknownMember);
        rebalance(&mut group, &four_partitions());
        assert_eq!(acknowledge(&mut group, "b").assigned, partitions("t", 0..4));
    }

    #[test]
    fn of_a_member_that_has_since_rejoined_or_acknowledged_is_stale() {
        let mut group = two_members();
        assert_eq!(group.expire(&member("a"), Uuid::from_u128(7), 2, AT_MS), Applied::Stale);
        assert_eq!(group.expire(&member("a"), Uuid::from_u128(1), 1, AT_MS), Applied::Stale);
        assert_eq!(group.expire(&member("x"), Uuid::from_u128(1), 2, AT_MS), Applied::Stale);
        assert_eq!(group, two_members());
    }
}

mod a_commit {
    use super::*;

    fn committer(id: &str, generation: Option<u32>) -> Committer {
        Committer::Member { id: member(id), generation }
    }

    #[test]
    fn from_a_member_is_accepted_only_for_partitions_it_owns() {
        let group = two_members();
        let own = owned(&group, "a");
        let other = owned(&group, "b");
        assert_eq!(group.check_commit(&committer("a", Some(2)), own.iter()), Ok(()));
        assert_eq!(group.check_commit(&committer("a", None), own.iter()), Ok(()));
        let error = group.check_commit(&committer("a", Some(2)), other.iter()).unwrap_err();
        assert_eq!(error.kind, ErrorKind::NotOwner);
        assert!(error.message.ends_with("belongs to member b"), "{error}");
        let error = group.check_commit(&committer("a", Some(2)), [tp("u", 0)].iter()).unwrap_err();
        assert_eq!(error.message, "u-0 belongs to no member");
    }

    #[test]
    fn from_a_member_is_accepted_until_it_releases_the_partition() {
        let mut group = rebalancing();
        let all = partitions("t", 0..4);
        assert_eq!(group.check_commit(&committer("a", Some(1)), all.iter()), Ok(()));
        assert_eq!(group.check_commit(&committer("a", Some(2)), all.iter()), Ok(()));
        acknowledge(&mut group, "a");
        assert_eq!(
            error_kind(group.check_commit(&committer("a", Some(2)), all.iter())),
            ErrorKind::NotOwner
        );
        let retained = owned(&group, "a");
        let stale = group.check_commit(&committer("a", Some(1)), retained.iter());
        assert_eq!(error_kind(stale), ErrorKind::StaleGeneration);
    }

    #[test]
    fn from_an_unknown_member_is_rejected() {
        let result = two_members().check_commit(&committer("x", None), std::iter::empty());
        assert_eq!(error_kind(result), ErrorKind::UnknownMember);
    }

    #[test]
    fn without_a_member_id_is_accepted_only_for_unowned_partitions() {
        let group = two_members();
        assert_eq!(group.check_commit(&Committer::Nobody, [tp("u", 0)].iter()), Ok(()));
        let result = group.check_commit(&Committer::Nobody, [tp("t", 0)].iter());
        assert_eq!(error_kind(result), ErrorKind::NotOwner);
    }

    #[test]
    fn from_an_operator_requires_an_empty_group() {
        let result = two_members().check_commit(&Committer::Operator, std::iter::empty());
        assert_eq!(error_kind(result), ErrorKind::GroupNotEmpty);
        let empty = Group::default();
        assert_eq!(empty.check_commit(&Committer::Operator, [tp("t", 0)].iter()), Ok(()));
    }
}

mod claims_by_hand {
    use super::*;

    fn claiming(id: &str, claims: Partitions) -> MemberSpec {
        MemberSpec { subscription: Subscription::Manual(claims), ..spec(id, &[]) }
    }

    #[test]
    fn are_excluded_from_automatic_assignment() {
        let mut group = Group::default();
        group.join(claiming("a", partitions("t", 1..2)), AT_MS).unwrap();
        group.join(spec("b", &["t"]), AT_MS).unwrap();
        rebalance(&mut group, &four_partitions());
        assert_eq!(acknowledge(&mut group, "a").assigned, partitions("t", 1..2));
        let rest = &partitions("t", 0..4) - &partitions("t", 1..2);
        assert_eq!(acknowledge(&mut group, "b").assigned, rest);
    }

    #[test]
    fn that_conflict_go_to_the_first_member_until_it_leaves() {
        let mut group = Group::default();
        group.join(claiming("z", partitions("t", 0..1)), AT_MS).unwrap();
        group.join(claiming("a", partitions("t", 0..1)), AT_MS + 1).unwrap();
        rebalance(&mut group, &four_partitions());
        assert_eq!(acknowledge(&mut group, "z").assigned.len(), 1);
        assert_eq!(acknowledge(&mut group, "a").assigned.len(), 0);
        group.leave(&member("z"), AT_MS).unwrap();
        rebalance(&mut group, &four_partitions());
        assert_eq!(acknowledge(&mut group, "a").assigned.len(), 1);
    }

    #[test]
    fn of_missing_partitions_take_effect_once_they_exist() {
        let mut group = Group::default();
        group.join(claiming("a", partitions("t", 3..5)), AT_MS).unwrap();
        rebalance(&mut group, &four_partitions());
        assert_eq!(acknowledge(&mut group, "a").assigned, partitions("t", 3..4));
        rebalance(&mut group, &topics(2, &[("t", 5)]));
        assert_eq!(acknowledge(&mut group, "a").assigned, partitions("t", 3..5));
    }
}

mod a_target_is_due {
    use super::*;

    #[test]
    fn never_for_a_group_without_members() {
        assert_eq!(planner::due(&Group::default(), &four_partitions()), None);
    }

    #[test]
    fn once_after_a_membership_change() {
        let mut group = single_member();
        assert_eq!(planner::due(&group, &four_partitions()), None);
        group.join(spec("b", &["t"]), AT_MS).unwrap();
        rebalance(&mut group, &four_partitions());
        assert_eq!(planner::due(&group, &four_partitions()), None);
    }

    #[test]
    fn when_a_subscribed_topic_grows_or_is_deleted() {
        let mut group = single_member();
        rebalance(&mut group, &topics(2, &[("t", 6)]));
        assert_eq!(group.member(&member("a")).unwrap().target().len(), 6);
        rebalance(&mut group, &topics(3, &[("u", 1)]));
        assert_eq!(group.member(&member("a")).unwrap().target().len(), 0);
    }

    #[test]
    fn when_a_topic_matching_a_pattern_is_created() {
        let pattern = crate::coordinator::TopicPattern::new("t.*").unwrap();
        let subscription = Subscription::Pattern(pattern);
        let mut group = Group::default();
        group.join(MemberSpec { subscription, ..spec("a", &[]) }, AT_MS).unwrap();
        rebalance(&mut group, &four_partitions());
        assert_eq!(planner::due(&group, &topics(2, &[("t", 4), ("x", 4)])), None);
        rebalance(&mut group, &topics(3, &[("t", 4), ("t2", 2), ("x", 4)]));
        assert_eq!(group.member(&member("a")).unwrap().target().len(), 6);
    }

    #[test]
    fn never_from_stale_metadata() {
        let mut group = single_member();
        rebalance(&mut group, &topics(5, &[("t", 6)]));
        assert_eq!(planner::due(&group, &topics(4, &[("t", 4)])), None);
    }

    #[test]
    fn and_uses_the_elected_assignor() {
        let mut group = Group::default();
        for id in ["a", "b"] {
            let assignor = Some(Assignor::Range);
            group.join(MemberSpec { assignor, ..spec(id, &["t"]) }, AT_MS).unwrap();
        }
        rebalance(&mut group, &four_partitions());
        assert_eq!(group.basis().map(|basis| basis.assignor), Some(Assignor::Range));
        let a = group.member(&member("a")).unwrap();
        assert_eq!(a.target(), &partitions("t", 0..2));
    }
}

#[test]
fn a_checkpoint_with_two_owners_of_a_partition_is_rejected_as_corrupt() {
    let mut group = two_members();
    let stolen = owned(&group, "b");
    group.members.get_mut(&member("a")).unwrap().owned.extend(stolen);
    assert_eq!(group.rebuild_derived().unwrap_err().kind(), io::ErrorKind::InvalidData);
}
