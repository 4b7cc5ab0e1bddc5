//! Consumer lag: all views agree, also before the first commit and after restarts.

use crate::harness::cli::{ottla, ottla_json};
use crate::harness::http::{Poller, metric_value, values};
use crate::harness::{Cluster, Options, eventually};
use crate::kafka::{Connection, FETCH, fetch_request};
use jiff::Timestamp;
use protocol::kafka::{consumer_group_heartbeat, offset_fetch};
use serde_json::{Value, json};

const HOUR_SECONDS: u64 = 3600;

/// Creates the topic `t`, with records that are four, three, two and one hour old.
async fn start_with_old_records(nodes: usize) -> Cluster {
    let cluster = Cluster::start(Options::with_nodes(nodes).with_stable_leaders()).await;
    cluster.http(0).create_topic("t", json!({"partitions": 1, "replication_factor": nodes})).await;
    let now_ms = Timestamp::now().as_millisecond();
    let records =
        [4, 3, 2, 1].map(|hours| json!({"value": "v", "timestamp": now_ms - hours * 3_600_000}));
    cluster.http(0).produce_records("t", &records).await;
    cluster
}

/// Waits until every view shows that `group` has the last `records` records to read. The oldest of
/// them is as many hours old. Returns the index of the coordinator.
async fn wait_for_lag(cluster: &Cluster, node: usize, group: &str, records: u64) -> usize {
    eventually(&format!("all views show a lag of {records} for {group}"), async || {
        let history = cluster.get(node, &format!("/v1/groups/{group}/lag/history")).await?;
        let sample = history["samples"]
            .as_array()?
            .last()
            .filter(|sample| sample["lag_records"] == records)?;
        let view = cluster.get(node, &format!("/v1/groups/{group}")).await?;
        let id = cluster.get(node, "/v1/cluster").await?["cluster_id"].as_str()?.to_owned();
        let summary = format!("/v3/clusters/{id}/consumer-groups/{group}/lag-summary");
        let summary = cluster.get(node, &summary).await?;
        let top = ottla_json(cluster, node, &["top", "--once", "--interval", "10ms"]).await;
        let top = top["groups"].as_array()?.iter().find(|row| row["group"] == group)?;
        let coordinator = usize::try_from(view["coordinator"].as_u64()? - 1).ok()?;
        let metrics = cluster.http(coordinator).metrics().await;
        let metric = |unit: &str| {
            let name = format!("ottla_group_lag_{unit}{{group=\"{group}\",topic=\"t\"}}");
            json!(metrics.contains(&name).then(|| metric_value(&metrics, &name)))
        };
        let counts = [&view["lag"], &summary["total_lag"], &top["lag_records"], &metric("records")];
        let ages = [&sample["lag_seconds"], &top["lag_seconds"], &metric("seconds")];
        let is_right = |age: &Value| age.as_u64().is_some_and(|age| age / HOUR_SECONDS == records);
        (counts.into_iter().all(|count| *count == records) && ages.into_iter().all(is_right))
            .then_some(coordinator)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn lag_counts_from_the_oldest_record_that_a_group_means_to_read() {
    let cluster = start_with_old_records(1).await;
    let node = cluster.http(0);
    for reset in ["earliest", "latest"] {
        let member =
            json!({"topics": ["t"], "auto_offset_reset": reset, "session_timeout_ms": 600_000});
        node.call(&format!("POST /v1/groups/{reset}/members"), &member).await;
    }
    let offsets = json!({"offsets": [{"topic": "t", "partition": 0, "offset": 2}]});
    node.call("PUT /v1/groups/committed/offsets", &offsets).await;
    node.call("POST /v1/topics/t/partitions/0/trim?accept_loss=true", &json!({"offset": 1})).await;
    for (group, records) in [("earliest", 3), ("committed", 2), ("latest", 0)] {
        wait_for_lag(&cluster, 0, group, records).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kafka_consumer_without_a_commit_lags_from_its_first_fetch_after_all_nodes_restart() {
    let mut cluster = start_with_old_records(3).await;
    let join = consumer_group_heartbeat::Request {
        group_id: "g".to_owned(),
        member_id: "m".to_owned(),
        rebalance_timeout_ms: 600_000,
        subscribed_topic_names: Some(vec!["t".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let topic = offset_fetch::RequestTopic { name: "t".to_owned(), partition_indexes: vec![0] };
    let lookup = offset_fetch::Request {
        group_id: "g".to_owned(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    // Joining again keeps the member's session alive, wherever its coordinator is.
    let join_group = async |cluster: &Cluster| {
        eventually("the member has joined", async || {
            for node in (0..3).filter(|node| cluster.is_running(*node)) {
                cluster.get(node, "/readyz").await?;
                let mut connection = Connection::connect(&cluster.nodes[node].kafka).await;
                if connection.call(1, &join).await.error_code == 0
                    && connection.call(7, &lookup).await.error_code == 0
                {
                    return Some(());
                }
            }
            None
        })
        .await;
    };
    join_group(&cluster).await;
    let leader = cluster.leader("t", 0).await;
    let mut connection = Connection::connect(&cluster.nodes[leader].kafka).await;
    for offset in [1, 4] {
        connection.call(FETCH, &fetch_request(offset, 0)).await;
    }
    let coordinator = wait_for_lag(&cluster, 0, "g", 3).await;

    (0..3).for_each(|node| cluster.kill(node));
    let others = [(coordinator + 1) % 3, (coordinator + 2) % 3];
    for node in others {
        cluster.start_node(node);
    }
    join_group(&cluster).await;
    wait_for_lag(&cluster, others[0], "g", 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_group_lags_in_the_partitions_in_which_it_has_not_committed() {
    let cluster = Cluster::start(Options::with_nodes(1)).await;
    let node = cluster.http(0);
    node.create_topic("t", json!({"partitions": 2})).await;
    let now_ms = Timestamp::now().as_millisecond();
    let records = [(0, 9), (1, 2), (1, 1)].map(|(partition, hours)| {
        json!({"partition": partition, "value": "v", "timestamp": now_ms - hours * 3_600_000})
    });
    node.produce_records("t", &records).await;
    let offsets = json!({"offsets": [{"topic": "t", "partition": 0, "offset": 1}]});
    node.call("PUT /v1/groups/g/offsets", &offsets).await;
    wait_for_lag(&cluster, 0, "g", 2).await;
    let view = node.json("/v1/groups/g").await;
    let row = ["committed", "lag", "progress"].map(|field| &view["offsets"][1][field]);
    assert_eq!(json!(row), json!([null, 2, "no_member"]), "{view}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_stuck_until_its_offset_moves() {
    let cluster = start_with_old_records(3).await;
    let node = cluster.http(0);
    for delivery in ["server", "client"] {
        let member = json!({
            "member_id": "m", "topics": ["t"], "delivery": delivery, "session_timeout_ms": 600_000,
        });
        let offsets = json!({"offsets": [{"topic": "t", "partition": 0, "offset": 1}]});
        node.call(&format!("PUT /v1/groups/{delivery}/offsets"), &offsets).await;
        node.call(&format!("POST /v1/groups/{delivery}/members"), &member).await;
    }
    let poller = Poller::new("/v1/groups/server/members/m");
    eventually("the member gets a record", async || {
        (!values(&poller.poll(&node, "max_records=1").await).is_empty()).then_some(())
    })
    .await;
    let wait_for = async |group: &str, progress: &str| {
        eventually(&format!("group {group} is {progress}"), async || {
            let view = cluster.get(1, &format!("/v1/groups/{group}/lag")).await?;
            (view["progress"] == progress).then(|| view["partitions"][0].clone())
        })
        .await
    };
    let row = wait_for("server", "stuck").await;
    assert_eq!(row["lag_seconds"].as_u64().unwrap() / HOUR_SECONDS, 3, "{row}");
    assert_eq!(row["position"], 2, "{row}");
    assert!(row["polled_at_ms"].as_i64() >= row["committed_at_ms"].as_i64(), "{row}");
    let row = wait_for("client", "stuck").await;
    assert!(row["polled_at_ms"].is_null() && row["stalled_since_ms"].is_i64(), "{row}");
    for (group, poll) in [("server", "the last poll was"), ("client", "the last poll is unknown")] {
        let mut describe = ottla();
        describe.args(["--server", &cluster.nodes[0].http, "group", "describe", group]);
        let output = describe.env_remove("OTTLA_FORMAT").output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(text.contains("stuck: the offset in t-0") && text.contains(poll), "{text}");
    }

    // The next poll confirms and commits the first record.
    poller.poll(&node, "max_records=1").await;
    assert_eq!(wait_for("server", "catching_up").await["lag"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_age_of_a_record_is_known_as_soon_as_it_counts_as_lag() {
    let cluster = Cluster::start(Options::with_nodes(3).with_stable_leaders()).await;
    let node = cluster.http(0);
    // The coordinator only follows some of these partitions.
    node.create_topic("t", json!({"partitions": 3, "replication_factor": 3})).await;
    for offset in 0..5 {
        for partition in 0..3 {
            let offsets = json!([{"topic": "t", "partition": partition, "offset": offset}]);
            node.call("PUT /v1/groups/g/offsets", &json!({"offsets": offsets})).await;
            node.produce_records("t", &[json!({"partition": partition, "value": "v"})]).await;
            let row = node.json("/v1/groups/g/lag").await["partitions"][partition].take();
            assert!(row["lag"] == 1 && row["lag_seconds"].is_u64(), "{row}");
        }
    }
}
