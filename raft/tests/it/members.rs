//! Tests of membership changes: any leader resumes a change, and no record is lost.

use crate::harness::{Cluster, test_deadline, wait_until};
use raft::transport::{ConnectionClass, Hello, Probe};
use raft::{ClusterSecret, FlushPolicy, Group, Member, Membership, NodeId, ReadRefused, Step};
use raft_testkit::invariants;
use std::sync::Arc;
use storage::disk::FaultyDisk;
use uuid::Uuid;

fn voters(nodes: &[u64]) -> Membership {
    Membership::of_voters(nodes.iter().copied().map(NodeId).map(Member::initial))
}

/// Returns the voters of a group according to its leader.
async fn voters_of(cluster: &Cluster, group: u64) -> Vec<u64> {
    let (voters, _) = cluster.group(cluster.leader(group).await, group).members();
    voters.into_iter().map(|node| node.0).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reconfiguration_completes_when_the_leader_dies_after_each_step() {
    let mut cluster = Cluster::new(6);
    cluster.start_all().await;
    cluster.open_with(1, FlushPolicy::Always, &[1, 2, 3]).await;
    let mut written = vec!["before".to_owned()];
    cluster.produce(1, &["before"]).await;
    let target = voters(&[4, 5, 6]);
    loop {
        let leader = cluster.leader(1).await;
        let step = cluster.group(leader, 1).step_towards(&target, test_deadline()).await;
        match step {
            Ok(Step::Done) => break,
            // The followers are still catching up, or the leader has changed.
            Ok(Step::CatchUp(_) | Step::Settle) | Err(_) => {}
            Ok(step) => {
                cluster.kill(leader).await;
                let value = format!("after {step:?}");
                cluster.produce(1, &[&value]).await;
                written.push(value);
                cluster.start(leader).await;
            }
        }
    }
    assert_eq!(voters_of(&cluster, 1).await, [4, 5, 6]);
    assert!(written.len() > 2, "{written:?}");
    for node in [1, 2, 3].map(NodeId) {
        cluster.kill(node).await;
    }
    cluster.produce(1, &["without the old ones"]).await;
    written.push("without the old ones".to_owned());
    cluster.wait_replicated(1).await;
    for node in [4, 5, 6].map(NodeId) {
        assert_eq!(cluster.values(node, 1).await, written, "on node {node}");
    }
    cluster.check_invariants(1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_replica_rejoins_as_a_new_incarnation() {
    let mut cluster = Cluster::new(4);
    cluster.start_all().await;
    cluster.open_with(1, FlushPolicy::Always, &[1, 2, 3]).await;
    cluster.produce(1, &["first"]).await;
    cluster.reconfigure(1, &voters(&[1, 2, 4])).await;
    cluster.node(NodeId(3)).remove(cluster.group(NodeId(1), 1).id()).await.unwrap();
    cluster.produce(1, &["second"]).await;

    cluster.open_new_replica(NodeId(3), 1, 1).await;

    let group = |node: u64| -> Group { cluster.group(NodeId(node), 1) };
    let new_member = Member { node: NodeId(3), incarnation: 1 };
    let members = [Member::initial(NodeId(1)), Member::initial(NodeId(2)), new_member];

    cluster.reconfigure(1, &Membership::of_voters(members)).await;
    wait_until("it has everything", async || {
        (cluster.values(NodeId(3), 1).await == ["first", "second"]).then_some(())
    })
    .await;
    assert_eq!(voters_of(&cluster, 1).await, [1, 2, 3]);
    cluster.make_leader(NodeId(3), 1).await;
    cluster.produce(1, &["third"]).await;
    wait_until("node 1 knows the new leader", async || {
        (group(1).leader() == Some(NodeId(3))).then_some(())
    })
    .await;
    let result = group(1).linearize(test_deadline()).await;
    assert_eq!(result, Err(ReadRefused::NotLeader { leader: Some(NodeId(3)) }));
    assert_eq!(group(3).watermark().high_watermark.get(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_low_disk_takes_the_records_of_a_voter_but_not_of_a_learner() {
    const LOW_FREE_BYTES: u64 = 5 << 30;
    let mut cluster = Cluster::new(4);
    let disks = [2, 3].map(|node| {
        let disk = FaultyDisk::new(node);
        disk.limit_space(Some(LOW_FREE_BYTES));
        cluster.disks.insert(NodeId(node), Arc::new(disk.clone()));
        disk
    });
    cluster.start(NodeId(1)).await;
    cluster.start(NodeId(2)).await;
    cluster.open_with(1, FlushPolicy::Always, &[1, 2]).await;
    cluster.produce(1, &["first"]).await;

    let [low, ample] = [3, 4].map(NodeId);
    let mut target = voters(&[1, 2]);
    for node in [low, ample] {
        cluster.start(node).await;
        cluster.node(node).remove(cluster.group(node, 1).id()).await.unwrap();
        cluster.open_new_replica(node, 1, 1).await;
        target.learners.insert(Member::initial(node).successor());
    }
    cluster.reconfigure(1, &target).await;
    cluster.produce(1, &["second"]).await;
    let wait_for_copy = async |cluster: &Cluster, node| {
        let has_all = async || (cluster.values(node, 1).await == ["first", "second"]).then_some(());
        wait_until("the learner has all records", has_all).await;
    };
    wait_for_copy(&cluster, ample).await;
    assert_eq!(cluster.group(low, 1).log().state().next_offset.get(), 0);

    // Restart the node, because without a broker the disk is measured only at startup.
    cluster.stop(low).await;
    disks[1].limit_space(None);
    cluster.start(low).await;
    wait_for_copy(&cluster, low).await;
}

/// The `kind` byte of a vote request. `REJECTED` is the first byte of a rejection.
const VOTE: u8 = 1;
const REJECTED: u8 = 1;
/// The `kind` byte of a leadership transfer.
const TRANSFER: u8 = 3;

async fn connect_second_to_third(cluster: &Cluster) -> Probe {
    let hello = Hello {
        from: NodeId(2),
        to: NodeId(3),
        to_disk: Uuid::nil(),
        cluster: Uuid::nil(),
        disk: Uuid::from_u128(2),
        address: String::new(),
        run: Uuid::nil(),
        proved: false,
    };
    let address = cluster.address(NodeId(3));
    let secret = ClusterSecret::new(crate::harness::SECRET);
    let connected = Probe::connect(address, ConnectionClass::Control, &hello, &secret).await;
    connected.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_transfer_from_a_removed_leader_keeps_the_connection_open() {
    let mut cluster = Cluster::new(3);
    cluster.start_all().await;
    cluster.open_with(1, FlushPolicy::Always, &[2, 1, 3]).await;
    cluster.reconfigure(1, &voters(&[1, 3])).await;
    cluster.kill(NodeId(2)).await;
    cluster.produce(1, &["x"]).await;
    let mut probe = connect_second_to_third(&cluster).await;
    let transfer = Probe::body(&(((1_u64, Some(2_u64)), true), 3_u64, None::<(u64, u64)>));
    let request = [&0_u32.to_le_bytes()[..], &transfer].concat();
    let response = probe.call(TRANSFER, cluster.group(NodeId(3), 1).id(), request.into()).await;
    assert!(String::from_utf8_lossy(&response.unwrap()).contains("node 2 is not a known member"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_replica_does_not_vote_as_its_previous_incarnation() {
    let mut cluster = Cluster::new(3);
    cluster.start_all().await;
    cluster.open_with(1, FlushPolicy::Always, &[1, 2, 3]).await;
    cluster.reconfigure(1, &voters(&[1])).await;
    let group = cluster.group(NodeId(1), 1).id();
    cluster.node(NodeId(3)).remove(group).await.unwrap();
    cluster.open_new_replica(NodeId(3), 1, 1).await;
    // Node 2 has missed the membership change, so a vote from node 3 would make it leader.
    cluster.kill(NodeId(2)).await;
    let mut probe = connect_second_to_third(&cluster).await;
    let vote_request = Probe::body(&(((9_u64, Some(2_u64)), false), None::<(u64, u64)>, false));
    for (incarnation, is_rejected) in [(0_u32, true), (1, false)] {
        let request = [&incarnation.to_le_bytes()[..], &vote_request].concat();
        let response = probe.call(VOTE, group, request.into()).await.unwrap();
        assert_eq!(
            response[0] == REJECTED,
            is_rejected,
            "the vote of incarnation {incarnation}: {response:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_grows_from_one_replica_to_five_and_shrinks_again() {
    let mut cluster = Cluster::new(5);
    cluster.start_all().await;
    cluster.open_with(1, FlushPolicy::Always, &[2]).await;
    for nodes in [&[1, 2, 3][..], &[1, 2, 3, 4, 5], &[3, 4, 5], &[5]] {
        cluster.produce(1, &["x"]).await;
        cluster.reconfigure(1, &voters(nodes)).await;
        assert_eq!(voters_of(&cluster, 1).await, nodes);
    }
    assert_eq!(cluster.values(NodeId(5), 1).await.len(), 4);
    invariants::election_safety::check(&cluster.history);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_survivor_takes_over_after_permanent_loss_of_quorum() {
    let mut cluster = Cluster::new(3);
    cluster.start_all().await;
    cluster.open_with(1, FlushPolicy::Always, &[1, 2, 3]).await;
    cluster.produce(1, &["before"]).await;
    cluster.wait_replicated(1).await;
    for node in [1, 2, 3].map(NodeId) {
        cluster.kill(node).await;
    }
    cluster.force_takeover(NodeId(1), 1);
    // On the second start, the takeover is not repeated.
    for value in ["alone", "alone again"] {
        cluster.start(NodeId(1)).await;
        assert_eq!(cluster.leader(1).await, NodeId(1));
        cluster.produce(1, &[value]).await;
        assert_eq!(voters_of(&cluster, 1).await, [1]);
        cluster.kill(NodeId(1)).await;
    }
    cluster.start(NodeId(1)).await;
    cluster.leader(1).await;
    let records = cluster.values(NodeId(1), 1).await;
    assert_eq!(records, ["before", "alone", "alone again"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_replica_has_flushed_what_it_acknowledges_under_every_policy() {
    let mut cluster = Cluster::new(2);
    cluster.start_all().await;
    cluster.open_with(1, FlushPolicy::Os, &[1]).await;
    let learners = [Member::initial(NodeId(2))].into();
    cluster.reconfigure(1, &Membership { learners, ..voters(&[1]) }).await;
    cluster.wait_replicated(1).await;
    cluster.produce(1, &["a"]).await;
    let leader = cluster.group(NodeId(1), 1);
    let learner = cluster.group(NodeId(2), 1);
    wait_until("the new replica has acknowledged everything", async || {
        (leader.replicas()?[0].matching == leader.watermark().applied).then_some(())
    })
    .await;
    assert!(learner.log().is_durable() && !leader.log().is_durable());
}
