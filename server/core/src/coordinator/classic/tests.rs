//! Step-by-step tests of classic groups with a manually advanced clock.

use super::*;
use crate::coordinator::limits::MEMBERS_MAX;
use protocol::kafka::consumer::{encode_assignment, encode_subscription};
use std::time::{Duration, Instant};

const DELAY: Duration = Duration::from_millis(50);
const SESSION: Duration = Duration::from_secs(10);

fn member(protocols: &[&str]) -> ClassicMember {
    ClassicMember {
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        protocols: protocols
            .iter()
            .map(|name| ((*name).to_owned(), b"subscription".to_vec()))
            .collect(),
        ..ClassicMember::default()
    }
}

fn join(id: &str) -> JoinRequest {
    JoinRequest {
        member_id: String::new(),
        member: member(&["range"]),
        protocol_type: "consumer".to_owned(),
        needs_id: false,
        may_skip: false,
        new_id: id.to_owned(),
    }
}

fn rejoin(id: &str) -> JoinRequest {
    JoinRequest { member_id: id.to_owned(), ..join("") }
}

fn sync(id: &str, generation: i32, assignees: &[&str]) -> SyncRequest {
    SyncRequest {
        member_id: id.to_owned(),
        instance: None,
        generation,
        protocol: (Some("consumer".to_owned()), None),
        assignments: assignees
            .iter()
            .map(|id| ((*id).to_owned(), id.as_bytes().to_vec()))
            .collect(),
    }
}

/// Returns a stable group of these members. The first member is the leader.
fn stable(ids: &[&str], now: Instant) -> Rebalancer {
    let mut group = Rebalancer::restore(ClassicGroup::default(), DELAY, now);
    for id in ids {
        assert_eq!(group.join(join(id), now), Ok(JoinOutcome::Waits((*id).to_owned())));
    }
    group.tick(now + DELAY);
    complete_sync(&mut group, ids, now + DELAY);
    group
}

/// Sends `SyncGroup` for every member and stores the leader's assignment.
fn complete_sync(group: &mut Rebalancer, ids: &[&str], now: Instant) {
    let generation = group.group().generation;
    let leader = group.group().leader.clone();
    for id in ids {
        let assignees = if *id == leader { ids } else { &[] };
        assert_eq!(group.sync(sync(id, generation, assignees), now), Ok(SyncOutcome::Waits));
    }
    let stored = group.to_store(0).expect("the leader has assigned");
    group.stored(&stored);
    for id in ids {
        let synced = group.sync_result(id, generation, now).unwrap();
        assert_eq!(synced.unwrap().assignment, id.as_bytes());
    }
    assert_eq!(group.to_store(0), None);
}

#[test]
fn the_first_members_join_together_and_their_leader_assigns() {
    let now = Instant::now();
    let group = stable(&["a", "b"], now);
    assert_eq!((group.state(), group.group().generation), (ClassicState::Stable, 1));
    let leader = group.joined("a").unwrap();
    let other = group.joined("b").unwrap();
    assert_eq!((leader.leader.as_str(), leader.members.len()), ("a", 2));
    assert_eq!((other.leader.as_str(), other.members.len()), ("a", 0));
}

#[test]
fn a_third_member_makes_the_others_rejoin() {
    let now = Instant::now();
    let mut group = stable(&["a", "b"], now);
    assert_eq!(group.join(join("c"), now), Ok(JoinOutcome::Waits("c".to_owned())));
    assert_eq!(group.heartbeat("a", None, 1, now), Err(ClassicRejection::Rebalancing));
    // Offsets consumed before the rebalance can still be committed.
    assert_eq!(group.check_commit("a", None, 1, now), Ok(()));
    assert_eq!(group.join(rejoin("a"), now), Ok(JoinOutcome::Waits("a".to_owned())));
    assert!(matches!(group.join(rejoin("b"), now), Ok(JoinOutcome::Answer(_))), "all have joined");
    assert_eq!(group.check_commit("a", None, 2, now), Err(ClassicRejection::Rebalancing));
    assert_eq!(group.heartbeat("a", None, 1, now), Err(ClassicRejection::Generation));
    complete_sync(&mut group, &["a", "b", "c"], now);
    assert_eq!(group.check_commit("a", None, 2, now), Ok(()));
}

#[test]
fn members_that_miss_heartbeats_or_do_not_rejoin_are_removed() {
    let now = Instant::now();
    let mut group = stable(&["a", "b"], now);
    let later = now + SESSION;
    assert_eq!(group.heartbeat("a", None, 1, now + SESSION / 2), Ok(()));
    group.tick(later + DELAY);
    assert_eq!(group.state(), ClassicState::PreparingRebalance);
    assert_eq!(group.heartbeat("b", None, 1, later), Err(ClassicRejection::UnknownMember));
    let Ok(JoinOutcome::Answer(response)) = group.join(rejoin("a"), later + DELAY) else {
        panic!()
    };
    assert_eq!((response.generation, response.members.len()), (2, 1));
    complete_sync(&mut group, &["a"], later + DELAY);

    assert_eq!(group.join(join("c"), later), Ok(JoinOutcome::Waits("c".to_owned())));
    let end = group.next_deadline().unwrap();
    assert!(end <= later + SESSION + DELAY, "the absent member's session expires first");
    group.tick(end);
    assert_eq!(group.joined("c").unwrap().members.len(), 1);
}

#[test]
fn the_group_becomes_empty_when_the_last_member_leaves() {
    let now = Instant::now();
    let mut group = stable(&["a"], now);
    let leave = |id: &str| LeaveRequest { member_id: id.to_owned(), instance: None };
    assert_eq!(group.leave(&leave("x"), now), Err(ClassicRejection::UnknownMember));
    assert_eq!(group.leave(&leave("a"), now), Ok("a".to_owned()));
    let stored = group.to_store(7).unwrap();
    assert_eq!((stored.generation, stored.emptied_at_ms), (2, Some(7)));
    group.stored(&stored);
    assert_eq!((group.to_store(8), group.next_deadline()), (None, None));
    // A non-member may commit offsets now that the group is empty.
    assert_eq!(group.check_commit("", None, -1, now), Ok(()));
}

#[test]
fn a_new_coordinator_continues_with_the_same_generation() {
    let now = Instant::now();
    let group = stable(&["a", "b"], now);
    let later = now + 10 * SESSION;
    let mut next = Rebalancer::restore(group.group().clone(), DELAY, later);
    assert_eq!(next.heartbeat("b", None, 1, later + SESSION / 2), Ok(()));
    assert_eq!(next.state(), ClassicState::Stable);
    assert_eq!(next.check_commit("a", None, 1, later), Ok(()));
    // A follower retries because it did not receive its `JoinGroup` response.
    assert!(matches!(next.join(rejoin("b"), later), Ok(JoinOutcome::Answer(_))));
}

#[test]
fn a_static_member_comes_back_without_a_rebalance_and_fences_its_old_process() {
    let now = Instant::now();
    let mut group = Rebalancer::restore(ClassicGroup::default(), DELAY, now);
    let static_join = |new_id: &str, may_skip| {
        let member = ClassicMember { instance: Some("i".to_owned()), ..member(&["range"]) };
        JoinRequest { member, may_skip, ..join(new_id) }
    };
    assert_eq!(group.join(static_join("a", true), now), Ok(JoinOutcome::Waits("a".to_owned())));
    group.tick(now + DELAY);
    complete_sync(&mut group, &["a"], now + DELAY);
    let Ok(JoinOutcome::Answer(response)) = group.join(static_join("b", true), now) else {
        panic!()
    };
    assert_eq!((response.generation, response.leader.as_str()), (1, "b"));
    assert!(response.skip_assignment);
    assert_eq!(group.heartbeat("a", Some("i"), 1, now), Err(ClassicRejection::Fenced));
    let Ok(SyncOutcome::Answer(synced)) = group.sync(sync("b", 1, &[]), now) else { panic!() };
    assert_eq!(synced.assignment, b"a", "the predecessor's assignment is kept");
    // A client that cannot skip the assignment does not learn that it is the leader.
    let Ok(JoinOutcome::Answer(response)) = group.join(static_join("c", false), now) else {
        panic!()
    };
    assert_eq!((response.leader.as_str(), response.members.len()), ("b", 0));
}

/// Returns version 1 of a consumer's subscription, with the partitions of `t` that it owns.
fn subscription(topics: &[&str], owned: &[i32]) -> Vec<u8> {
    let topics: Vec<String> = topics.iter().map(ToString::to_string).collect();
    let mut bytes = encode_subscription(&topics).to_vec();
    bytes[1] = 1;
    let partitions = encode_assignment(&[("t".to_owned(), owned.to_vec())]);
    // An assignment is a version, the same list of partitions, and null user data.
    bytes.extend_from_slice(&partitions[2..partitions.len() - 4]);
    bytes
}

fn static_member(instance: &str, protocols: &[&str], metadata: &[u8]) -> ClassicMember {
    let protocols = protocols.iter().map(|name| ((*name).to_owned(), metadata.to_vec())).collect();
    ClassicMember { instance: Some(instance.to_owned()), protocols, ..member(&[]) }
}

/// Returns a stable group of the static members `a` and `b`. Member `a` leads, and owned `owned`
/// when it joined.
fn static_pair(protocol_type: &str, owned: &[i32], now: Instant) -> Rebalancer {
    let member = |id: &str, owned: &[i32], assigned: i32| {
        let assignment = encode_assignment(&[("t".to_owned(), vec![assigned])]).to_vec();
        let member = static_member(id, &["range", "sticky"], &subscription(&["t", "u"], owned));
        (id.to_owned(), ClassicMember { assignment, ..member })
    };
    let group = ClassicGroup {
        generation: 3,
        protocol_type: protocol_type.to_owned(),
        protocol: "range".to_owned(),
        leader: "a".to_owned(),
        members: [member("a", owned, 0), member("b", &[1], 1)].into(),
        emptied_at_ms: None,
    };
    Rebalancer::restore(group, DELAY, now)
}

/// A case, its protocol type, the partitions owned before, the protocols and topics after, and
/// whether it rebalances.
type Restart<'a> = (&'a str, &'a str, &'a [i32], &'a [&'a str], &'a [&'a str], bool);

#[test]
fn a_restarted_static_member_causes_a_rebalance_only_if_its_assignment_no_longer_fits() {
    let both: &[&str] = &["range", "sticky"];
    let rows: [Restart<'_>; 6] = [
        ("it owned partitions", CONSUMER, &[0], both, &["u", "t"], false),
        ("it lists fewer protocols", CONSUMER, &[0], &["range"], &["t", "u"], false),
        ("it is not a consumer", "connect", &[0], both, &["t"], false),
        ("its topics changed", CONSUMER, &[0], both, &["t"], true),
        ("the protocol changes", CONSUMER, &[0], &["sticky"], &["t", "u"], true),
        ("its eager assignor revokes nothing", CONSUMER, &[0, 2], both, &["u", "t"], false),
    ];
    for (case, protocol_type, owned, protocols, topics, rebalances) in rows {
        let now = Instant::now();
        let mut group = static_pair(protocol_type, owned, now);
        let member = static_member("a", protocols, &subscription(topics, &[]));
        let restart = JoinRequest { member, protocol_type: protocol_type.to_owned(), ..join("c") };
        let joining = group.join(restart, now).unwrap();
        assert_eq!(matches!(joining, JoinOutcome::Waits(_)), rebalances, "{case}");
        assert_eq!(group.heartbeat("b", Some("b"), 3, now).is_err(), rebalances, "{case}");
    }
}

#[test]
fn a_restart_resumes_a_cooperative_rebalance_only_if_a_partition_awaits_its_owner() {
    const PROTOCOL: &str = "cooperative-sticky";
    let assignment = |partitions: &[i32]| encode_assignment(&[("t".to_owned(), partitions.into())]);
    for (case, topics, assignment, rebalances) in [
        ("it keeps its partitions", ["t", "u"], assignment(&[0, 1]), false),
        ("it was revoking a partition", ["t", "u"], assignment(&[0]), true),
        ("the group no longer reads their topic", ["u", "v"], assignment(&[]), false),
        ("the assignment has another format", ["t", "u"], "mine".into(), false),
    ] {
        let member = static_member("a", &[PROTOCOL], &subscription(&topics, &[0, 1]));
        let member = ClassicMember { assignment: assignment.to_vec(), ..member };
        let group = ClassicGroup {
            protocol_type: CONSUMER.to_owned(),
            protocol: PROTOCOL.to_owned(),
            leader: "a".to_owned(),
            members: [("a".to_owned(), member)].into(),
            ..ClassicGroup::default()
        };
        let now = Instant::now();
        let mut group = Rebalancer::restore(group, DELAY, now);
        let member = static_member("a", &[PROTOCOL], &subscription(&[topics[1], topics[0]], &[]));
        let joining = group.join(JoinRequest { member, ..join("c") }, now).unwrap();
        let keeps_generation = matches!(joining, JoinOutcome::Answer(it) if it.generation == 0);
        assert_eq!(!keeps_generation, rebalances, "{case}");
    }
}

#[test]
fn a_static_member_can_restart_in_a_full_group() {
    let now = Instant::now();
    let mut group = static_pair(CONSUMER, &[0], now);
    let newcomer = |number: usize| JoinRequest { needs_id: true, ..join(&format!("m{number}")) };
    for number in 2..MEMBERS_MAX {
        group.join(newcomer(number), now).unwrap();
    }
    assert_eq!(group.join(newcomer(MEMBERS_MAX), now), Err(ClassicRejection::Full));
    let member = static_member("b", &["range"], &subscription(&["t", "u"], &[]));
    assert!(matches!(
        group.join(JoinRequest { member, ..join("c") }, now),
        Ok(JoinOutcome::Answer(_))
    ));
}

/// Returns a group in which `b` waits in `SyncGroup` for its leader `a`.
fn syncing(now: Instant) -> Rebalancer {
    let mut group = stable(&["a", "b"], now);
    group.join(rejoin("a"), now).unwrap();
    group.join(rejoin("b"), now).unwrap();
    assert_eq!(group.sync(sync("b", 2, &[]), now), Ok(SyncOutcome::Waits));
    group
}

#[test]
fn a_session_does_not_expire_while_its_member_awaits_the_assignment() {
    let mut now = Instant::now();
    let mut group = syncing(now);
    for _ in 0..6 {
        now += SESSION / 2;
        assert_eq!(group.heartbeat("a", None, 2, now), Ok(()));
    }
    assert_eq!(group.sync(sync("a", 2, &["a", "b"]), now), Ok(SyncOutcome::Waits));
    group.stored(&group.to_store(0).unwrap());
    assert_eq!(group.sync_result("b", 2, now).unwrap().unwrap().assignment, b"b");
    assert_eq!(group.next_deadline(), Some(now + SESSION));
}

#[test]
fn a_state_that_cannot_be_stored_fails_every_sync_of_its_generation() {
    let now = Instant::now();
    let mut group = syncing(now);
    assert_eq!(group.sync(sync("a", 2, &["a", "b"]), now), Ok(SyncOutcome::Waits));
    group.reject(&group.to_store(0).unwrap(), ClassicRejection::Full, now);
    assert_eq!(group.sync_result("a", 2, now), Err(ClassicRejection::Full));
    assert_eq!(group.sync_result("b", 2, now), Err(ClassicRejection::Full));
    assert_eq!(group.sync(sync("b", 2, &[]), now), Err(ClassicRejection::Full));
    assert_eq!(group.to_store(0), None);

    group.join(rejoin("a"), now).unwrap();
    group.join(rejoin("b"), now).unwrap();
    complete_sync(&mut group, &["a", "b"], now);
}

#[test]
fn an_unused_member_id_ends_with_its_session() {
    let now = Instant::now();
    let mut group = stable(&["a"], now);
    group.join(JoinRequest { needs_id: true, ..join("unused") }, now).unwrap();
    assert_eq!(group.join(rejoin("a"), now), Ok(JoinOutcome::Waits("a".to_owned())));
    assert_eq!(group.next_deadline(), Some(now + SESSION));
    assert_eq!(group.join_result("a", now + SESSION).unwrap().unwrap().generation, 2);
}

#[test]
fn the_group_selects_a_protocol_that_all_members_support() {
    let now = Instant::now();
    let mut group = Rebalancer::restore(ClassicGroup::default(), DELAY, now);
    let join_with = |id: &str, protocols| JoinRequest { member: member(protocols), ..join(id) };
    group.join(join_with("a", &["new", "old"]), now).unwrap();
    group.join(join_with("b", &["old"]), now).unwrap();
    assert_eq!(group.join(join_with("c", &["new"]), now), Err(ClassicRejection::Protocol));
    let connect = JoinRequest { protocol_type: "connect".to_owned(), ..join_with("c", &["old"]) };
    assert_eq!(group.join(connect, now), Err(ClassicRejection::Protocol));
    group.tick(now + DELAY);
    assert_eq!(group.joined("a").unwrap().protocol, "old");
}

#[test]
fn a_first_join_can_return_member_id_required() {
    let now = Instant::now();
    let mut group = stable(&["a"], now);
    let first = JoinRequest { needs_id: true, ..join("b") };
    assert_eq!(group.join(first, now), Ok(JoinOutcome::IdRequired("b".to_owned())));
    assert_eq!(group.state(), ClassicState::Stable, "nothing happens before it joins");
    assert_eq!(group.join(rejoin("b"), now), Ok(JoinOutcome::Waits("b".to_owned())));
    assert_eq!(group.join(rejoin("x"), now), Err(ClassicRejection::UnknownMember));
}

#[test]
fn a_group_leader_that_sends_no_assignment_is_removed() {
    let now = Instant::now();
    let mut group = Rebalancer::restore(ClassicGroup::default(), DELAY, now);
    group.join(join("a"), now).unwrap();
    group.join(join("b"), now).unwrap();
    group.tick(now + DELAY);
    assert_eq!(group.sync(sync("b", 1, &[]), now + DELAY), Ok(SyncOutcome::Waits));
    let late = now + DELAY + SESSION;
    assert_eq!(group.heartbeat("b", None, 1, now + SESSION), Ok(()));
    assert_eq!(group.sync_result("b", 1, late), Err(ClassicRejection::Rebalancing));
    assert!(matches!(group.join(rejoin("b"), late), Ok(JoinOutcome::Answer(_))));
    assert_eq!(group.group().leader, "b");
}

#[test]
fn no_deadline_is_in_the_past_while_assignments_are_being_replicated() {
    let now = Instant::now();
    let mut group = Rebalancer::restore(ClassicGroup::default(), DELAY, now);
    assert_eq!(group.join(join("a"), now), Ok(JoinOutcome::Waits("a".to_owned())));
    let mut now = now + DELAY;
    group.tick(now);
    assert_eq!(group.sync(sync("a", 1, &["a"]), now), Ok(SyncOutcome::Waits));
    // Exceed the rebalance timeout. A deadline in the past would make waiting requests poll in a
    // busy loop.
    for _ in 0..20 {
        now += SESSION / 2;
        group.heartbeat("a", None, 1, now).ok();
        group.tick(now);
        assert!(group.next_deadline().is_none_or(|next| next > now), "{:?}", group.state());
    }
    let stored = group.to_store(0).expect("the leader has assigned");
    group.stored(&stored);
    assert_eq!(group.synced("a").unwrap().assignment, b"a");
}
