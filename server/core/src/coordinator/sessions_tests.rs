//! Tests of session expiry: one for each row of the table in `sessions`.

use super::*;
use crate::coordinator::fixtures::{group, join, member, spec, topics};
use crate::coordinator::{MemberSpec, planner};

const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(4);
const NOW_MS: i64 = 5000;

/// Returns a state in which `a` owns all partitions and the latest generation assigns half of them
/// to `b`.
fn rebalancing(delivery: Delivery) -> Groups {
    let mut groups = Groups::default();
    for id in ["a", "b"] {
        let member_spec = MemberSpec {
            delivery,
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 4_000,
            ..spec(id, &["t"])
        };
        groups.apply(join("g", member_spec)).unwrap();
        rebalance(&mut groups);
        if id == "a" {
            acknowledge(&mut groups, "a");
        }
    }
    groups
}

/// Returns a state in which `a` and `b` each own half of the partitions.
fn stable() -> Groups {
    let mut groups = rebalancing(Delivery::Client);
    acknowledge(&mut groups, "a");
    acknowledge(&mut groups, "b");
    groups
}

fn rebalance(groups: &mut Groups) {
    let current = groups.group(&group("g")).unwrap();
    let target = planner::due(current, &topics(1, &[("t", 4)])).unwrap();
    groups.apply(Command::Assign { group: group("g"), target }).unwrap();
}

fn acknowledge(groups: &mut Groups, id: &str) {
    let generation = groups.group(&group("g")).unwrap().generation();
    let group = group("g");
    let member = member(id);
    groups.apply(Command::Acknowledge { group, member, generation }).unwrap();
}

fn due(sessions: &mut Sessions, groups: &Groups, now: Instant) -> Due {
    sessions.due(groups, now, NOW_MS)
}

fn expulsion(groups: &Groups, id: &str) -> Command {
    expire_command(
        &group("g"),
        groups.group(&group("g")).unwrap().member(&member(id)).unwrap(),
        NOW_MS,
    )
}

#[test]
fn a_heartbeat_extends_the_session() {
    let groups = stable();
    let mut sessions = Sessions::default();
    let start = Instant::now();
    due(&mut sessions, &groups, start);
    let later = start + SESSION_TIMEOUT / 2;
    sessions.renew(&group("g"), &member("a"), later);
    sessions.renew(&group("g"), &member("b"), later);
    let actual = due(&mut sessions, &groups, start + SESSION_TIMEOUT);
    assert_eq!(actual, Due { commands: vec![], next: Some(later + SESSION_TIMEOUT) });
}

#[test]
fn a_member_is_removed_after_its_session_timeout() {
    let groups = stable();
    let mut sessions = Sessions::default();
    let start = Instant::now();
    assert_eq!(due(&mut sessions, &groups, start).next, Some(start + SESSION_TIMEOUT));
    sessions.renew(&group("g"), &member("b"), start + SESSION_TIMEOUT / 2);
    let actual = due(&mut sessions, &groups, start + SESSION_TIMEOUT);
    let next = Some(start + SESSION_TIMEOUT / 2 + SESSION_TIMEOUT);
    assert_eq!(actual, Due { commands: vec![expulsion(&groups, "a")], next });
}

#[test]
fn a_new_leader_gives_every_member_a_full_session_timeout() {
    let groups = stable();
    let mut sessions = Sessions::default();
    let start = Instant::now();
    due(&mut sessions, &groups, start);
    let failover_at = start + SESSION_TIMEOUT * 2;
    let actual = due(&mut Sessions::default(), &groups, failover_at);
    assert_eq!(actual, Due { commands: vec![], next: Some(failover_at + SESSION_TIMEOUT) });
}

#[test]
fn a_member_that_rejoins_with_the_same_id_gets_a_new_session() {
    let mut groups = stable();
    let mut sessions = Sessions::default();
    let start = Instant::now();
    due(&mut sessions, &groups, start);
    groups.apply(expulsion(&groups, "a")).unwrap();
    let attempt = Uuid::from_u128(2);
    let rejoined = MemberSpec { attempt, session_timeout_ms: 10_000, ..spec("a", &["t"]) };
    groups.apply(join("g", rejoined)).unwrap();
    let actual = due(&mut sessions, &groups, start + SESSION_TIMEOUT);
    assert_eq!(actual.commands, [expulsion(&groups, "b")]);
    assert_eq!(actual.next, Some(start + SESSION_TIMEOUT * 2));
}

#[test]
fn with_client_delivery_a_member_that_ignores_a_revocation_is_removed() {
    let groups = rebalancing(Delivery::Client);
    let mut sessions = Sessions::default();
    let start = Instant::now();
    assert_eq!(due(&mut sessions, &groups, start).next, Some(start + REBALANCE_TIMEOUT));
    let actual = due(&mut sessions, &groups, start + REBALANCE_TIMEOUT);
    assert_eq!(actual.commands, [expulsion(&groups, "a")]);
}

#[test]
fn with_server_delivery_a_revocation_is_forced_after_the_rebalance_timeout() {
    let mut groups = rebalancing(Delivery::Server);
    let mut sessions = Sessions::default();
    let start = Instant::now();
    due(&mut sessions, &groups, start);
    let actual = due(&mut sessions, &groups, start + REBALANCE_TIMEOUT);
    let revoke = Command::Revoke { group: group("g"), member: member("a"), generation: 2 };
    assert_eq!(actual.commands, std::slice::from_ref(&revoke));
    groups.apply(revoke).unwrap();
    // After the revocation the member has nothing to release, so it stays in the group.
    let actual = due(&mut sessions, &groups, start + REBALANCE_TIMEOUT);
    assert_eq!(actual, Due { commands: vec![], next: Some(start + SESSION_TIMEOUT) });
}

#[test]
fn a_new_generation_gives_a_new_rebalance_timeout() {
    let mut groups = rebalancing(Delivery::Client);
    let mut sessions = Sessions::default();
    let start = Instant::now();
    due(&mut sessions, &groups, start);
    groups
        .apply(join("g", MemberSpec { session_timeout_ms: 10_000, ..spec("c", &["t"]) }))
        .unwrap();
    rebalance(&mut groups);
    let seen_at = start + REBALANCE_TIMEOUT / 2;
    due(&mut sessions, &groups, seen_at);
    let actual = due(&mut sessions, &groups, start + REBALANCE_TIMEOUT);
    assert_eq!(actual, Due { commands: vec![], next: Some(seen_at + REBALANCE_TIMEOUT) });
}

#[test]
fn session_state_of_an_empty_group_is_dropped() {
    let mut groups = stable();
    let mut sessions = Sessions::default();
    due(&mut sessions, &groups, Instant::now());
    for id in ["a", "b"] {
        let group = group("g");
        let member = member(id);
        groups.apply(Command::Leave { group, member, at_ms: 0 }).unwrap();
    }
    let actual = due(&mut sessions, &groups, Instant::now());
    assert_eq!(actual, Due { commands: vec![], next: None });
    assert!(sessions.groups.is_empty());
}

#[test]
fn a_heartbeat_does_not_cancel_an_expulsion_that_was_decided() {
    let groups = stable();
    let mut sessions = Sessions::default();
    let start = Instant::now();
    due(&mut sessions, &groups, start);
    sessions.renew(&group("g"), &member("b"), start + SESSION_TIMEOUT / 2);
    due(&mut sessions, &groups, start + SESSION_TIMEOUT);
    sessions.renew(&group("g"), &member("a"), start + SESSION_TIMEOUT);
    let expected = expulsion(&groups, "a");
    assert_eq!(sessions.pending_expulsion(&group("g"), &member("a")), Some(&expected));
    assert_eq!(sessions.pending_expulsion(&group("g"), &member("b")), None);
    assert_eq!(due(&mut sessions, &groups, start + SESSION_TIMEOUT).commands, [expected]);
}

#[test]
fn an_acknowledgement_that_is_applied_first_cancels_an_expulsion() {
    let mut groups = rebalancing(Delivery::Client);
    let mut sessions = Sessions::default();
    let start = Instant::now();
    due(&mut sessions, &groups, start);
    assert_eq!(due(&mut sessions, &groups, start + REBALANCE_TIMEOUT).commands.len(), 1);
    acknowledge(&mut groups, "a");
    assert_eq!(due(&mut sessions, &groups, start + REBALANCE_TIMEOUT).commands, []);
    assert_eq!(sessions.pending_expulsion(&group("g"), &member("a")), None);
}
