//! Tests of merging concurrently proposed small batches into one entry.

use crate::harness::{Cluster, test_deadline, values, wait_until};
use futures::FutureExt;
use futures::future::join_all;
use raft::{Group, NotAppended, Offset, Outcome, Proposal};
use raft_testkit::invariants;
use raft_testkit::workload::records;

/// Few enough for `join_all` to start all of them in one poll.
const PROPOSERS: usize = 30;
const ANY_SIZE: usize = usize::MAX;

/// Returns the two values of each proposer.
fn pairs() -> Vec<[String; 2]> {
    (0..PROPOSERS).map(|number| [format!("a{number}"), format!("b{number}")]).collect()
}

async fn propose(group: &Group, [a, b]: &[String; 2], merged_bytes_max: usize) -> Outcome {
    group.propose(Proposal { merged_bytes_max, ..records(&[a, b]) }, test_deadline()).await
}

/// Runs all proposers concurrently and checks their outcomes. Returns the sizes of the batches in
/// the log.
async fn stored_sizes(merged_bytes_max: usize) -> Vec<usize> {
    let cluster = Cluster::three_nodes().await;
    cluster.produce(1, &["first"]).await;
    let leader = cluster.group(cluster.leader(1).await, 1);
    let pairs = pairs();
    let outcomes = join_all(pairs.iter().map(|it| propose(&leader, it, merged_bytes_max))).await;
    let log = values(&leader).await;
    assert_eq!(log.len(), 1 + 2 * PROPOSERS);
    for (pair, outcome) in pairs.iter().zip(outcomes) {
        let Outcome::Appended(appended) = outcome else { panic!("{outcome:?}") };
        let start = usize::try_from(appended.base_offset.get()).unwrap();
        assert_eq!(&log[start..start + 2], pair);
    }
    cluster.wait_replicated(1).await;
    cluster.check_invariants(1);
    let batches = leader.read(Offset::new(1), 1 << 20).await.unwrap();
    batches.iter().map(|batch| batch.bytes().len()).collect()
}

/// Retries until some batches are merged, and returns the stored sizes. Nothing is merged if the
/// leader's lease happens to have expired.
async fn merged_sizes(merged_bytes_max: usize) -> Vec<usize> {
    let check =
        async || Some(stored_sizes(merged_bytes_max).await).filter(|sizes| sizes.len() < PROPOSERS);
    wait_until("batches share an entry", check).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn merged_batches_share_entries_and_each_gets_its_own_offset() {
    merged_sizes(ANY_SIZE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_merged_batch_is_larger_than_its_proposers_allow() {
    let sizes = merged_sizes(250).await;
    assert!(sizes.iter().all(|bytes| *bytes <= 250), "{sizes:?}");
    assert_eq!(stored_sizes(0).await.len(), PROPOSERS);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_proposers_do_not_block_a_merge() {
    let cluster = Cluster::three_nodes().await;
    cluster.produce(1, &["first"]).await;
    let leader = cluster.group(cluster.leader(1).await, 1);
    let pairs = pairs();
    let (last, others) = pairs.split_last().unwrap();
    // Poll each proposal once, which is enough to join a merge, and then cancel it.
    drop(join_all(others.iter().map(|it| propose(&leader, it, ANY_SIZE))).now_or_never());
    let outcome = propose(&leader, last, ANY_SIZE).await;
    assert!(matches!(outcome, Outcome::Appended(_)), "{outcome:?}");
    assert!(values(&leader).await.windows(2).any(|pair| pair == last));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_rejects_each_batch_of_a_merge() {
    let cluster = Cluster::three_nodes().await;
    let leader = cluster.leader(1).await;
    let follower = cluster.ids().into_iter().find(|node| *node != leader).unwrap();
    let follower = cluster.group(follower, 1);
    let pairs = pairs();
    for outcome in join_all(pairs.iter().map(|it| propose(&follower, it, ANY_SIZE))).await {
        assert!(matches!(outcome, Outcome::NotAppended(NotAppended::NotLeader { .. })));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn isolated_leader_reports_accurate_outcomes_for_merged_batches() {
    let cluster = Cluster::three_nodes_proxied().await;
    cluster.produce(1, &["first"]).await;
    let old = cluster.leader(1).await;
    let group = cluster.group(old, 1);
    let pairs = pairs();
    cluster.isolate(old, true);
    let proposing = join_all(pairs.iter().map(|it| propose(&group, it, ANY_SIZE)));
    let deposing = async {
        let others: Vec<_> = cluster.ids().into_iter().filter(|node| *node != old).collect();
        let new = cluster.group(cluster.leader_among(1, &others).await, 1);
        let appended = async || {
            matches!(new.propose(records(&["new"]), test_deadline()).await, Outcome::Appended(_))
                .then_some(())
        };
        wait_until("the new leader appends", appended).await;
        cluster.isolate(old, false);
    };
    let (outcomes, ()) = tokio::join!(proposing, deposing);
    cluster.wait_replicated(1).await;
    let reported: Vec<_> = pairs.into_iter().map(|[first, _]| first).zip(outcomes).collect();
    invariants::acknowledged::check(&reported, &cluster.values(old, 1).await);
}
