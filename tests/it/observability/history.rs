//! The event history outlasts restarts, lists each fault once, and shows its gaps.

use crate::harness::cli::stdout_at;
use crate::harness::history::{History, is_saved};
use crate::harness::{Cluster, Options, eventually};
use jiff::Timestamp;
use protocol::api::EventView;
use serde_json::json;
use std::fs;

fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

/// Returns the history once all its events are on disk.
async fn saved_history(cluster: &Cluster) -> History {
    let is_ready = |history: &History| {
        !history.has_gap("unreachable")
            && history.events.iter().all(|event| is_saved(cluster, event))
    };
    History::when(cluster, 0, "", is_ready).await
}

/// Kills or pauses the leader of a partition once per element, and then kills the whole cluster.
async fn check_faults(pauses: &[bool]) {
    let mut cluster = Cluster::start(Options::three("segment")).await;
    cluster.create_topic("t", 1, json!({})).await;
    let mut faults = Vec::new();
    for is_pause in pauses {
        cluster.wait_until_in_sync("t").await;
        let victim = cluster.leader("t", 0).await;
        let id = cluster.nodes[victim].id;
        let fault_ms = now_ms();
        let is_election = |it: &&EventView| it.kind == "leader" && it.at_ms >= fault_ms;
        if *is_pause {
            cluster.pause(victim).await;
        } else {
            cluster.kill(victim);
        }
        let history = History::when(&cluster, (victim + 1) % 3, "", |history| {
            let leader = history.events.iter().rfind(is_election);
            let outage = reports_of_outage(history, id, i64::MAX);
            history.has_gap("unreachable") && leader.is_some() && !outage.is_empty()
        })
        .await;
        let election = history.events.iter().rfind(is_election).unwrap();
        assert_eq!(reports_of_outage(&history, id, election.at_ms).len(), 1, "{history:#?}");
        faults.push((id, election.at_ms));
        if *is_pause {
            cluster.resume(victim);
        } else {
            cluster.start_node(victim);
        }
        cluster.wait_until_healthy().await;
        saved_history(&cluster).await;
    }
    let before = saved_history(&cluster).await;
    (0..3).for_each(|node| cluster.kill(node));
    let down_ms = now_ms();
    (0..3).for_each(|node| cluster.start_node(node));
    cluster.wait_until_healthy().await;
    for node in 0..3 {
        let history = History::complete(&cluster, node).await;
        for (id, at_ms) in &faults {
            assert_eq!(reports_of_outage(&history, *id, *at_ms).len(), 1, "{history:#?}");
        }
        let mut elections = before.events.iter().filter(|it| it.kind == "leader");
        assert!(elections.all(|it| history.events.contains(it)), "{history:#?}");
        let gap = history.gaps.iter().find(|it| it.reason == "unobserved" && it.at_ms >= down_ms);
        assert!(gap.is_some_and(|gap| gap.from_ms <= Some(down_ms)), "{history:#?}");
        let after = format!("&after={}", before.position);
        let rest =
            History::when(&cluster, node, &after, |history| !history.has_gap("unreachable")).await;
        assert_eq!(rest.events.iter().filter(|it| it.kind == "started").count(), 3, "{rest:#?}");
        assert!(!rest.events.iter().any(|it| before.events.contains(it)), "{rest:#?}");
    }
    let text = stdout_at(&cluster.nodes[1].http, &["events"]).await;
    assert!(text.contains("no reachable node observed the cluster (since "), "{text}");
}

/// Returns the reports of the outage that node `id` was in at `at_ms`. A slow machine causes
/// further outages, so the total is unknown.
fn reports_of_outage(history: &History, id: u64, at_ms: i64) -> Vec<&EventView> {
    let is_return = |event: &EventView| {
        event.text == format!("responding again: node {id}")
            || (event.kind == "started" && event.node == id)
    };
    let next_return = history.events.iter().position(|it| it.at_ms > at_ms && is_return(it));
    let until_return = &history.events[..next_return.unwrap_or(history.events.len())];
    let outage = until_return.iter().rev().take_while(|it| !is_return(it));
    outage.filter(|it| it.text == format!("not responding: node {id}")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_lists_a_fault_once_after_the_cluster_has_restarted() {
    check_faults(&[false]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/nightly"]
async fn every_node_lists_eight_kills_and_two_pauses() {
    check_faults(&[false, false, true, false, false, false, true, false, false, false]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_or_stalled_history_file_is_a_gap_and_stops_nothing() {
    let mut cluster = Cluster::start(Options::with_nodes(1)).await;
    cluster.http(0).create_topic("t", json!({})).await;
    let path = cluster.nodes[0].data.join("events");
    for harm in ["torn", "missing", "stalled"] {
        let before = saved_history(&cluster).await;
        cluster.terminate(0).await;
        let bytes = fs::read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        if harm == "torn" {
            fs::write(&path, &bytes[..20]).unwrap();
        } else if harm == "stalled" {
            // Opening a pipe without a writer blocks.
            assert!(std::process::Command::new("mkfifo").arg(&path).status().unwrap().success());
        }
        cluster.start_node(0);
        cluster.produce_until_accepted(0, "t", &[json!({"value": harm})]).await;
        let reason = if harm == "stalled" { "unreachable" } else { "lost" };
        let history = History::when(&cluster, 0, "", |history| history.has_gap(reason)).await;
        assert!(before.events.iter().all(|it| history.accounts_for(it)), "{harm}: {history:#?}");
    }
    cluster.terminate(0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_outlasts_a_kill_and_an_unknown_position_is_reported() {
    let mut cluster = Cluster::start(Options::with_nodes(1)).await;
    cluster.http(0).create_topic("t", json!({"partitions": 1})).await;
    cluster.http(0).produce("t", &["a", "b"]).await;
    let total = "\"produced_records\":2,";
    let path = cluster.nodes[0].data.join("events");
    eventually("the traffic is saved", async || fs::read_to_string(&path).ok()?.find(total)).await;
    cluster.kill(0);
    cluster.start_node(0);
    eventually("the traffic is reported", async || {
        let activity = cluster.get(0, "/v1/activity").await?;
        let samples = activity["earlier_samples"][0]["samples"].as_array()?;
        (samples.last()?["produced_records"] == 2).then_some(())
    })
    .await;
    let node = cluster.http(0);
    assert_eq!(node.get("/v1/events?after=x").send().await.unwrap().status(), 400);
    let stream = node.get("/v1/events").header("accept", "text/event-stream");
    let mut stream = stream.header("last-event-id", "9:9").send().await.unwrap();
    let first = stream.chunk().await.unwrap().unwrap();
    assert!(String::from_utf8_lossy(&first).contains("\"unknown-id\""), "{first:?}");
}
