//! Automatic placement on real nodes: small disks, racks, I/O errors and brokers that stop.

use crate::harness::cli::{code_and_stderr, ottla_json, run_on_node};
use crate::harness::{Cluster, Options, eventually};
use protocol::api::{PartitionView, TopicView};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::Command;

/// A disk of this size is low below 16 MiB of free space.
const DISK_MIB: u64 = 64;

fn can_mount() -> bool {
    let dir = tempfile::tempdir().unwrap();
    let mut mount = Command::new("unshare");
    mount.args(["--mount", "mount", "-t", "tmpfs", "tmpfs"]).arg(dir.path());
    mount.output().is_ok_and(|output| output.status.success())
}

/// Starts a node on a file system that exists only in its own mount namespace.
fn start_on_small_disk(cluster: &mut Cluster, node: usize) {
    let server = cluster.command(node);
    let script = format!(r#"mount -t tmpfs -o size={DISK_MIB}m tmpfs "$0" && exec "$@""#);
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", &script]).arg(&cluster.nodes[node].data);
    command.arg(server.get_program()).args(server.get_args());
    command.envs(server.get_envs().filter_map(|(name, value)| Some((name, value?))));
    cluster.start_node_with(node, command);
}

fn data_path(cluster: &Cluster, node: usize) -> String {
    format!("/proc/{}/root{}", cluster.process_id(node), cluster.nodes[node].data.display())
}

fn free_mib(cluster: &Cluster, node: usize) -> u64 {
    let stats = rustix::fs::statvfs(data_path(cluster, node)).unwrap();
    (stats.f_bavail * stats.f_frsize) >> 20
}

/// Starts nodes on small disks with a topic `t` whose partitions have 2 MB each.
async fn start_filled(nodes: usize, partitions: u32) -> Cluster {
    let mut cluster =
        Cluster::prepare(Options::with_nodes(nodes).with_flag("--segment-bytes", 1 << 20));
    (0..nodes).for_each(|node| start_on_small_disk(&mut cluster, node));
    cluster.wait_until_healthy().await;
    create_evenly(&cluster, partitions).await;
    for partition in (0..partitions).flat_map(|partition| [partition; 4]) {
        let record = json!({ "partition": partition, "value": "x".repeat(500_000) });
        cluster.produce_until_accepted(0, "t", &[record]).await;
    }
    cluster.wait_until_in_sync("t").await;
    cluster
}

/// Creates `t` once the controller has heard from every broker.
async fn create_evenly(cluster: &Cluster, partitions: u32) {
    eventually("the controller sees all brokers", async || {
        let controller = cluster.get(0, "/v1/cluster").await?["controller"].as_u64()?;
        let view = cluster.get(controller as usize - 1, "/v1/cluster").await?;
        view["brokers"].as_array()?.iter().all(|broker| broker["alive"] == true).then_some(())
    })
    .await;
    cluster.create_topic("t", partitions, json!({})).await;
}

async fn wait_for_partitions(
    cluster: &Cluster,
    goal: &str,
    is_met: impl Fn(&PartitionView) -> bool,
) {
    eventually(goal, async || {
        let view: TopicView = serde_json::from_value(cluster.get(0, "/v1/topics/t").await?).ok()?;
        view.partitions.iter().all(|it| it.in_sync.len() == 3 && is_met(it)).then_some(())
    })
    .await;
}

/// Waits until no move is in progress, and health's warnings do or do not contain `text`.
async fn wait_for_warning(cluster: &Cluster, text: &str, is_present: bool) {
    eventually(&format!("the warning {text:?} is {is_present}"), async || {
        let response = cluster.http(0).get("/v1/cluster/health").send().await.ok()?;
        let health: Value = response.json().await.ok()?;
        let is_idle = cluster.get(0, "/v1/moves").await?["moves"] == json!([]);
        (is_idle && health["warnings"].to_string().contains(text) == is_present).then_some(())
    })
    .await;
}

async fn repair_soon(cluster: &Cluster) {
    ottla_json(cluster, 0, &["config", "set", "repair-after-ms", "3000"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_leaves_every_disk_ample_and_a_new_broker_completes_it() {
    if !can_mount() {
        return eprintln!("skipped: cannot mount a file system");
    }
    let mut cluster = start_filled(4, 20).await;
    let (_, error) =
        code_and_stderr(run_on_node(&cluster, 0, &["broker", "decommission", "4", "--yes"]).await);
    assert!(error.contains("of the replicas do not fit"), "{error}");

    repair_soon(&cluster).await;
    cluster.kill(3);
    wait_for_warning(&cluster, "replace lost replicas: no suitable broker has enough", true).await;
    for node in 0..3 {
        assert!(free_mib(&cluster, node) >= 16, "{}", cluster.log_text(node));
    }
    cluster.produce_until_accepted(0, "t", &[json!({ "partition": 0, "value": "last" })]).await;

    let new = cluster.add_node();
    start_on_small_disk(&mut cluster, new);
    wait_for_partitions(&cluster, "the repair is complete", |partition| {
        !partition.replicas.contains(&4)
    })
    .await;
    assert_eq!(cluster.read_all(0, "t", 0).await.last().unwrap().1, "last");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/nightly"]
async fn a_new_broker_relieves_full_disks() {
    if !can_mount() {
        return eprintln!("skipped: cannot mount a file system");
    }
    let mut cluster = start_filled(3, 12).await;
    let ballast = vec![1; (free_mib(&cluster, 1) as usize - 6) << 20];
    std::fs::write(format!("{}/ballast", data_path(&cluster, 1)), ballast).unwrap();
    wait_for_warning(&cluster, "free space on broker 2: there is no suitable spare", true).await;

    let new = cluster.add_node();
    start_on_small_disk(&mut cluster, new);
    eventually("the disk is ample", async || (free_mib(&cluster, 1) >= 20).then_some(())).await;
    cluster.wait_until_healthy().await;
    assert!(free_mib(&cluster, new) >= 16);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_spread_over_racks_returns_after_an_outage() {
    const RACKS: [&str; 4] = ["a", "a", "b", "c"];
    let start = |cluster: &mut Cluster, node: usize| {
        let mut command = cluster.command(node);
        command.args(["--rack", RACKS[node]]);
        cluster.start_node_with(node, command);
    };
    let mut cluster = Cluster::prepare(Options::with_nodes(4));
    (0..4).for_each(|node| start(&mut cluster, node));
    cluster.wait_until_healthy().await;
    create_evenly(&cluster, 4).await;
    cluster.http(0).call("POST /v1/groups/g/members", &json!({ "topics": ["t"] })).await;

    repair_soon(&cluster).await;
    cluster.kill(3);
    wait_for_partitions(&cluster, "rack c is replaced", |partition| {
        !partition.replicas.contains(&4)
    })
    .await;
    wait_for_warning(&cluster, "and the metadata span fewer racks", true).await;
    wait_for_warning(&cluster, "spread over racks: broker 4 does not respond", true).await;

    start(&mut cluster, 3);
    let racks = |partition: &PartitionView| -> BTreeSet<_> {
        partition.replicas.iter().map(|id| RACKS[*id as usize - 1]).collect()
    };
    wait_for_partitions(&cluster, "all racks are used", |partition| racks(partition).len() == 3)
        .await;
    wait_for_warning(&cluster, "racks", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_are_created_and_grown_while_one_of_three_brokers_is_down() {
    let mut cluster = Cluster::start(Options::with_nodes(3)).await;
    cluster.kill(2);
    ottla_json(&cluster, 0, &["topic", "create", "t", "-p", "2"]).await;
    ottla_json(&cluster, 0, &["topic", "add-partitions", "t", "--partitions", "3", "--yes"]).await;
    cluster.produce_until_accepted(0, "t", &[json!({ "partition": 2, "value": "v" })]).await;

    cluster.start_node(2);
    wait_for_partitions(&cluster, "broker 3 has its replicas", |partition| {
        partition.in_sync.contains(&3)
    })
    .await;
    cluster.kill(0);
    assert_eq!(cluster.read_all(2, "t", 2).await[0].1, "v");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_broker_gets_no_replicas() {
    let mut cluster = Cluster::start(Options::with_nodes(3).with_flag("--drain-ms", 600_000)).await;
    cluster.create_topic("probe", 1, json!({})).await;
    cluster.join();
    cluster.wait_until_healthy().await;
    cluster.send_sigterm(3);
    eventually("the controller knows that broker 4 stops", async || {
        let controller = cluster.get(0, "/v1/cluster").await?["controller"].as_u64()?;
        let target = json!({ "topic": "probe", "partition": 0, "replicas": [1, 2, 4] });
        let body = json!({ "partitions": [target], "dry_run": true });
        let request = cluster.http(controller as usize - 1).line("POST /v1/moves", &body);
        request.send().await.ok()?.text().await.ok()?.find("broker 4 is shutting down")
    })
    .await;
    cluster.create_topic("t", 8, json!({})).await;
    wait_for_partitions(&cluster, "broker 4 has no replica", |partition| {
        !partition.replicas.contains(&4)
    })
    .await;
    let planned = ottla_json(&cluster, 0, &["cluster", "balance", "--dry-run"]).await;
    let mut targets =
        planned.as_array().unwrap().iter().flat_map(|entry| entry["to"].as_array().unwrap());
    assert!(targets.all(|broker| broker != 4), "{planned}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/nightly"]
async fn a_replica_that_an_io_error_stopped_is_replaced() {
    let mut cluster = Cluster::start(Options::with_nodes(3)).await;
    cluster.create_topic("t", 1, json!({})).await;
    cluster.produce_until_accepted(0, "t", &[json!({ "value": "v" })]).await;
    cluster.wait_until_in_sync("t").await;
    cluster.join();
    cluster.wait_until_healthy().await;

    let calls = "pwrite64,pwritev,pwritev2,write,writev,fdatasync";
    let mut strace = tokio::process::Command::new("strace");
    strace.args(["-f", "-qq", "-o", "/dev/null", "-p", &cluster.process_id(2).to_string()]);
    strace.args(["-e", &format!("trace={calls}"), "-e", &format!("inject={calls}:error=EIO")]);
    for file in std::fs::read_dir(cluster.nodes[2].data.join("segments/1")).unwrap() {
        strace.arg("-P").arg(file.unwrap().path());
    }
    let Ok(mut strace) = strace.kill_on_drop(true).spawn() else {
        return eprintln!("skipped: strace is missing");
    };
    let is_attached = eventually("the replica stops", async || {
        if strace.try_wait().unwrap().is_some() {
            return Some(false);
        }
        cluster.produce_until_accepted(0, "t", &[json!({ "value": "x".repeat(500_000) })]).await;
        cluster.log_text(2).contains("os error 5").then_some(true)
    })
    .await;
    if !is_attached {
        return eprintln!("skipped: strace cannot attach");
    }
    drop(strace);
    repair_soon(&cluster).await;
    wait_for_partitions(&cluster, "the spare broker has the replica", |partition| {
        partition.replicas.contains(&4)
    })
    .await;
    cluster.wait_until_healthy().await;
    assert_eq!(cluster.read_all(3, "t", 0).await[0].1, "v");
}
