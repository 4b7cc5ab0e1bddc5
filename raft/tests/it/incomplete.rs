//! Tests of replicas that receive, or have lost, the packs at the start of an idle log.

use crate::harness::{Cluster, test_deadline, wait_until};
use raft::{FlushPolicy, Group, GroupId, Member, Membership, NodeId, Offset, Outcome, Role, Step};
use std::time::Duration;
use storage::pack::{PackIndex, PackSummary};
use storage::{EngineKind, Marker};

const RECORDS: u64 = 24;
/// More than a segment, so that each record and each pack has its own.
const SMALL_RECORD_BYTES: usize = 5000;
/// So large that the packs take several replication requests.
const LARGE_RECORD_BYTES: usize = 300_000;
const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Starts a group on the first three nodes, and returns its records.
async fn fill(cluster: &mut Cluster, record_bytes: usize) -> Vec<String> {
    cluster.segment_bytes = 4096;
    cluster.timing.election_min = Duration::from_secs(2);
    cluster.timing.election_max = Duration::from_secs(3);
    cluster.start_all().await;
    cluster.open_with(1, FlushPolicy::Always, &[1, 2, 3]).await;
    let values: Vec<_> =
        (0..RECORDS).map(|number| format!("{number}{}", " ".repeat(record_bytes))).collect();
    for value in &values {
        cluster.produce(1, &[value]).await;
    }
    wait_applied(cluster, &VOTERS).await;
    values
}

async fn leader(cluster: &Cluster) -> Group {
    cluster.group(cluster.leader(1).await, 1)
}

async fn wait_applied(cluster: &Cluster, nodes: &[NodeId]) {
    wait_until("the replicas have applied everything", async || {
        let end = leader(cluster).await.linearize(test_deadline()).await.ok()?;
        nodes.iter().all(|node| cluster.group(*node, 1).watermark() == end).then_some(())
    })
    .await;
}

/// Waits until one of `nodes` has led for long enough to send a snapshot.
async fn wait_for_heartbeats(cluster: &Cluster, nodes: &[NodeId]) {
    let sent = || nodes.iter().map(|it| cluster.node(*it).group_counters().heartbeats).sum::<u64>();
    let wanted = sent() + 3;
    wait_until("the leader sends heartbeats", async || (sent() >= wanted).then_some(())).await;
}

/// Packs the records from `start` on, unless the leader changes.
async fn try_repack(leader: &Group, start: u64) -> Option<()> {
    let term = leader.role().term();
    let mut packs = Vec::new();
    for offset in start..RECORDS {
        let batches = leader.read(Offset::new(offset), 1).await.unwrap();
        let outcome = leader.propose_pack(&batches, term, test_deadline()).await;
        let Outcome::Appended(appended) = outcome else { return None };
        packs.push(PackSummary::new(appended.position.index, &batches, None));
    }
    let index = PackIndex::new(Offset::new(start), packs, Vec::new()).unwrap();
    let outcome = leader.propose_pack_index(&index, term, test_deadline()).await;
    matches!(outcome, Outcome::Appended(_)).then_some(())
}

/// Packs the whole log, and waits until `nodes` have purged every entry before the packs.
async fn repack(cluster: &Cluster, nodes: &[NodeId]) {
    // A replica that is offline misses this entry, so it needs a snapshot.
    wait_until("a command is appended", async || {
        let command = raft_testkit::workload::command(&" ".repeat(SMALL_RECORD_BYTES));
        let outcome = leader(cluster).await.propose(command, test_deadline()).await;
        matches!(outcome, Outcome::Appended(_)).then_some(())
    })
    .await;
    wait_until("the log is repacked", async || try_repack(&leader(cluster).await, 0).await).await;
    for node in nodes {
        let log = cluster.group(*node, 1).log().clone();
        wait_until("the packed entries are purged", async || {
            (log.state().purged?.first_kept() == log.packs()?.first_index()).then_some(())
        })
        .await;
    }
}

/// Restarts a node without its first pack.
async fn lose_packs(cluster: &mut Cluster, node: NodeId) {
    cluster.stop(node).await;
    let store = cluster.store(node);
    let log = store.log(GroupId::new(1)).unwrap();
    let first_pack = log.packs().unwrap().first_index();
    let mut checkpoints = log.checkpoint_sizes().unwrap().into_iter();
    let (position, _) = checkpoints.find(|(at, _)| at.index >= first_pack).unwrap();
    log.purge(Marker { position, next_offset: Offset::new(RECORDS) }).unwrap();
    drop(log);
    store.close().unwrap();
    drop(store);
    cluster.start(node).await;
}

async fn check_catch_up(engine: EngineKind) {
    let [first, second, restarted] = VOTERS;
    let added = NodeId(4);
    let mut cluster = Cluster::new(4);
    cluster.engine = engine;
    // The delay gives a purge time to run between two requests.
    cluster.add_delaying_proxies(Duration::from_millis(10));
    let values = fill(&mut cluster, LARGE_RECORD_BYTES).await;
    cluster.kill(restarted).await;
    repack(&cluster, &[first, second]).await;

    cluster.start(restarted).await;
    let mut target = Membership::of_voters(VOTERS.map(Member::initial));
    target.learners.insert(Member::initial(added));
    cluster.reconfigure(1, &target).await;
    wait_applied(&cluster, &[restarted, added]).await;
    for node in [restarted, added] {
        assert!(cluster.group(node, 1).has_log_start(), "node {node} has lost its packs");
        assert!(cluster.values(node, 1).await == values, "node {node} has lost its packs");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_starts_from_a_snapshot_keeps_the_packs() {
    check_catch_up(EngineKind::Segment).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_starts_from_a_snapshot_keeps_the_packs_on_sled() {
    check_catch_up(EngineKind::Sled).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_incomplete_replica_is_out_of_sync_and_hands_over_when_elected() {
    let [first, second, incomplete] = VOTERS;
    let mut cluster = Cluster::new(3);
    let values = fill(&mut cluster, SMALL_RECORD_BYTES).await;
    repack(&cluster, &VOTERS).await;
    lose_packs(&mut cluster, incomplete).await;

    let replica = cluster.group(incomplete, 1);
    let loss = wait_until("the replica names its loss", async || replica.loss()).await.to_string();
    assert!(loss.starts_with("offsets 0 to 23 are missing"), "{loss}");
    assert_eq!(replica.watermark().log_start, Offset::ZERO);
    replica.read(Offset::ZERO, 1).await.unwrap_err();
    wait_until("the replica has every entry, and is out of sync", async || {
        let leader = leader(&cluster).await;
        let follower =
            leader.replicas()?.into_iter().find(|replica| replica.member.node == incomplete)?;
        let has_entries = follower.alive && follower.matching == leader.watermark().applied;
        (has_entries && !follower.in_sync).then_some(())
    })
    .await;

    // With the longer log, the incomplete replica must win the next election.
    cluster.stop(second).await;
    cluster.make_leader(first, 1).await;
    cluster.produce(1, &["last"]).await;
    cluster.kill(first).await;
    cluster.start(second).await;
    cluster.leader_among(1, &[second]).await;
    assert!(cluster.values(second, 1).await == [values, vec!["last".to_owned()]].concat());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_incomplete_leader_does_not_replace_the_log_of_an_intact_voter() {
    let [first, lagging, incomplete] = VOTERS;
    let mut cluster = Cluster::new(3);
    let values = fill(&mut cluster, SMALL_RECORD_BYTES).await;
    cluster.stop(lagging).await;
    repack(&cluster, &[first, incomplete]).await;
    cluster.kill(first).await;
    lose_packs(&mut cluster, incomplete).await;
    cluster.start(lagging).await;

    let replica = cluster.group(incomplete, 1);
    wait_for_heartbeats(&cluster, &[incomplete]).await;
    assert!(!matches!(replica.role(), Role::Leading { .. }));
    assert_eq!(cluster.group(lagging, 1).log().first_offset(), Offset::ZERO);

    cluster.start(first).await;
    wait_applied(&cluster, &VOTERS).await;
    assert!(cluster.values(lagging, 1).await == values);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_incomplete_majority_keeps_the_intact_voter_until_a_trim_accepts_the_loss() {
    let [intact, second, third] = VOTERS;
    let mut cluster = Cluster::new(3);
    fill(&mut cluster, SMALL_RECORD_BYTES).await;
    repack(&cluster, &VOTERS).await;
    cluster.kill(intact).await;
    for node in [second, third] {
        lose_packs(&mut cluster, node).await;
    }

    let target = Membership::of_voters([second, third].map(Member::initial));
    wait_until("the change waits for the intact voter", async || {
        let leader = leader(&cluster).await;
        let step = leader.next_step(&target);
        assert!(!matches!(step, Step::Replace(_)) || leader.replicas().is_none(), "{step:?}");
        let is_named = leader.loss()?.to_string().ends_with("node 1 may have them");
        (is_named && step == Step::CatchUp(vec![Member::initial(leader.leader()?)])).then_some(())
    })
    .await;

    wait_until("the log is trimmed", async || {
        let outcome = leader(&cluster).await.trim(Offset::new(RECORDS), test_deadline()).await;
        matches!(outcome, Outcome::Appended(_)).then_some(())
    })
    .await;
    cluster.reconfigure(1, &target).await;
    wait_applied(&cluster, &[second, third]).await;
    assert!(cluster.replicas(1).iter().all(|replica| replica.loss().is_none()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_replica_waits_for_the_intact_voter() {
    let [intact, second, third] = VOTERS;
    let added = NodeId(4);
    let mut cluster = Cluster::new(4);
    let values = fill(&mut cluster, SMALL_RECORD_BYTES).await;
    repack(&cluster, &VOTERS).await;
    cluster.kill(intact).await;
    for node in [second, third] {
        lose_packs(&mut cluster, node).await;
    }
    let mut target = Membership::of_voters(VOTERS.map(Member::initial));
    target.learners.insert(Member::initial(added));
    cluster.reconfigure(1, &target).await;
    wait_for_heartbeats(&cluster, &[second, third]).await;

    cluster.start(intact).await;
    wait_applied(&cluster, &[added]).await;
    assert!(cluster.values(added, 1).await == values);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn packs_that_omit_the_log_start_replace_nothing() {
    let mut cluster = Cluster::new(3);
    let values = fill(&mut cluster, SMALL_RECORD_BYTES).await;
    wait_until("the second half is repacked", async || {
        try_repack(&leader(&cluster).await, RECORDS / 2).await
    })
    .await;
    wait_applied(&cluster, &VOTERS).await;
    for node in VOTERS {
        assert!(cluster.group(node, 1).log().packs().is_none());
        assert!(cluster.values(node, 1).await == values);
    }
}
