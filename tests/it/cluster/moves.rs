//! Replica moves under load and node failures: no record is lost, and the old replicas are deleted.

use crate::harness::cli::{ottla_json, run_on_node};
use crate::harness::load::Load;
use crate::harness::{Cluster, Options, eventually, free_addresses};
use crate::kafka::Connection;
use protocol::api::TopicView;
use protocol::kafka::unregister_broker;
use serde_json::{Value, json};

pub fn options_with_nodes(nodes: usize) -> Options {
    Options { nodes, ..Options::three("segment") }
}

async fn ottla_error(cluster: &Cluster, args: &[&str]) -> String {
    let output = run_on_node(cluster, 0, args).await;
    assert!(!output.status.success(), "{args:?}");
    String::from_utf8(output.stderr).unwrap()
}

async fn replicas(cluster: &Cluster, topic: &str) -> Vec<Value> {
    let view = eventually("the topic is described", async || cluster.describe(topic).await).await;
    view["partitions"]
        .as_array()
        .unwrap()
        .iter()
        .map(|partition| partition["replicas"].clone())
        .collect()
}

pub async fn wait_for_moves(cluster: &Cluster, node: usize) {
    eventually("all moves have finished", async || {
        let moves = cluster.get(node, "/v1/moves").await?;
        moves["moves"].as_array()?.is_empty().then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_are_reassigned_under_load_while_their_leader_fails() {
    let mut cluster = Cluster::start(options_with_nodes(5)).await;
    cluster.create_topic("moving", 2, json!({})).await;
    let load = Load::start(&cluster, "moving", 2);
    load.wait_for_acks(200).await;
    let before = replicas(&cluster, "moving").await;
    let targets: Vec<Value> = before
        .iter()
        .map(|current| {
            let current: Vec<u64> = serde_json::from_value(current.clone()).unwrap();
            let new = (1..=5).filter(|node| !current.contains(node));
            json!(new.chain([current[2]]).collect::<Vec<u64>>())
        })
        .collect();
    let partition = |(index, targets): (usize, &Value)| json!({"topic": "moving", "partition": index, "replicas": targets});
    let plan = json!({"version": 1, "partitions": targets.iter().enumerate().map(partition).collect::<Vec<_>>()});
    let leader = cluster.leader("moving", 0).await;
    let response =
        cluster.client.post(cluster.url(4, "/v1/moves")).json(&plan).send().await.unwrap();
    assert_eq!(response.status(), 200, "{}", response.text().await.unwrap());
    cluster.kill(leader);
    load.wait_for_acks(200).await;
    cluster.start_node(leader);
    wait_for_moves(&cluster, (leader + 1) % 5).await;
    // The restarted node reports stale metadata until it has caught up.
    cluster.wait_until_healthy().await;
    wait_for_moves(&cluster, 0).await;
    assert_eq!(replicas(&cluster, "moving").await, targets);
    load.wait_for_acks(200).await;
    cluster.wait_until_in_sync("moving").await;
    let history = load.stop().await;
    for partition in 0..2 {
        history.check(partition, &cluster.read_all(0, "moving", partition).await);
    }
    // Each node hosts only the replicas that the metadata assigns to it.
    eventually("the old replicas are gone", async || {
        for index in 0..5 {
            let id = cluster.nodes[index].id;
            let assigned = targets
                .iter()
                .filter(|targets| targets.as_array().unwrap().contains(&json!(id)))
                .count();
            let text = cluster
                .client
                .get(cluster.url(index, "/metrics"))
                .send()
                .await
                .ok()?
                .text()
                .await
                .ok()?;
            let groups = text.lines().filter(|line| line.starts_with("ottla_raft_groups_"));
            let roles = ["leading", "following", "electing"];
            let open = groups.filter(|line| roles.iter().any(|role| line.contains(role)));
            let open: usize =
                open.map(|line| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap()).sum();
            // The metadata group counts as one more.
            (open == assigned + 1).then_some(())?;
        }
        Some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_removed_before_it_has_any_metadata_stops() {
    let mut cluster = Cluster::start(options_with_nodes(3)).await;
    let newcomer = cluster.add_node();
    // Nothing listens on the advertised address, so the node registers but receives no entries.
    let mut command = cluster.command(newcomer);
    command.args(["--advertise-peer", &free_addresses(1)[0]]);
    cluster.start_node_with(newcomer, command);
    eventually("the node has registered", async || {
        let view = cluster.get(0, "/v1/cluster").await?;
        (view["brokers"].as_array()?.len() == 4).then_some(())
    })
    .await;
    ottla_json(&cluster, 0, &["broker", "decommission", "4", "--wait", "--yes"]).await;
    let status = cluster.wait_for_exit(newcomer).await;
    let log = cluster.log_text(newcomer);
    assert!(!log.contains("joined the cluster"), "{log}");
    assert!(!status.success() && log.contains("was removed from the cluster"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_node_is_replaced_and_cannot_rejoin() {
    let mut cluster =
        Cluster::start(options_with_nodes(4).with_flag("--repair-after-ms", 2000)).await;
    cluster.create_topic("kept", 4, json!({})).await;
    let load = Load::start(&cluster, "kept", 4);
    load.wait_for_acks(200).await;
    cluster.kill(2);
    eventually("no replica is assigned to the dead node", async || {
        let view = cluster.get(0, "/v1/topics/kept").await?;
        let is_repaired = |partition: &Value| {
            let replicas = partition["replicas"].as_array().unwrap();
            !replicas.contains(&json!(3))
                && partition["in_sync"].as_array().unwrap().len() == replicas.len()
        };
        view["partitions"].as_array()?.iter().all(is_repaired).then_some(())
    })
    .await;
    load.wait_for_acks(200).await;
    let history = load.stop().await;
    for partition in 0..4 {
        history.check(partition, &cluster.read_all(3, "kept", partition).await);
    }

    ottla_json(&cluster, 0, &["broker", "decommission", "3", "--wait", "--yes"]).await;
    cluster.wait_until_healthy().await;
    cluster.start_node(2);
    let status = cluster.wait_for_exit(2).await;
    assert!(!status.success(), "{}", cluster.log_text(2));
    assert!(
        cluster.log_text(2).contains("was removed from the cluster"),
        "{}",
        cluster.log_text(2)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_replication_factor_changes_from_1_to_3_to_5_and_back_to_1() {
    let cluster = Cluster::start(options_with_nodes(5)).await;
    ottla_json(&cluster, 0, &["topic", "create", "grown", "-p", "3", "--replication-factor", "1"])
        .await;
    let load = Load::start(&cluster, "grown", 3);
    for factor in ["3", "5", "3", "1"] {
        load.wait_for_acks(100).await;
        ottla_json(
            &cluster,
            1,
            &["topic", "alter", "grown", "--replication-factor", factor, "--wait", "--yes"],
        )
        .await;
        let assignments = replicas(&cluster, "grown").await;
        assert!(
            assignments.iter().all(|it| it.as_array().unwrap().len().to_string() == factor),
            "{assignments:?}"
        );
    }
    load.wait_for_acks(100).await;
    let history = load.stop().await;
    for partition in 0..3 {
        history.check(partition, &cluster.read_all(2, "grown", partition).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn superseding_an_unfinished_reassignment_loses_no_records() {
    let cluster = Cluster::start(options_with_nodes(5)).await;
    ottla_json(
        &cluster,
        0,
        &["topic", "create", "restless", "-p", "4", "--replication-factor", "1"],
    )
    .await;
    let load = Load::start(&cluster, "restless", 4);
    for round in 0..10 {
        load.wait_for_acks(20).await;
        let factor = if round % 2 == 0 { "3" } else { "1" };
        ottla_json(
            &cluster,
            round % 5,
            &["topic", "alter", "restless", "--replication-factor", factor, "--yes"],
        )
        .await;
    }
    wait_for_moves(&cluster, 0).await;
    load.wait_for_acks(100).await;
    let history = load.stop().await;
    for partition in 0..4 {
        history.check(partition, &cluster.read_all(1, "restless", partition).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reassignments_can_be_planned_listed_cancelled_and_rejected() {
    let cluster = Cluster::start(options_with_nodes(4)).await;
    ottla_json(&cluster, 0, &["topic", "create", "t", "-p", "1", "--replication-factor", "3"])
        .await;
    let original: Vec<u64> =
        serde_json::from_value(replicas(&cluster, "t").await.remove(0)).unwrap();
    let spare = (1..=4).find(|node| !original.contains(node)).unwrap();
    let to = format!("{},{},{spare}", original[0], original[1]);

    let planned =
        ottla_json(&cluster, 0, &["partition", "move", "t-0", "--to", &to, "--dry-run"]).await;
    assert_eq!((&planned[0]["name"], planned[0]["to"][2].as_u64()), (&json!("t-0"), Some(spare)));
    assert_eq!(ottla_json(&cluster, 0, &["partition", "moves"]).await, json!([]));
    for (to, expected) in
        [("1,2", "1, 3 and 5"), ("1,2,9", "no broker 9"), ("1,1,2", "listed twice")]
    {
        let stderr = ottla_error(&cluster, &["partition", "move", "t-0", "--to", to]).await;
        assert!(stderr.contains(expected) && stderr.contains("t-0"), "{stderr}");
    }
    assert!(ottla_error(&cluster, &["partition", "cancel", "t-0"]).await.contains("not moving"));
    let removal = ["broker", "remove", &spare.to_string()];
    assert!(ottla_error(&cluster, &removal).await.contains("stop it first"));
    // A dry run shows the moves without starting them.
    let decommission = ["broker", "decommission", &original[2].to_string(), "--dry-run"];
    assert_eq!(ottla_json(&cluster, 0, &decommission).await[0]["to"][2].as_u64(), Some(spare));
    let shrink = ["topic", "alter", "t", "--replication-factor", "1", "--dry-run"];
    assert_eq!(ottla_json(&cluster, 0, &shrink).await[0]["to"], json!([original[0]]));
    assert_eq!(replicas(&cluster, "t").await, [json!(original)]);
    // Each replica needs a separate broker.
    ottla_json(&cluster, 0, &["broker", "drain", &spare.to_string()]).await;
    let stderr =
        ottla_error(&cluster, &["broker", "decommission", &original[0].to_string(), "--yes"]).await;
    assert!(stderr.contains("Start another node"), "{stderr}");
    ottla_json(&cluster, 0, &["broker", "undrain", &spare.to_string()]).await;

    // A target broker that hangs before it has any data blocks the move, and the move's status
    // reports that.
    let spare_index = usize::try_from(spare).unwrap() - 1;
    cluster.pause(spare_index).await;
    let started = ottla_json(
        &cluster,
        (spare_index + 1) % 4,
        &["partition", "move", "t-0", "--to", &to, "--yes"],
    )
    .await;
    assert_eq!(started[0]["to"][2].as_u64(), Some(spare));
    let moves = eventually("the move reports what it is waiting for", async || {
        let moves = ottla_json(&cluster, (spare_index + 1) % 4, &["partition", "moves"]).await;
        moves[0]["waits_for"][0].as_str()?;
        Some(moves)
    })
    .await;
    assert!(
        moves[0]["waits_for"][0].as_str().unwrap().contains(&format!("broker {spare}")),
        "{moves}"
    );
    let id = cluster.get((spare_index + 1) % 4, "/v1/cluster").await.unwrap()["cluster_id"].clone();
    let id = id.as_str().unwrap();
    for topic in ["-", "t"] {
        let path = format!("/v3/clusters/{id}/topics/{topic}/partitions/-/reassignment");
        let list = cluster.get((spare_index + 1) % 4, &path).await.unwrap();
        assert_eq!(list["data"][0]["adding_replicas"], json!([spare]), "{list}");
    }
    ottla_json(&cluster, (spare_index + 1) % 4, &["partition", "cancel", "--all"]).await;
    wait_for_moves(&cluster, (spare_index + 1) % 4).await;
    cluster.resume(spare_index);
    assert_eq!(replicas(&cluster, "t").await, [json!(original)]);
    let timeline = eventually("the timeline has the cancellation", async || {
        let timeline = cluster.get(0, "/v1/events").await?.to_string();
        timeline.contains("move cancelled: t-0").then_some(timeline)
    })
    .await;
    assert!(!timeline.contains("move ended"), "{timeline}");

    ottla_json(&cluster, 0, &["partition", "move-leader", "t-0", "--to", &original[2].to_string()])
        .await;
    eventually("the requested broker is the leader", async || {
        let view = cluster.get(0, "/v1/topics/t").await?;
        (view["partitions"][0]["leader"].as_u64()? == original[2]).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_underloaded_broker_receives_replicas_automatically() {
    let cluster = Cluster::start(options_with_nodes(4).with_flag("--balance-every-ms", 500)).await;
    ottla_json(&cluster, 0, &["broker", "drain", "4"]).await;
    ottla_json(&cluster, 0, &["topic", "create", "even", "-p", "8", "--replication-factor", "3"])
        .await;
    let replicas_on_broker_4 = async || {
        let assignments = replicas(&cluster, "even").await;
        assignments.iter().filter(|it| it.as_array().unwrap().contains(&json!(4))).count()
    };
    assert_eq!(replicas_on_broker_4().await, 0);
    let planned = ottla_json(&cluster, 0, &["cluster", "balance", "--dry-run"]).await;
    assert_eq!(planned, json!([]), "a drained broker gets no replicas");
    ottla_json(&cluster, 0, &["broker", "undrain", "4"]).await;
    eventually("the broker has its share", async || {
        (replicas_on_broker_4().await == 6).then_some(())
    })
    .await;
    wait_for_moves(&cluster, 0).await;
    // The preferred leaders are evened out after the replicas.
    eventually("the cluster is balanced", async || {
        (ottla_json(&cluster, 0, &["cluster", "balance"]).await == json!([])).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_is_stopped_only_if_enough_other_brokers_remain() {
    let mut cluster = Cluster::start(options_with_nodes(3)).await;
    ottla_json(&cluster, 0, &["topic", "create", "t", "-p", "2", "--replication-factor", "3"])
        .await;
    ottla_json(&cluster, 0, &["topic", "create", "alone", "--replication-factor", "1"]).await;
    cluster.wait_until_in_sync("t").await;
    let all: Vec<u64> =
        serde_json::from_value(replicas(&cluster, "alone").await.remove(0)).unwrap();
    let view =
        ottla_json(&cluster, 0, &["cluster", "safe-to-stop", &all[0].to_string(), "--wait"]).await;
    assert_eq!((&view["safe"], &view["unavailable"]), (&json!(true), &json!(["alone-0"])));
    cluster.kill(2);
    eventually("broker 2 is not safe to stop", async || {
        let output = run_on_node(&cluster, 0, &["cluster", "safe-to-stop", "2"]).await;
        let view: Value = serde_json::from_slice(&output.stdout).ok()?;
        let blockers = view["in_the_way"].to_string();
        let all = ["t-0 would have 1 of 3", "t-1 would have", "the metadata would have"];
        let is_reported = all.iter().all(|expected| blockers.contains(expected));
        (is_reported && output.status.code() == Some(7)).then_some(())
    })
    .await;
    assert!(ottla_error(&cluster, &["cluster", "safe-to-stop", "9"]).await.contains("no broker 9"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_metadata_recovery_names_the_partitions_without_a_survivor() {
    let mut cluster = Cluster::start(options_with_nodes(3)).await;
    // A topic with three replicas waits until every broker has registered.
    ottla_json(&cluster, 0, &["topic", "create", "all", "-r", "3"]).await;
    ottla_json(&cluster, 0, &["topic", "create", "solo", "-p", "3", "-r", "1"]).await;
    let topic = cluster.get(0, "/v1/topics/solo").await.unwrap();
    let elsewhere = topic["partitions"].as_array().unwrap().iter();
    let elsewhere = elsewhere.filter(|it| it["replicas"] != json!([1]));
    let expected: Vec<_> = elsewhere.map(|it| format!("solo-{}", it["partition"])).collect();
    assert_eq!(expected.len(), 2);
    for node in 0..3 {
        cluster.kill(node);
    }
    let data = cluster.nodes[0].data.to_str().unwrap();
    let command = ["recover", "metadata", "--data", data, "--lost", "2,3"];
    assert_eq!(ottla_json(&cluster, 0, &command).await["nothing_left"], json!(expected));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_recovers_from_one_disk_after_permanently_losing_the_others() {
    let mut cluster = Cluster::start(options_with_nodes(3)).await;
    cluster.create_topic("kept", 2, json!({})).await;
    let load = Load::start(&cluster, "kept", 2);
    load.wait_for_acks(200).await;
    let history = load.stop().await;
    cluster.wait_until_in_sync("kept").await;
    let id =
        cluster.get(0, "/v1/cluster").await.unwrap()["cluster_id"].as_str().unwrap().to_owned();
    let data = cluster.nodes[0].data.to_str().unwrap().to_owned();
    let metadata = ["recover", "metadata", "--data", &data, "--lost", "2,3"];
    assert!(ottla_error(&cluster, &metadata).await.contains("stop the node first"));
    for node in 0..3 {
        cluster.kill(node);
    }
    assert!(
        ottla_error(&cluster, &["recover", "metadata", "--data", &data, "--lost", "3"])
            .await
            .contains("still form a quorum")
    );
    assert_eq!(ottla_json(&cluster, 0, &metadata).await["recovered"], json!(false));
    let confirmed = [&metadata[..], &["--cluster", &id]].concat();
    assert_eq!(ottla_json(&cluster, 0, &confirmed).await["recovered"], json!(true));
    let inspected = ottla_json(&cluster, 0, &["inspect", "--data", &data]).await;
    assert_eq!(inspected["logs"][0]["voters"], json!([1]), "{inspected}");
    cluster.start_node(0);
    let plan = eventually("the metadata has a leader", async || {
        let output = run_on_node(&cluster, 0, &["recover", "plan"]).await;
        output.status.success().then(|| serde_json::from_slice::<Value>(&output.stdout).unwrap())
    })
    .await;
    assert_eq!(plan["survivors"].as_array().unwrap().len(), 2, "{plan}");
    let wrong_id = "00000000-0000-0000-0000-000000000000";
    assert!(
        ottla_error(&cluster, &["recover", "apply", "--cluster", wrong_id]).await.contains(&id)
    );
    ottla_json(&cluster, 0, &["recover", "apply", "--cluster", &id]).await;
    let audit = std::fs::read_to_string(cluster.nodes[0].data.join("recovered.jsonl")).unwrap();
    assert!(audit.lines().count() == 2 && audit.contains("kept-1"), "{audit}");
    for partition in 0..2 {
        history.check(partition, &cluster.read_all(0, "kept", partition).await);
    }
    let load = Load::start(&cluster, "kept", 2);
    load.wait_for_acks(50).await;
    drop(load.stop().await);
    // The lost brokers return with their disks, and form a quorum of the old membership.
    cluster.start_node(1);
    cluster.start_node(2);
    for node in [1, 2] {
        let status = cluster.wait_for_exit(node).await;
        assert!(
            !status.success() && cluster.log_text(node).contains("was removed from the cluster")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_command_reports_problems_and_their_fixes() {
    // No trace collector listens on this port.
    let mut options = options_with_nodes(3).with_flag("--trace-every", 1);
    options.flags.extend(["--trace-url".to_owned(), "http://127.0.0.1:9".to_owned()]);
    let mut cluster = Cluster::start(options).await;
    let data = cluster.nodes[0].data.to_str().unwrap().to_owned();
    let run_doctor = async |cluster: &Cluster| {
        let output = run_on_node(cluster, 0, &["doctor", "--data", &data]).await;
        let findings: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
        (output.status.code(), findings)
    };
    let (code, findings) = run_doctor(&cluster).await;
    assert_eq!(code, Some(0), "{findings:?}");
    let checks: Vec<&str> = findings.iter().map(|it| it["what"].as_str().unwrap()).collect();
    let expected =
        ["open files", "memory", "file system", "space", "flush", "cluster", "versions", "clock"];
    for check in expected.into_iter().chain(["addresses"]) {
        assert!(checks.contains(&check), "{check}: {findings:?}");
    }
    eventually("the doctor finds that traces are lost", async || {
        let (_, findings) = run_doctor(&cluster).await;
        let is_reported = |it: &Value| it["what"] == "traces" && it["level"] == "note";
        findings.iter().any(is_reported).then_some(())
    })
    .await;
    cluster.kill(2);
    eventually("the doctor finds a dead node", async || {
        let (code, findings) = run_doctor(&cluster).await;
        let is_reported =
            findings.iter().any(|it| it["level"] == "problem" && it["found"] == "1 node down");
        (code == Some(7) && is_reported).then_some(())
    })
    .await;
}

/// Waits until each partition has three in-sync replicas, and no replica on the brokers in `lost`.
async fn wait_for_repair(cluster: &Cluster, topic: &str, lost: &[u64]) {
    eventually("each partition has three live replicas", async || {
        let view: TopicView = serde_json::from_value(cluster.describe(topic).await?).unwrap();
        let mut partitions = view.partitions.iter();
        let is_lost = |broker| lost.contains(broker);
        partitions.all(|it| it.in_sync.len() == 3 && !it.replicas.iter().any(is_lost)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_node_replaces_each_successive_lost_disk_in_a_three_node_cluster() {
    let mut cluster =
        Cluster::start(options_with_nodes(3).with_flag("--repair-after-ms", 2000)).await;
    cluster.create_topic("kept", 3, json!({})).await;
    let load = Load::start(&cluster, "kept", 3);
    for lost in [&[3][..], &[2, 3]] {
        load.wait_for_acks(100).await;
        // Wait until the metadata group has replaced its lost voter too.
        let safe_to_stop =
            ["cluster", "safe-to-stop", &lost[0].to_string(), "--wait", "--timeout", "3m"];
        ottla_json(&cluster, 0, &safe_to_stop).await;
        cluster.kill(3 - lost.len());
        cluster.join();
        wait_for_repair(&cluster, "kept", lost).await;
    }
    load.wait_for_acks(100).await;
    let history = load.stop().await;
    for partition in 0..3 {
        history.check(partition, &cluster.read_all(4, "kept", partition).await);
    }

    // The dead brokers have no replicas left. Remove one through the Kafka protocol and one with
    // the CLI.
    wait_for_moves(&cluster, 0).await;
    let mut kafka = Connection::connect(&cluster.nodes[0].kafka).await;
    let response = kafka.call(0, &unregister_broker::Request { broker_id: 3 }).await;
    assert_eq!(response.error_code, 0, "{response:?}");
    ottla_json(&cluster, 0, &["broker", "decommission", "2", "--wait", "--yes"]).await;
    assert_eq!(ottla_json(&cluster, 0, &["broker", "list"]).await.as_array().unwrap().len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn producers_and_groups_keep_their_state_when_all_replicas_move_at_once() {
    let mut cluster = Cluster::start(options_with_nodes(3)).await;
    cluster.create_topic("t", 1, json!({})).await;
    let send = async |cluster: &Cluster| -> Value {
        let request = cluster.client.post(cluster.url(0, "/v1/topics/t/records"));
        let request = request.header("idempotency-key", "once");
        let response = request.json(&json!({"records": [{"value": "a"}]})).send().await.unwrap();
        response.json::<Value>().await.unwrap()["offsets"][0].take()
    };
    assert_eq!(send(&cluster).await["offset"], 0);
    let offsets = json!({"offsets": [{"topic": "t", "partition": 0, "offset": 1}]});
    let commit = cluster.client.put(cluster.url(0, "/v1/groups/g/offsets")).json(&offsets);
    commit.send().await.unwrap().error_for_status().unwrap();
    (0..3).for_each(|_| cluster.join());
    cluster.wait_until_healthy().await;

    ottla_json(&cluster, 0, &["partition", "move", "t-0", "--to", "4,5,6", "--wait"]).await;
    let move_leader = ["partition", "move-leader", "t-0", "--to", "6"];
    ottla_json(&cluster, 0, &[&move_leader[..], &["--dry-run"]].concat()).await;
    assert_eq!(replicas(&cluster, "t").await, [json!([4, 5, 6])]);
    ottla_json(&cluster, 0, &[&move_leader[..], &["--wait"]].concat()).await;
    assert_eq!(send(&cluster).await, json!({"partition": 0, "offset": 0, "duplicate": true}));
    // Replacing a broker also moves its group coordinators.
    for (old, new) in [("2", "5"), ("3", "6")] {
        ottla_json(&cluster, 0, &["broker", "replace", old, "--with", new, "--wait", "--yes"])
            .await;
    }
    let fetch_offsets = async || cluster.get(5, "/v1/groups/g/offsets").await;
    assert_eq!(eventually("the offsets are read", fetch_offsets).await["offsets"][0]["offset"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_of_the_metadata_voters_leaves_at_once() {
    let mut cluster = Cluster::start(options_with_nodes(5)).await;
    let commands = ["2", "3", "4", "5"].map(|id| ["broker", "decommission", id, "--yes"]);
    futures::future::join_all(commands.iter().map(|args| ottla_json(&cluster, 0, args))).await;
    for node in 1..5 {
        cluster.wait_for_exit(node).await;
    }
    ottla_json(&cluster, 0, &["topic", "create", "t", "--replication-factor", "1"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_off_a_leaving_broker_cannot_be_cancelled() {
    let mut cluster = Cluster::start(options_with_nodes(5)).await;
    ottla_json(&cluster, 0, &["topic", "create", "t", "-p", "1", "--replication-factor", "1"])
        .await;
    ottla_json(&cluster, 0, &["partition", "move", "t-0", "--to", "3", "--wait"]).await;
    ottla_json(&cluster, 0, &["topic", "create", "u", "-p", "1", "--replication-factor", "1"])
        .await;
    ottla_json(&cluster, 0, &["partition", "move", "u-0", "--to", "4", "--wait"]).await;
    // A move cannot finish without its only replica.
    cluster.kill(2);
    cluster.kill(3);
    ottla_json(&cluster, 0, &["partition", "move", "u-0", "--to", "1"]).await;
    ottla_json(&cluster, 0, &["broker", "decommission", "3", "--yes"]).await;
    eventually("the move starts", async || {
        cluster.get(0, "/v1/moves").await?["moves"].get(1).map(drop)
    })
    .await;
    let cancel_all = ["partition", "cancel", "--all", "--dry-run"];
    for args in [&cancel_all[..], &cancel_all[..3]] {
        let output = run_on_node(&cluster, 0, args).await;
        let warns = String::from_utf8_lossy(&output.stderr).contains("the move of t-0");
        assert!(output.status.success() && warns, "{output:?}");
    }
    let moves = ottla_json(&cluster, 0, &["partition", "moves"]).await;
    let is_moving = |name: &str| {
        moves
            .as_array()
            .unwrap()
            .iter()
            .any(|entry| entry["name"] == name && entry["from"] != entry["to"])
    };
    assert!(is_moving("t-0") && !is_moving("u-0"), "{moves}");
    let cancel = ["partition", "cancel", "t-0", "--dry-run"];
    for args in [&cancel[..], &cancel[..3]] {
        let stderr = ottla_error(&cluster, args).await;
        assert!(stderr.contains("ottla broker recommission 3"), "{stderr}");
    }
    ottla_json(&cluster, 0, &["broker", "recommission", "3"]).await;
    assert_eq!(ottla_json(&cluster, 0, &cancel[..3]).await[0]["to"], json!([3]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reassignment_to_a_dead_broker_waits_and_can_be_cancelled() {
    let mut cluster = Cluster::start(options_with_nodes(3)).await;
    cluster.create_topic("t", 1, json!({})).await;
    cluster.kill(2);
    eventually("the dead replica is out of sync", async || {
        let view = cluster.get(0, "/v1/topics/t").await?;
        let in_sync = view["partitions"][0]["in_sync"].as_array()?;
        (in_sync.len() == 2 && !in_sync.contains(&json!(3))).then_some(())
    })
    .await;
    ottla_json(&cluster, 0, &["partition", "move", "t-0", "--to", "3", "--yes"]).await;
    let load = Load::start_through(&cluster, &[0, 1], "t", 1);
    load.wait_for_acks(100).await;
    let moves = ottla_json(&cluster, 0, &["partition", "moves"]).await;
    assert_eq!(moves[0]["waits_for"][0], "broker 3 does not respond");
    ottla_json(&cluster, 0, &["partition", "cancel", "--all"]).await;
    wait_for_moves(&cluster, 0).await;
    load.stop().await.check(0, &cluster.read_all(0, "t", 0).await);
}
