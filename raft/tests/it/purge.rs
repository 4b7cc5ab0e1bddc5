//! Tests of trims, purges and snapshot markers, including replicas that were offline during a
//! purge.

use crate::harness::{Cluster, test_deadline, wait_until};
use raft::{FlushPolicy, Group, GroupHealth, Index, Member, Membership, NodeId, Offset, Outcome};
use raft_testkit::workload::{COUNT_RECORDS, command, records};
use storage::EngineKind;

/// Small, so that a few records fill one.
const SEGMENT_BYTES: u64 = 4096;

async fn small_segments(engine: EngineKind) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.engine = engine;
    cluster.segment_bytes = SEGMENT_BYTES;
    cluster.start_all().await;
    cluster.open(1, FlushPolicy::Always).await;
    cluster
}

async fn produce_many(cluster: &Cluster, count: usize) {
    let padding = "x".repeat(500);
    for number in 0..count {
        cluster.produce(1, &[&format!("{number} {padding}")]).await;
    }
}

async fn trim(cluster: &Cluster, offset: u64) {
    let group = cluster.group(cluster.leader(1).await, 1);
    let outcome = group.trim(Offset::new(offset), test_deadline()).await;
    assert!(matches!(outcome, Outcome::Appended(_)), "{outcome:?}");
}

/// Waits until a replica's log is purged past `beyond`, and returns the purge point.
async fn wait_purged(group: &Group, beyond: Option<Index>) -> Index {
    wait_until("the log is purged", async || {
        let purged = group.log().state().purged.map(|marker| marker.position.index);
        purged.filter(|purged| Some(*purged) > beyond)
    })
    .await
}

async fn check_snapshot_catch_up(engine: EngineKind) {
    let mut cluster = small_segments(engine).await;
    produce_many(&cluster, 5).await;
    cluster.wait_replicated(1).await;
    let leader = cluster.leader(1).await;
    let offline = cluster.ids().into_iter().find(|node| *node != leader).unwrap();
    let previous_last = cluster.group(offline, 1).log().state().last.unwrap().index;
    cluster.kill(offline).await;
    produce_many(&cluster, 60).await;
    trim(&cluster, 50).await;
    for replica in cluster.replicas(1) {
        let point = wait_purged(&replica, Some(previous_last)).await;
        let next = replica.log().next_offset_after(point).unwrap();
        assert!(next.get() <= 50, "records from 50 on are kept");
        assert_eq!(replica.watermark().log_start.get(), 50);
    }
    cluster.start(offline).await;
    cluster.wait_replicated(1).await;
    let restarted = cluster.group(offline, 1);
    assert_eq!(
        wait_purged(&restarted, Some(previous_last)).await,
        wait_purged(&cluster.group(leader, 1), None).await
    );
    assert_eq!(cluster.values(offline, 1).await, cluster.values(leader, 1).await);
    assert_eq!(cluster.values(offline, 1).await.len(), 15);
    cluster.check_invariants(1);
    // The checkpoint includes the batches that this replica's state machine never saw.
    cluster.make_leader(offline, 1).await;
    let Outcome::Appended(counted) =
        restarted.propose(command(COUNT_RECORDS), test_deadline()).await
    else {
        panic!("not counted")
    };
    assert_eq!(counted.answer, b"65");
    drop(restarted);

    // Check that the same state is recovered from disk.
    cluster.kill_all().await;
    cluster.start_all().await;
    cluster.wait_replicated(1).await;
    for node in cluster.ids() {
        assert_eq!(cluster.group(node, 1).watermark().log_start.get(), 50);
        assert_eq!(cluster.values(node, 1).await.len(), 15);
    }
    assert_eq!(cluster.produce(1, &["after"]).await.get(), 65);
    cluster.check_invariants(1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_behind_the_purge_point_catches_up_via_snapshot() {
    check_snapshot_catch_up(EngineKind::Segment).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_behind_the_purge_point_catches_up_via_snapshot_on_sled() {
    check_snapshot_catch_up(EngineKind::Sled).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trim_beyond_the_end_stops_at_the_high_watermark() {
    let cluster = small_segments(EngineKind::Segment).await;
    produce_many(&cluster, 3).await;
    trim(&cluster, 1000).await;
    cluster.wait_replicated(1).await;
    for replica in cluster.replicas(1) {
        assert_eq!(replica.watermark().log_start.get(), 3);
        assert_eq!(replica.watermark().high_watermark.get(), 3);
    }
    trim(&cluster, 1).await;
    cluster.wait_replicated(1).await;
    assert!(cluster.replicas(1).iter().all(|group| group.watermark().log_start.get() == 3));
    assert_eq!(cluster.produce(1, &["next"]).await.get(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_are_purged_automatically_and_their_state_is_kept() {
    let mut cluster = small_segments(EngineKind::Segment).await;
    let padding = "x".repeat(500);
    let mut count = 0;
    let mut propose_commands = async |cluster: &Cluster, times: usize| {
        for _ in 0..times {
            let group = cluster.group(cluster.leader(1).await, 1);
            let outcome = group.propose(command(&padding), test_deadline()).await;
            let Outcome::Appended(appended) = outcome else { panic!("{outcome:?}") };
            count += 1;
            assert_eq!(appended.answer, count.to_string().as_bytes());
        }
    };
    let offline = NodeId(1);
    propose_commands(&cluster, 1).await;
    cluster.wait_replicated(1).await;
    cluster.kill(offline).await;
    propose_commands(&cluster, 60).await;
    for replica in cluster.replicas(1) {
        let point = wait_purged(&replica, None).await;
        assert!(point < replica.log().state().last.unwrap().index, "the last segments are kept");
    }
    cluster.start(offline).await;
    cluster.wait_replicated(1).await;
    cluster.kill_all().await;
    cluster.start_all().await;
    cluster.wait_replicated(1).await;
    // The state machine of any leader must have counted every command.
    propose_commands(&cluster, 3).await;
    cluster.check_invariants(1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learner_gets_the_snapshot_then_the_log_and_becomes_a_voter() {
    let mut cluster = Cluster::new(4);
    cluster.segment_bytes = SEGMENT_BYTES;
    cluster.start_all().await;
    cluster.open_with(1, FlushPolicy::Always, &[1, 2, 3]).await;
    produce_many(&cluster, 30).await;
    trim(&cluster, 20).await;
    let leader = cluster.group(cluster.leader(1).await, 1);
    wait_purged(&leader, None).await;
    cluster
        .reconfigure(1, &Membership::of_voters([2, 3, 4].map(NodeId).map(Member::initial)))
        .await;
    wait_until("the new voter has everything", async || {
        let (voters, _) = cluster.group(NodeId(4), 1).members();
        let values = cluster.values(NodeId(4), 1).await;
        (voters == [2, 3, 4].map(NodeId) && values.len() == 10).then_some(())
    })
    .await;
    assert_eq!(cluster.produce(1, &["next"]).await.get(), 30);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_group_leaves_nothing_behind() {
    let cluster = small_segments(EngineKind::Segment).await;
    produce_many(&cluster, 20).await;
    let removed = cluster.group(NodeId(1), 1);
    cluster.node(NodeId(1)).remove(removed.id()).await.unwrap();
    assert!(cluster.node(NodeId(1)).group(removed.id()).is_none());
    assert_eq!(removed.health(), GroupHealth::Running, "removed, not broken");
    let outcome = removed.propose(records(&["late"]), test_deadline()).await;
    assert!(matches!(outcome, Outcome::NotAppended(_)), "{outcome:?}");
}
