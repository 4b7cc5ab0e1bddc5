//! Replicas that differ are found, kept from leading, and replaced only at an operator's request.

mod divergence;
mod spreading;
pub mod tamper;

use crate::harness::cli::run_on_node;
use crate::harness::http::metric_value;
use crate::harness::{Cluster, Options, eventually, on_engines};
use serde_json::json;
use tamper::{
    RECORDS, await_agreement, await_difference, compare, create_filled, edit_batches,
    offsets_under_leader, options, remove_records, run,
};

on_engines! {
    a_wrong_replica_is_found_and_kept_until_it_is_repaired: segment sled;
    a_wrong_majority_and_a_wrong_state_are_repaired: segment sled;
}

/// Repeats a command until it has this result, because a slow replica can make it inconclusive.
async fn expect(cluster: &Cluster, args: &str, code: i32, part: &str) {
    eventually(&format!("`compare {args}` prints {part:?}"), async || {
        let (found, text) = compare(cluster, args).await;
        eprintln!("{text}");
        assert!(found != 0 || code == 0, "`compare {args}` succeeds");
        (found == code && text.contains(part)).then_some(())
    })
    .await;
}

async fn a_wrong_replica_is_found_and_kept_until_it_is_repaired(engine: &'static str) {
    let mut cluster = Cluster::start(options(engine, 2000)).await;
    for topic in ["t", "trimmed"] {
        create_filled(&cluster, topic).await;
    }
    cluster.terminate(2).await;
    expect(&cluster, "--topic t", 6, "broker 3 was not fully compared in t-0").await;
    expect(&cluster, "t", 3, "--topic").await;
    remove_records(&cluster, 2, "t", 13..47).await;
    remove_records(&cluster, 2, "trimmed", 5..6).await;
    cluster.start_node(2);

    await_difference(&cluster, "t").await;
    let sides = json!([{ "brokers": [1, 2], "records": 1 }, { "brokers": [3], "records": 0 }]);
    let difference = json!({ "first_offset": 5, "last_offset": 5, "sides": sides });
    eventually("all replicas are compared", async || {
        (await_difference(&cluster, "trimmed").await["differences"] == json!([difference]))
            .then_some(())
    })
    .await;
    run(&cluster, "topic trim trimmed -p 0 --before 6 --yes").await;
    let line = "offsets 13 to 46: 34 records on brokers 1, 2; 0 records on broker 3";
    expect(&cluster, "t-0", 7, line).await;
    assert!(offsets_under_leader(&cluster, "t", false).await.into_iter().eq(0..RECORDS));

    eventually("the wrong replica is refused as the leader", async || {
        let output =
            run_on_node(&cluster, 0, &["partition", "move-leader", "t-0", "--to", "3"]).await;
        (output.status.code() == Some(5)).then_some(())
    })
    .await;

    run(&cluster, "partition move t-0 --to 1 --yes").await;
    eventually("the move keeps the only other version", async || {
        let moves = cluster.get(0, "/v1/moves").await?.to_string();
        moves.contains("the replica on broker 3 differs").then_some(())
    })
    .await;
    run(&cluster, "partition move t-0 --to 3,1,2 --wait").await;

    // Node 2 misses this entry, so only the wrong replica can succeed node 1.
    cluster.kill(1);
    run(&cluster, "topic trim t -p 0 --before 1 --yes").await;
    cluster.kill(0);
    cluster.start_node(1);
    let records = cluster.read_all(2, "t", 0).await;
    assert!(records.iter().map(|(offset, _)| *offset).eq(1..RECORDS));

    cluster.kill(1);
    cluster.kill(2);
    cluster.start_node(0);
    cluster.start_node(1);
    await_difference(&cluster, "t").await;
    expect(&cluster, "t-0", 7, "0 records on broker 3").await;
    expect(&cluster, "t-0 --repair-from 1", 7, "--yes discards that data").await;
    expect(&cluster, "t-0 --repair-from 1 --yes", 7, "no other broker can take its replica").await;
    cluster.start_node(2);
    expect(&cluster, "t-0 --repair-from 3", 7, "--yes discards that data").await;
    expect(&cluster, "t-0 --repair-from 9", 3, "there is no broker 9").await;
    expect(&cluster, "t-0 --repair-from 1", 0, "the replicas agree: 1 log, 99 records").await;
    cluster.wait_until_healthy().await;
    run(&cluster, "partition move t-0 --to 3,1,2").await;
    assert!(offsets_under_leader(&cluster, "t", true).await.into_iter().eq(1..RECORDS));
}

async fn a_wrong_majority_and_a_wrong_state_are_repaired(engine: &'static str) {
    let mut cluster = Cluster::start(options(engine, 0)).await;
    for topic in ["t", "state"] {
        create_filled(&cluster, topic).await;
    }
    for node in [1, 2] {
        cluster.terminate(node).await;
        remove_records(&cluster, node, "t", 0..30).await;
    }
    edit_batches(&cluster, 2, "state", |batch| Some(batch.without_producer())).await;
    cluster.start_node(1);
    cluster.start_node(2);

    expect(&cluster, "", 7, "offsets 0 to 29: 30 records on broker 1; 0 records on brokers 2, 3")
        .await;
    expect(&cluster, "", 7, "replicated state: one version on brokers 1, 2; another on broker 3")
        .await;
    let repair = json!({ "log": "t-0", "source": 2 });
    let refused = cluster.http(0).line("POST /v1/cluster/repair", &repair).send().await.unwrap();
    assert!(refused.text().await.unwrap().contains("needs `accept_loss`"));
    expect(&cluster, "state-0 --repair-from 1", 7, "--yes discards that data").await;
    expect(&cluster, "--repair-from 1 --yes", 0, "the replicas agree").await;
    cluster.wait_until_healthy().await;
    await_agreement(&cluster).await;
    run(&cluster, "partition move t-0 --to 3,1,2").await;
    assert!(offsets_under_leader(&cluster, "t", true).await.into_iter().eq(0..RECORDS));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_restarts_between_two_checks_is_compared() {
    // Scrubs are a week apart, so only the replica's restart can trigger a comparison.
    let options = Options::three("segment")
        .with_flag("--segment-bytes", 65_536)
        .with_flag("--retention-check-ms", 5000);
    let mut cluster = Cluster::start(options.with_stable_leaders()).await;
    create_filled(&cluster, "t").await;
    let compacted = json!({ "cleanup.policy": "compact", "max.compaction.lag.ms": "100" });
    let compared = async || {
        metric_value(&cluster.http(2).metrics().await, "ottla_raft_compared_records_total")
    };
    let before = compared().await;
    cluster.http(0).call("PATCH /v1/topics/t/config", &compacted).await;
    eventually("the leader has compared the compacted records", async || {
        (compared().await >= before + RECORDS).then_some(())
    })
    .await;
    cluster.terminate(1).await;
    remove_records(&cluster, 1, "t", 13..14).await;
    cluster.start_node(1);
    await_difference(&cluster, "t").await;
}
