//! Nodes with a stalled disk, too little CPU time or a blocked log, and nodes that are stopping.

use crate::harness::http::metric_value;
use crate::harness::{Cluster, Options, eventually};
use crate::kafka::Connection;
use serde_json::{Value, json};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::time::sleep;

const SYNC_CALLS: &str = "fsync,fdatasync,syncfs,sync_file_range";
/// Twice the time after which a slow node gives up its leaderships.
const OBSERVATION: Duration = Duration::from_secs(15);

/// Makes every sync of a node hang until the result is dropped. Returns `None` if `strace` is
/// missing or may not attach.
async fn stall_disk(cluster: &Cluster, node: usize) -> Option<Child> {
    let pid = cluster.process_id(node);
    let mut command = Command::new("strace");
    command.args(["-f", "-qq", "-o", "/dev/null", "-p", &pid.to_string()]);
    command.args(["-e", &format!("trace={SYNC_CALLS}")]);
    command.args(["-e", &format!("inject={SYNC_CALLS}:delay_enter=1000000000")]);
    let mut strace = command.kill_on_drop(true).spawn().ok()?;
    let is_attached = eventually("strace attaches or exits", async || {
        if strace.try_wait().unwrap().is_some() {
            return Some(false);
        }
        let threads = std::fs::read_dir(format!("/proc/{pid}/task")).ok()?.flatten();
        let mut states = threads.flat_map(|it| std::fs::read_to_string(it.path().join("status")));
        states.all(|status| !status.contains("TracerPid:\t0\n")).then_some(true)
    })
    .await;
    is_attached.then_some(strace)
}

/// Runs `work` while `nodes` are paused for 93 % of the time.
async fn while_starved(cluster: &Cluster, nodes: &[usize], work: impl Future<Output = ()>) {
    let resume = || nodes.iter().for_each(|node| cluster.resume(*node));
    let starve = async {
        loop {
            futures::future::join_all(nodes.iter().map(|node| cluster.pause(*node))).await;
            sleep(Duration::from_millis(400)).await;
            resume();
            sleep(Duration::from_millis(30)).await;
        }
    };
    tokio::select! {
        () = work => resume(),
        () = starve => {}
    }
}

/// Starts three nodes that lead partitions and coordinators, and returns the controller first.
async fn start(options: Options) -> (Cluster, [usize; 3]) {
    let cluster = Cluster::start(options.with_stable_leaders()).await;
    cluster.create_topic("t", 3, json!({})).await;
    cluster.http(0).call("POST /v1/groups/g/members", &json!({ "topics": ["t"] })).await;
    cluster.wait_until_healthy().await;
    let controller = async || cluster.get(0, "/v1/cluster").await?["controller"].as_u64();
    let id = eventually("there is a controller", controller).await as usize;
    (cluster, [id - 1, id % 3, (id + 1) % 3])
}

async fn wait_for_text(cluster: &Cluster, node: usize, path: &str, text: &str) {
    eventually(&format!("{path} contains {text:?}"), async || {
        let response = cluster.client.get(cluster.url(node, path)).send().await.ok()?;
        response.text().await.ok()?.contains(text).then_some(())
    })
    .await;
}

async fn wait_until_leading_nothing(cluster: &Cluster, node: usize) {
    wait_for_text(cluster, node, "/metrics", "\nottla_raft_groups_leading 0\n").await;
}

fn stop_path(node: usize) -> String {
    format!("/v1/brokers/{}/safe-to-stop", node + 1)
}

fn records() -> Vec<Value> {
    (0..3).map(|partition| json!({ "partition": partition, "value": "v" })).collect()
}

async fn transfers_to(cluster: &Cluster, node: usize) -> u64 {
    metric_value(&cluster.http(node).metrics().await, "ottla_raft_transfers_total")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_stalled_disk_is_out_of_sync_and_leads_nothing() {
    let (cluster, [slow, other, third]) = start(Options::with_nodes(3)).await;
    let Some(stall) = stall_disk(&cluster, slow).await else {
        return eprintln!("skipped: strace cannot attach");
    };
    // The logs are idle, and the stall has only just begun.
    assert_eq!(cluster.get(other, &stop_path(third)).await.unwrap()["safe"], false);
    cluster.produce_until_accepted(other, "t", &records()).await;

    let data = cluster.nodes[slow].data.display();
    let message = format!("the disk of node {} ({data}) has stalled", slow + 1);
    wait_for_text(&cluster, other, "/v1/cluster/health", &message).await;
    wait_for_text(&cluster, slow, "/readyz", &message).await;
    wait_for_text(&cluster, slow, "/metrics", "ottla_storage_disk_stalled 1").await;
    wait_for_text(&cluster, slow, "/livez", "ok").await;
    wait_for_text(&cluster, other, &stop_path(third), "has a stalled disk").await;
    eventually("the stall is logged", async || cluster.log_text(slow).find(&message)).await;
    wait_until_leading_nothing(&cluster, slow).await;

    // The node cannot store the new leaders' votes, and must still direct clients to them.
    let mut kafka = Connection::connect(&cluster.nodes[slow].kafka).await;
    let id = i32::try_from(slow + 1).unwrap();
    eventually("only the other nodes lead and are in sync", async || {
        let partitions = kafka.partitions("t").await;
        let has_moved = partitions.iter().all(|partition| {
            partition.isr_nodes.len() == 2
                && partition.isr_nodes.contains(&partition.leader_id)
                && !partition.isr_nodes.contains(&id)
        });
        (partitions.len() == 3 && has_moved).then_some(())
    })
    .await;
    cluster.produce_until_accepted(slow, "t", &records()).await;
    wait_for_text(&cluster, other, &stop_path(slow), r#""safe":true"#).await;

    drop(stall);
    cluster.wait_until_healthy().await;
    wait_for_text(&cluster, other, &stop_path(third), r#""safe":true"#).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/nightly"]
async fn a_stalled_leader_without_a_successor_is_out_of_sync_and_serves_reads() {
    let (mut cluster, _) = start(Options::with_nodes(3)).await;
    cluster.create_topic("u", 1, json!({ "min.insync.replicas": "2" })).await;
    cluster.produce_until_accepted(0, "u", &records()[..1]).await;
    let slow = cluster.leader("u", 0).await;
    let other = (slow + 1) % 3;
    cluster.terminate((slow + 2) % 3).await;
    let Some(_stall) = stall_disk(&cluster, slow).await else {
        return eprintln!("skipped: strace cannot attach");
    };
    wait_for_text(&cluster, other, "/v1/topics/u", &format!(r#""in_sync":[{}]"#, other + 1)).await;
    let refusal = cluster.http(other).produce("u", &["v"]).await.text().await.unwrap();
    assert!(refusal.contains("min.insync.replicas is 2"), "{refusal}");
    assert_eq!(cluster.read_all(other, "u", 0).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/nightly"]
async fn a_starved_node_leads_nothing_until_it_has_recovered() {
    let (cluster, [slow, other, third]) = start(Options::with_nodes(3)).await;
    let message = format!("node {} is starved of CPU time", slow + 1);
    while_starved(&cluster, &[slow], async {
        wait_for_text(&cluster, other, "/v1/cluster/health", &message).await;
        wait_for_text(&cluster, slow, "/readyz", &message).await;
        wait_for_text(&cluster, other, &stop_path(third), "is starved").await;
        wait_until_leading_nothing(&cluster, slow).await;
    })
    .await;
    cluster.wait_until_healthy().await;
    wait_for_text(&cluster, other, "/v1/topics/t", &format!(r#""leader":{}"#, slow + 1)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/nightly"]
async fn no_node_is_impaired_when_all_are_equally_slow() {
    let (cluster, nodes) = start(Options::with_nodes(3)).await;
    while_starved(&cluster, &nodes, sleep(OBSERVATION)).await;
    let stalls = futures::future::join_all(nodes.map(|node| stall_disk(&cluster, node))).await;
    sleep(OBSERVATION).await;
    for node in nodes {
        wait_for_text(&cluster, node, "/readyz", r#""ready":true"#).await;
    }
    drop(stalls);
    wait_for_text(&cluster, 0, "/v1/cluster/health", r#""warnings":[]"#).await;
    for log in nodes.map(|node| cluster.log_text(node)) {
        assert!(!log.contains("is starved") && !log.contains("has stalled"), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/nightly"]
async fn a_stopping_node_receives_no_leadership() {
    let (cluster, [first, second, _]) =
        start(Options::with_nodes(3).with_flag("--drain-ms", 600_000)).await;
    cluster.send_sigterm(first);
    wait_until_leading_nothing(&cluster, first).await;
    let before = transfers_to(&cluster, first).await;
    cluster.send_sigterm(second);
    wait_until_leading_nothing(&cluster, second).await;
    sleep(OBSERVATION).await;
    assert_eq!(transfers_to(&cluster, first).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_works_while_its_log_is_blocked() {
    let cluster = Cluster::prepare(Options::with_nodes(1));
    let (mut log, _unread) = std::os::unix::net::UnixStream::pair().unwrap();
    log.set_nonblocking(true).unwrap();
    while std::io::Write::write(&mut log, b"\n").is_ok() {}
    log.set_nonblocking(false).unwrap();
    let mut command = Command::from(cluster.command(0));
    command.stdout(Stdio::null()).stderr(std::os::fd::OwnedFd::from(log));
    let _node = command.kill_on_drop(true).spawn().unwrap();
    wait_for_text(&cluster, 0, "/readyz", r#""ready":true"#).await;
}
