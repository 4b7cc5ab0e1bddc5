//! Tests of Raft groups in a multi-node cluster: elections, proposals, stops, restarts and
//! leadership transfers.

use crate::harness::{Cluster, test_deadline, wait_until};
use futures::future::join_all;
use raft::{
    Acks, FlushPolicy, Group, GroupId, GroupSpec, Machine, NodeId, NotAppended, Offset, Outcome,
    Position, Proposal, ReadRefused, Role, Roll, Timing,
};
use raft_testkit::invariants;
use raft_testkit::workload::{command, records};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_group_is_led_by_its_preferred_leader() {
    let cluster = Cluster::three_nodes().await;
    assert_eq!(cluster.leader(1).await, NodeId(2));
    cluster.check_invariants(1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_records_are_readable_on_every_replica() {
    let cluster = Cluster::three_nodes().await;
    assert_eq!(cluster.produce(1, &["a", "b"]).await.get(), 0);
    assert_eq!(cluster.produce(1, &["c"]).await.get(), 2);
    cluster.wait_replicated(1).await;
    for node in cluster.ids() {
        assert_eq!(cluster.values(node, 1).await, ["a", "b", "c"]);
    }
    cluster.check_invariants(1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_returns_the_state_machine_response() {
    let cluster = Cluster::three_nodes().await;
    let leader = cluster.group(cluster.leader(1).await, 1);
    for count in ["1", "2", "3"] {
        let Outcome::Appended(appended) = leader.propose(command("word"), test_deadline()).await
        else {
            panic!("not appended");
        };
        assert_eq!(appended.answer, count.as_bytes());
    }
}

/// A state machine whose live instances are counted through an `Arc`.
struct CountedMachine(#[expect(dead_code, reason = "counted")] Arc<()>);

impl Machine for CountedMachine {
    fn apply(&mut self, _at: Position, _command: &[u8]) -> io::Result<Vec<u8>> {
        Ok(Vec::new())
    }
    fn checkpoint(&self) -> Vec<u8> {
        Vec::new()
    }
    fn restore(&mut self, _state: &[u8]) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_opens_of_a_group_share_one_raft_core() {
    let mut cluster = Cluster::new(1);
    cluster.start_all().await;
    let node = cluster.node(NodeId(1));
    let instances = Arc::new(());
    let opened = join_all((0..8).map(|_| {
        let spec = GroupSpec {
            id: GroupId::new(7),
            name: "seven".to_owned(),
            incarnation: 0,
            takes_over: false,
            voters: vec![NodeId(1)],
            voters_are_common: true,
            flush: FlushPolicy::Always,
            roll: Roll::default(),
        };
        node.open(spec, Box::new(CountedMachine(Arc::clone(&instances))))
    }))
    .await;
    assert!(opened.iter().all(Result::is_ok));
    assert_eq!(Arc::strong_count(&instances), 2, "one reference here and one in the single core");
    let Ok(first) = &opened[0] else { panic!("open") };
    for group in opened.iter().flatten() {
        wait_until("it leads", async || matches!(group.role(), Role::Leading { .. }).then_some(()))
            .await;
        let outcome = group.propose(records(&["x"]), test_deadline()).await;
        assert!(matches!(outcome, Outcome::Appended(_)), "{outcome:?}");
    }
    assert_eq!(first.watermark().high_watermark.get(), 8, "all handles are the same group");
}

/// Sends a series of proposals to one replica and records their outcomes.
async fn propose_all(
    cluster: &Cluster,
    node: NodeId,
    label: &str,
    outcomes: &mut Vec<(String, Outcome)>,
) {
    for number in 0..20 {
        let value = format!("{label} {number}");
        let outcome = cluster.group(node, 1).propose(records(&[&value]), test_deadline()).await;
        outcomes.push((value, outcome));
    }
}

/// Checks that all replicas have the same log and that it matches every reported outcome.
async fn check_all(cluster: &Cluster, before: &[String], outcomes: &[(String, Outcome)]) {
    cluster.wait_replicated(1).await;
    for node in cluster.running() {
        let after = cluster.values(node, 1).await;
        invariants::state_machine_safety::check(before, &after);
        invariants::acknowledged::check(outcomes, &after);
    }
    cluster.check_invariants(1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_leader_transfers_leadership_without_data_loss() {
    let mut cluster = Cluster::three_nodes().await;
    let mut outcomes = Vec::new();
    let leader = cluster.leader(1).await;
    propose_all(&cluster, leader, "before", &mut outcomes).await;
    let before = cluster.values(leader, 1).await;
    cluster.stop(leader).await;
    let next = cluster.leader(1).await;
    assert_ne!(next, leader);
    propose_all(&cluster, next, "after", &mut outcomes).await;
    assert!(outcomes.iter().all(|(_, outcome)| matches!(outcome, Outcome::Appended(_))));
    cluster.start(leader).await;
    check_all(&cluster, &before, &outcomes).await;
}

/// The first leader is killed before or just after it wins the election, possibly before
/// replicating any entry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_groups_elect_another_leader_if_the_first_dies_immediately() {
    let mut cluster = Cluster::new(3);
    cluster.start_all().await;
    let preferring_first: Vec<u64> = (1..=20).map(|number| 3 * number).collect();
    for group in &preferring_first {
        cluster.open(*group, FlushPolicy::Always).await;
    }
    cluster.kill(NodeId(1)).await;
    for group in preferring_first {
        cluster.produce(group, &["x"]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_process_dies_is_replaced_before_an_election_timeout() {
    let mut cluster = Cluster::new(3);
    // Far longer than an election takes, even on a busy machine.
    cluster.timing.election_min = Duration::from_mins(1);
    cluster.timing.election_max = Duration::from_mins(2);
    cluster.start_all().await;
    cluster.open(1, FlushPolicy::Always).await;
    let mut outcomes = Vec::new();
    let leader = cluster.leader(1).await;
    propose_all(&cluster, leader, "before", &mut outcomes).await;
    let before = cluster.values(leader, 1).await;
    let killed_at = Instant::now();
    cluster.kill(leader).await;
    let next = cluster.leader(1).await;
    let failover_time = killed_at.elapsed();
    assert!(failover_time < cluster.timing.election_min, "{failover_time:?}");
    println!("a new leader {failover_time:?} after the kill");
    propose_all(&cluster, next, "after", &mut outcomes).await;
    assert!(outcomes.iter().all(|(_, outcome)| matches!(outcome, Outcome::Appended(_))));
    cluster.start(leader).await;
    check_all(&cluster, &before, &outcomes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_recovers_all_data_after_every_node_crashes() {
    let mut cluster = Cluster::three_nodes().await;
    let mut outcomes = Vec::new();
    let leader = cluster.leader(1).await;
    propose_all(&cluster, leader, "before", &mut outcomes).await;
    let before = cluster.values(leader, 1).await;
    cluster.kill_all().await;
    cluster.start_all().await;
    let leader = cluster.leader(1).await;
    propose_all(&cluster, leader, "after", &mut outcomes).await;
    assert!(outcomes.iter().all(|(_, outcome)| matches!(outcome, Outcome::Appended(_))));
    check_all(&cluster, &before, &outcomes).await;
    cluster.stop_all().await;
    cluster.start_all().await;
    check_all(&cluster, &before, &outcomes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfers_to_the_specified_follower() {
    let cluster = Cluster::three_nodes().await;
    cluster.produce(1, &["a"]).await;
    cluster.wait_replicated(1).await;
    let leader = cluster.leader(1).await;
    let to = cluster.ids().into_iter().find(|node| *node != leader).unwrap();
    cluster.make_leader(to, 1).await;
    assert_eq!(cluster.produce(1, &["b"]).await.get(), 1);
    cluster.check_invariants(1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_rejects_proposals_and_names_the_leader() {
    let cluster = Cluster::three_nodes().await;
    cluster.produce(1, &["a"]).await;
    let leader = cluster.leader(1).await;
    let follower = cluster.ids().into_iter().find(|node| *node != leader).unwrap();
    wait_until("the follower knows its leader", async || cluster.group(follower, 1).leader()).await;
    let outcome = cluster.group(follower, 1).propose(records(&["b"]), test_deadline()).await;
    let expected = NotAppended::NotLeader { leader: Some(leader) };
    assert_eq!(outcome, Outcome::NotAppended(expected));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_one_conditional_append_at_the_same_offset_succeeds() {
    let cluster = Cluster::three_nodes().await;
    let group = cluster.group(cluster.leader(1).await, 1);
    for round in 0..5_u64 {
        let racers = (0..8).map(|racer| {
            let value = format!("round {round} racer {racer}");
            let expected_end = Some(Offset::new(round));
            let proposal = Proposal { expected_end, ..records(&[&value]) };
            group.propose(proposal, test_deadline())
        });
        let outcomes = join_all(racers).await;
        let winners = outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Appended(_)));
        assert_eq!(winners.count(), 1, "{outcomes:?}");
        let end = Offset::new(round + 1);
        let conflict = Outcome::NotAppended(NotAppended::Conflict { end });
        assert_eq!(outcomes.iter().filter(|outcome| **outcome == conflict).count(), 7);
    }
    cluster.check_invariants(1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conditional_append_among_plain_ones_lands_at_its_expected_offset() {
    let cluster = Cluster::three_nodes().await;
    let group = cluster.group(cluster.leader(1).await, 1);
    let plain = (0..50).map(|number| {
        let group = group.clone();
        async move {
            (None, group.propose(records(&[&format!("plain {number}")]), test_deadline()).await)
        }
    });
    let conditional = (0..50).map(|number| {
        let group = group.clone();
        async move {
            let end = group.log().state().next_offset;
            let expected_end = Some(end);
            let proposal =
                Proposal { expected_end, ..records(&[&format!("conditional {number}")]) };
            (expected_end, group.propose(proposal, test_deadline()).await)
        }
    });
    let (plain, conditional) = tokio::join!(join_all(plain), join_all(conditional));
    for (expected, outcome) in plain.into_iter().chain(conditional) {
        match (expected, outcome) {
            (None, Outcome::Appended(_)) => {}
            (Some(expected), Outcome::Appended(appended)) => {
                assert_eq!(appended.base_offset, expected);
            }
            (Some(expected), Outcome::NotAppended(NotAppended::Conflict { end })) => {
                assert_ne!(end, expected);
            }
            other => panic!("{other:?}"),
        }
    }
    cluster.check_invariants(1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_acks_level_returns_the_offset() {
    let cluster = Cluster::three_nodes().await;
    let group = cluster.group(cluster.leader(1).await, 1);
    for (offset, acks) in [Acks::None, Acks::Leader, Acks::Quorum].into_iter().enumerate() {
        let proposal = Proposal { acks, ..records(&["value"]) };
        let Outcome::Appended(appended) = group.propose(proposal, test_deadline()).await else {
            panic!("{acks:?}: not appended");
        };
        assert_eq!(appended.base_offset.get(), u64::try_from(offset).unwrap());
    }
    cluster.wait_replicated(1).await;
    assert_eq!(group.watermark().high_watermark.get(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_proposal_queue_returns_busy() {
    let mut cluster = Cluster::new(3);
    cluster.proposal_bytes_max = 1000;
    cluster.start_all().await;
    cluster.open(1, FlushPolicy::Always).await;
    cluster.produce(1, &["first"]).await;
    let leader = cluster.leader(1).await;
    for node in cluster.ids().into_iter().filter(|node| *node != leader) {
        cluster.kill(node).await;
    }
    let group = cluster.group(leader, 1);
    let large = "x".repeat(900);
    let short_deadline = tokio::time::Instant::now() + Duration::from_millis(300);
    let (first, second) = tokio::join!(
        group.propose(records(&[&large]), short_deadline),
        group.propose(records(&[&large]), test_deadline()),
    );
    assert!(matches!(first, Outcome::Unknown(_)), "{first:?}");
    assert_eq!(second, Outcome::NotAppended(NotAppended::Busy));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deposed_leader_reports_accurate_proposal_outcomes() {
    let mut cluster = Cluster::new(3);
    // Use a lease long enough not to expire before the first proposal on a busy machine.
    cluster.timing.election_min = Duration::from_secs(2);
    cluster.timing.election_max = Duration::from_secs(4);
    cluster.add_proxies();
    cluster.start_all().await;
    cluster.open(1, FlushPolicy::Always).await;
    let mut outcomes = Vec::new();
    let old = cluster.leader(1).await;
    propose_all(&cluster, old, "before", &mut outcomes).await;
    let before = cluster.values(old, 1).await;

    cluster.isolate(old, true);
    let isolated = cluster.group(old, 1);
    let mut isolated_outcomes = Vec::new();
    wait_until("its lease runs out", async || {
        let value = format!("isolated {}", isolated_outcomes.len());
        let deadline = tokio::time::Instant::now() + Duration::from_millis(200);
        let outcome = isolated.propose(records(&[&value]), deadline).await;
        let is_rejected = matches!(outcome, Outcome::NotAppended(_));
        isolated_outcomes.push((value, outcome));
        is_rejected.then_some(())
    })
    .await;
    let unknown =
        isolated_outcomes.iter().filter(|(_, outcome)| matches!(outcome, Outcome::Unknown(_)));
    assert!(unknown.count() > 0, "some proposals reached the old leader's log");
    let others: Vec<NodeId> = cluster.ids().into_iter().filter(|node| *node != old).collect();
    let new = cluster.leader_among(1, &others).await;
    outcomes.extend(isolated_outcomes);
    propose_all(&cluster, new, "after", &mut outcomes).await;
    cluster.isolate(old, false);
    check_all(&cluster, &before, &outcomes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deposed_leader_confirms_no_reads() {
    let cluster = Cluster::three_nodes_proxied().await;
    cluster.produce(1, &["a"]).await;
    let old = cluster.leader(1).await;
    cluster.isolate(old, true);
    let deadline = tokio::time::Instant::now() + Duration::from_millis(500);
    assert!(cluster.group(old, 1).linearize(deadline).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_terms_of_the_replicas_confirm_only_the_newest_leader() {
    let cluster = Cluster::three_nodes_proxied().await;
    cluster.produce(1, &["a"]).await;
    let reports = || cluster.replicas(1).iter().map(Group::report_term).collect::<Vec<_>>();
    let confirmed_claim = async |nodes: &[NodeId]| {
        wait_until("a claim is confirmed", async || {
            let leader = cluster.leader_among(1, nodes).await;
            let claim = cluster.group(leader, 1).claim(test_deadline()).await.ok()?;
            claim.is_confirmed_by(&reports()).then_some((leader, claim))
        })
        .await
    };
    let (old, old_claim) = confirmed_claim(&cluster.ids()).await;
    cluster.isolate(old, true);
    let others: Vec<NodeId> = cluster.ids().into_iter().filter(|node| *node != old).collect();
    confirmed_claim(&others).await;
    assert!(!old_claim.is_confirmed_by(&reports()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_hundred_groups_elect_leaders() {
    const GROUPS: u64 = 300;
    let mut cluster = Cluster::new(3);
    cluster.start_all().await;
    let start = Instant::now();
    for group in 1..=GROUPS {
        cluster.open(group, FlushPolicy::Always).await;
    }
    println!("{GROUPS} groups open after {:?}", start.elapsed());
    let mut leaders = BTreeSet::new();
    for group in 1..=GROUPS {
        leaders.insert(cluster.leader(group).await);
    }
    println!("{GROUPS} groups led after {:?}", start.elapsed());
    assert_eq!(leaders.len(), 3, "every node leads some");
    invariants::election_safety::check(&cluster.history);
}

/// One node leads several hundred groups, all of which are due for a heartbeat in every round.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_reach_every_one_of_hundreds_of_groups() {
    const GROUPS: std::ops::RangeInclusive<u64> = 1..=300;
    let mut cluster = Cluster::new(2);
    let heartbeat = Duration::from_secs(1);
    let election_min = heartbeat * 2;
    let election_max = heartbeat * 4;
    cluster.timing = Timing { heartbeat, election_min, election_max };
    cluster.start_all().await;
    for group in GROUPS {
        cluster.open_with(group, FlushPolicy::Os, &[1, 2]).await;
    }
    for group in GROUPS {
        cluster.leader(group).await;
    }
    let after = tokio::time::Instant::now() + heartbeat;
    for group in GROUPS {
        wait_until("the follower keeps receiving heartbeats", async || {
            let last_contact =
                cluster.replicas(group).iter().filter_map(Group::last_leader_contact).max();
            (last_contact > Some(after)).then_some(())
        })
        .await;
    }
    for node in cluster.ids() {
        let counters = cluster.node(node).group_counters();
        assert_eq!(counters.heartbeats_dropped, 0, "{counters:?}");
    }
}

/// With only openraft's own timeouts, no election would start for an hour.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unresponsive_leader_fails_over_before_the_openraft_timeout() {
    let mut cluster = Cluster::new(3);
    cluster.timing.election_max = Duration::from_hours(1);
    cluster.add_proxies();
    cluster.start_all().await;
    cluster.open(1, FlushPolicy::Always).await;
    cluster.produce(1, &["before"]).await;
    let leader = cluster.leader(1).await;
    cluster.isolate(leader, true);
    let others: Vec<NodeId> = cluster.ids().into_iter().filter(|node| *node != leader).collect();
    let next = cluster.leader_among(1, &others).await;
    let outcome = cluster.group(next, 1).propose(records(&["after"]), test_deadline()).await;
    assert!(matches!(outcome, Outcome::Appended(_)), "{outcome:?}");
    cluster.isolate(leader, false);
    cluster.wait_replicated(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_isolated_leader_has_no_lease() {
    let cluster = Cluster::three_nodes_proxied().await;
    cluster.produce(1, &["before"]).await;
    let leader = cluster.leader(1).await;
    let group = cluster.group(leader, 1);
    wait_until("the leader has a lease", async || group.renew_lease(test_deadline()).await.ok())
        .await;
    assert_eq!(group.live_leader(), Some(leader));

    cluster.isolate(leader, true);
    wait_until("it has lost its quorum", async || (!group.has_quorum()).then_some(())).await;
    assert_eq!(
        group.renew_lease(test_deadline()).await,
        Err(ReadRefused::NotLeader { leader: None })
    );
    assert_eq!(group.live_leader(), None);

    cluster.isolate(leader, false);
    let next = cluster.leader(1).await;
    let next = cluster.group(next, 1);
    wait_until("the current leader has a lease", async || {
        next.renew_lease(test_deadline()).await.ok()
    })
    .await;
}

/// Waits until group 1 is quiescent and returns its leader.
async fn wait_quiescent(cluster: &Cluster) -> NodeId {
    let is_quiescent = |node: &NodeId| cluster.group(*node, 1).is_quiescent();
    wait_until("the group is quiescent", async || cluster.running().into_iter().find(is_quiescent))
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_group_stays_in_sync_without_heartbeats_and_a_write_wakes_it() {
    let cluster = Cluster::three_nodes().await;
    cluster.produce(1, &["before"]).await;
    let mut last = None;
    let group = wait_until("all are in sync long after the last heartbeat", async || {
        let leader = wait_quiescent(&cluster).await;
        let heartbeats = (leader, cluster.node(leader).group_counters().heartbeats);
        last.take_if(|(before, _)| *before != heartbeats);
        let (_, since) = *last.get_or_insert((heartbeats, Instant::now()));
        let group = cluster.group(leader, 1);
        let is_healthy =
            group.has_quorum() && group.replicas()?.iter().all(|follower| follower.in_sync);
        (is_healthy && since.elapsed() > cluster.timing.election_max * 2).then_some(group)
    })
    .await;
    let outcome = group.propose(records(&["after"]), test_deadline()).await;
    assert!(matches!(outcome, Outcome::Appended(_)), "{outcome:?}");
    cluster.wait_replicated(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn isolated_quiescent_leader_fails_over_and_serves_no_reads() {
    let cluster = Cluster::three_nodes_proxied().await;
    let leader = wait_quiescent(&cluster).await;
    cluster.isolate(leader, true);
    let others: Vec<NodeId> = cluster.ids().into_iter().filter(|node| *node != leader).collect();
    cluster.leader_among(1, &others).await;
    let deposed = cluster.group(leader, 1);
    wait_until("it has lost its quorum", async || (!deposed.has_quorum()).then_some(())).await;
    assert_eq!(
        deposed.renew_lease(test_deadline()).await,
        Err(ReadRefused::NotLeader { leader: None })
    );
    cluster.isolate(leader, false);
    cluster.wait_replicated(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quiescent_group_fails_over_when_only_the_leader_replica_closes() {
    let cluster = Cluster::three_nodes().await;
    let leader = wait_quiescent(&cluster).await;
    cluster.node(leader).close(GroupId::new(1)).await;
    let others: Vec<NodeId> = cluster.ids().into_iter().filter(|node| *node != leader).collect();
    assert_ne!(cluster.leader_among(1, &others).await, leader);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_not_transferred_to_a_follower_that_has_stopped() {
    for (stopped, remaining) in [(NodeId(1), NodeId(3)), (NodeId(3), NodeId(1))] {
        let mut cluster = Cluster::new(3);
        // With these long timeouts, the stopped follower still counts as in sync, and only a
        // transfer changes the leader.
        cluster.timing.election_min = Duration::from_mins(10);
        cluster.timing.election_max = Duration::from_mins(11);
        cluster.start_all().await;
        cluster.open(1, FlushPolicy::Always).await;
        let leader = cluster.leader_among(1, &[NodeId(2)]).await;
        wait_until("both followers are in sync", async || {
            let followers = cluster.group(leader, 1).replicas()?;
            followers.iter().all(|follower| follower.in_sync).then_some(())
        })
        .await;
        cluster.stop(stopped).await;
        let node = cluster.node(leader);
        wait_until("the connection has closed", async || node.reachable(stopped).err()).await;
        node.transfer_leaderships().await;
        cluster.leader_among(1, &[remaining]).await;
        cluster.check_invariants(1);
    }
}
