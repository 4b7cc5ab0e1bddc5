//! Tests of session expiry: one for each row of the table in `sessions`.

use super::*;
use crate::coordinator::fixtures::{group, join, member, spec, topics};
use crate::coordinator::{MemberSpec, planner};

const SESSION: Duration = Duration::from_secs(10);
const REBALANCE: Duration = Duration::from_secs(4);
const NOW_MS: i64 = 5000;

/// Returns a state in which `a` owns all partitions and the latest generation assigns half of them to `b`.
fn moving(delivery: Delivery) -> Groups {
    let mut groups = Groups::default();
    for id in ["a", "b"] {
        let timed = MemberSpec {
            delivery,
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 4_000,
            ..spec(id, &["t"])
        };
        groups.apply(join("g", timed)).unwrap();
        rebalance(&mut groups);
        if id == "a" {
            acknowledge(&mut groups, "a");
        }
    }
    groups
}

/// Returns a state in which `a` and `b` each own half of the partitions.
fn stable() -> Groups {
    let mut groups = moving(Delivery::Client);
    acknowledge(&mut groups, "a");
    acknowledge(&mut groups, "b");
    groups
}

fn rebalance(groups: &mut Groups) {
    let present = groups.group(&group("g")).unwrap();
    let target = planner::due(present, &topics(1, &[("t", 4)])).unwrap();
    groups.apply(Command::Assign { group: group("g"), target }).unwrap();
}

fn acknowledge(groups: &mut Groups, id: &str) {
    let generation = groups.group(&group("g")).unwrap().generation();
    let (group, member) = (group("g"), member(id));
    groups.apply(Command::Acknowledge { group, member, generation }).unwrap();
}

fn due(sessions: &mut Sessions, groups: &Groups, now: Instant) -> Due {
    sessions.due(groups, now, NOW_MS)
}

fn expulsion(groups: &Groups, id: &str) -> Command {
    expire(&group("g"), groups.group(&group("g")).unwrap().member(&member(id)).unwrap(), NOW_MS)
}

#[test]
fn a_heartbeat_extends_the_session() {
    let groups = stable();
    let (mut sessions, start) = (Sessions::default(), Instant::now());
    due(&mut sessions, &groups, start);
    let later = start + SESSION / 2;
    sessions.heard(&group("g"), &member("a"), later);
    sessions.heard(&group("g"), &member("b"), later);
    let look = due(&mut sessions, &groups, start + SESSION);
    assert_eq!(look, Due { commands: vec![], next: Some(later + SESSION) });
}

#[test]
fn a_member_is_removed_after_its_session_timeout() {
    let groups = stable();
    let (mut sessions, start) = (Sessions::default(), Instant::now());
    assert_eq!(due(&mut sessions, &groups, start).next, Some(start + SESSION));
    sessions.heard(&group("g"), &member("b"), start + SESSION / 2);
    let look = due(&mut sessions, &groups, start + SESSION);
    let next = Some(start + SESSION / 2 + SESSION);
    assert_eq!(look, Due { commands: vec![expulsion(&groups, "a")], next });
}

#[test]
fn a_new_leader_gives_every_member_a_full_session_timeout() {
    let groups = stable();
    let (mut sessions, start) = (Sessions::default(), Instant::now());
    due(&mut sessions, &groups, start);
    let successor = start + SESSION * 2;
    let look = due(&mut Sessions::default(), &groups, successor);
    assert_eq!(look, Due { commands: vec![], next: Some(successor + SESSION) });
}

#[test]
fn a_member_that_rejoins_with_the_same_id_gets_a_new_session() {
    let mut groups = stable();
    let (mut sessions, start) = (Sessions::default(), Instant::now());
    due(&mut sessions, &groups, start);
    groups.apply(expulsion(&groups, "a")).unwrap();
    let attempt = Uuid::from_u128(2);
    let anew = MemberSpec { attempt, session_timeout_ms: 10_000, ..spec("a", &["t"]) };
    groups.apply(join("g", anew)).unwrap();
    let look = due(&mut sessions, &groups, start + SESSION);
    assert_eq!(look.commands, [expulsion(&groups, "b")]);
    assert_eq!(look.next, Some(start + SESSION * 2));
}

#[test]
fn with_client_delivery_a_member_that_ignores_a_revocation_is_removed() {
    let groups = moving(Delivery::Client);
    let (mut sessions, start) = (Sessions::default(), Instant::now());
    assert_eq!(due(&mut sessions, &groups, start).next, Some(start + REBALANCE));
    let look = due(&mut sessions, &groups, start + REBALANCE);
    assert_eq!(look.commands, [expulsion(&groups, "a")]);
}

#[test]
fn with_server_delivery_a_revocation_is_forced_after_the_rebalance_timeout() {
    let mut groups = moving(Delivery::Server);
    let (mut sessions, start) = (Sessions::default(), Instant::now());
    due(&mut sessions, &groups, start);
    let look = due(&mut sessions, &groups, start + REBALANCE);
    let revoke = Command::Revoke { group: group("g"), member: member("a"), generation: 2 };
    assert_eq!(look.commands, std::slice::from_ref(&revoke));
    groups.apply(revoke).unwrap();
    // After the revocation the member has nothing to release, so it stays in the group.
    let look = due(&mut sessions, &groups, start + REBALANCE);
    assert_eq!(look, Due { commands: vec![], next: Some(start + SESSION) });
}

#[test]
fn a_new_generation_gives_a_new_rebalance_timeout() {
    let mut groups = moving(Delivery::Client);
    let (mut sessions, start) = (Sessions::default(), Instant::now());
    due(&mut sessions, &groups, start);
    groups
        .apply(join("g", MemberSpec { session_timeout_ms: 10_000, ..spec("c", &["t"]) }))
        .unwrap();
    rebalance(&mut groups);
    let seen = start + REBALANCE / 2;
    due(&mut sessions, &groups, seen);
    let look = due(&mut sessions, &groups, start + REBALANCE);
    assert_eq!(look, Due { commands: vec![], next: Some(seen + REBALANCE) });
}

#[test]
fn session_state_of_an_empty_group_is_dropped() {
    let mut groups = stable();
    let mut sessions = Sessions::default();
    due(&mut sessions, &groups, Instant::now());
    for id in ["a", "b"] {
        let (group, member) = (group("g"), member(id));
        groups.apply(Command::Leave { group, member, at_ms: 0 }).unwrap();
    }
    let look = due(&mut sessions, &groups, Instant::now());
    assert_eq!(look, Due { commands: vec![], next: None });
    assert!(sessions.groups.is_empty());
}

#[test]
fn a_heartbeat_does_not_cancel_an_expulsion_that_was_decided() {
    let groups = stable();
    let (mut sessions, start) = (Sessions::default(), Instant::now());
    due(&mut sessions, &groups, start);
    sessions.heard(&group("g"), &member("b"), start + SESSION / 2);
    due(&mut sessions, &groups, start + SESSION);
    sessions.heard(&group("g"), &member("a"), start + SESSION);
    let expected = expulsion(&groups, "a");
    assert_eq!(sessions.pending_expulsion(&group("g"), &member("a")), Some(&expected));
    assert_eq!(sessions.pending_expulsion(&group("g"), &member("b")), None);
    assert_eq!(due(&mut sessions, &groups, start + SESSION).commands, [expected]);
}

#[test]
fn an_acknowledgement_that_is_applied_first_cancels_an_expulsion() {
    let mut groups = moving(Delivery::Client);
    let (mut sessions, start) = (Sessions::default(), Instant::now());
    due(&mut sessions, &groups, start);
    assert_eq!(due(&mut sessions, &groups, start + REBALANCE).commands.len(), 1);
    acknowledge(&mut groups, "a");
    assert_eq!(due(&mut sessions, &groups, start + REBALANCE).commands, []);
    assert_eq!(sessions.pending_expulsion(&group("g"), &member("a")), None);
}
