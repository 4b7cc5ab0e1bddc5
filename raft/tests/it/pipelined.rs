//! Tests of replication over links with a long round trip.

use crate::harness::{Cluster, test_deadline, wait_until};
use futures::FutureExt;
use futures::future::{join_all, maybe_done};
use raft::{Group, Outcome, PipelineCounters};
use raft_testkit::workload::records;
use std::time::Duration;
use storage::FlushPolicy;

/// The one-way delay between the nodes.
const DELAY: Duration = Duration::from_millis(40);
/// The number of proposals that are made without waiting for an outcome.
const BURST: usize = 16;

/// Proposes each value as soon as the previous one is in the leader's log. Returns the acknowledged
/// values.
async fn propose_burst(leader: &Group, values: Vec<String>) -> Vec<String> {
    let mut proposals = Vec::new();
    for value in values {
        let last = leader.log().state().last;
        let mut proposal = Box::pin(maybe_done(async move {
            let outcome = leader.propose(records(&[&value]), test_deadline()).await;
            matches!(outcome, Outcome::Appended(_)).then_some(value)
        }));
        wait_until("the proposal is in the log or has failed", async || {
            let is_done = proposal.as_mut().now_or_never().is_some();
            (is_done || leader.log().state().last != last).then_some(())
        })
        .await;
        proposals.push(proposal);
    }
    join_all(&mut proposals).await;
    proposals.iter_mut().filter_map(|proposal| proposal.as_mut().take_output().unwrap()).collect()
}

fn total(cluster: &Cluster, counter: fn(PipelineCounters) -> u64) -> u64 {
    cluster.ids().into_iter().map(|id| counter(cluster.node(id).pipeline_counters())).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pipelined_appends_reach_every_follower_in_order() {
    let mut cluster = Cluster::new(3);
    cluster.add_delaying_proxies(DELAY);
    cluster.start_all().await;
    cluster.open(1, FlushPolicy::Always).await;
    cluster.wait_replicated(1).await;

    let mut numbers = 0_u64..;
    let mut acknowledged = Vec::new();
    wait_until("many appends were pipelined", async || {
        let leader = cluster.group(cluster.leader(1).await, 1);
        let values = numbers.by_ref().take(BURST).map(|number| number.to_string()).collect();
        acknowledged.extend(propose_burst(&leader, values).await);
        let pipelined = total(&cluster, |counters| counters.pipelined_appends);
        (pipelined >= BURST as u64 && acknowledged.len() >= BURST).then_some(())
    })
    .await;

    cluster.wait_replicated(1).await;
    assert_eq!(total(&cluster, |counters| counters.reordered_appends), 0);
    for id in cluster.ids() {
        let mut values = cluster.values(id, 1).await;
        // An election on a busy machine may leave records whose outcome was unknown.
        values.retain(|value| acknowledged.contains(value));
        assert_eq!(values, acknowledged, "node {id}");
    }
    cluster.check_invariants(1);
}
