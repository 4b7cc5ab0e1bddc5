//! Three brokers in one process form a cluster, and each of them can serve any request.

use crate::harness::broker::{deadline, topic};
use crate::harness::embedded::{Cluster, DEADLINE, eventually};
use protocol::batch::{Compression, Record, RecordBatch};
use protocol::{ErrorKind, PartitionId};
use raft::{Acks, Offset};
use reqwest::{Method, StatusCode};
use server::Server;
use server_admin::BLOCKING_AGE_MS;
use server_broker::{
    Created, Durability, Fetch, FetchFrom, Fetched, Freshness, NewTopic, Produce, Produced,
};
use server_core::config::{Config, Engine};
use server_core::error::Error;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

const P0: PartitionId = PartitionId(0);

async fn start_three_nodes(engine: Engine) -> Cluster {
    Cluster::start_with(3, |config| config.engine = engine).await
}

fn new_topic(name: &str, partitions: u32, factor: u32) -> NewTopic {
    NewTopic {
        name: topic(name),
        partitions: Some(partitions),
        replication_factor: Some(factor),
        config: BTreeMap::new(),
        validate_only: false,
    }
}

fn timestamped_batch(values: &[&str]) -> RecordBatch {
    let records: Vec<Record> = (1000..)
        .zip(values)
        .map(|(timestamp, value)| Record {
            timestamp,
            value: Some(value.as_bytes().to_vec().into()),
            ..Record::default()
        })
        .collect();
    RecordBatch::build(&records, Compression::None)
}

fn quorum_produce(name: &str, partition: PartitionId, values: &[&str]) -> Produce {
    Produce {
        topic: topic(name),
        partition,
        batch: timestamped_batch(values),
        acks: Acks::Quorum,
        expected_end: None,
        deadline: deadline(),
    }
}

fn linearizable_fetch(name: &str, partition: PartitionId, from: FetchFrom) -> Fetch {
    Fetch {
        topic: topic(name),
        partition,
        from,
        bytes_max: 1 << 20,
        bytes_min: 0,
        wait: Duration::ZERO,
        freshness: Freshness::Linearizable,
    }
}

fn fetched_values(fetched: &Fetched) -> Vec<String> {
    let text = |record: Record| String::from_utf8(record.value.unwrap().to_vec()).unwrap();
    let records = fetched.batches.iter().flat_map(|batch| batch.records(1 << 20).unwrap());
    records.map(text).collect()
}

fn error_kind<T: std::fmt::Debug>(result: Result<T, Error>) -> ErrorKind {
    result.unwrap_err().kind
}

#[tokio::test(flavor = "multi_thread")]
async fn any_broker_creates_produces_and_fetches() {
    for engine in [Engine::Segment, Engine::Sled] {
        let cluster = start_three_nodes(engine).await;
        let created = cluster
            .broker(1)
            .cluster()
            .create_topic(new_topic("t", 6, 3), deadline())
            .await
            .unwrap();
        assert!(matches!(&created, Created::New(summary) if summary.partitions == 6));
        for (index, broker) in cluster.running().enumerate() {
            let Produced { base_offset, durability, .. } =
                broker.replicas().produce(quorum_produce("t", P0, &["a", "b"])).await.unwrap();
            assert_eq!(base_offset, 2 * index as u64);
            assert_eq!(durability, Durability::QuorumFsync);
        }
        for broker in cluster.running() {
            let fetched = broker
                .replicas()
                .fetch(linearizable_fetch("t", P0, FetchFrom::Earliest))
                .await
                .unwrap();
            assert_eq!(fetched_values(&fetched), ["a", "b", "a", "b", "a", "b"]);
            assert_eq!((fetched.tail.log_start, fetched.tail.high_watermark), (0, 6));
        }
        let view = cluster.broker(2).census().describe(&topic("t")).await.unwrap();
        let mut leaders: Vec<u64> =
            view.partitions.iter().filter_map(|partition| partition.leader).collect();
        leaders.sort_unstable();
        assert_eq!(leaders, [1, 1, 2, 2, 3, 3], "the preferred replicas lead");
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_topic_is_visible_on_all_brokers_when_create_returns() {
    let cluster = Cluster::start(3).await;
    for round in 0..5 {
        let name = format!("t{round}");
        let node = round % 3;
        cluster
            .broker(node)
            .cluster()
            .create_topic(new_topic(&name, 3, 1), deadline())
            .await
            .unwrap();
        for broker in cluster.running() {
            broker.cluster().topic(&topic(&name)).unwrap();
            for partition in 0..3 {
                let produce = Produce {
                    deadline: deadline(),
                    ..quorum_produce(&name, PartitionId(partition), &["x"])
                };
                broker.replicas().produce(produce).await.unwrap();
            }
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_create_returns_the_same_topic_or_a_conflict() {
    let cluster = Cluster::start(3).await;
    let broker = cluster.broker(0);
    let Created::New(first) =
        broker.cluster().create_topic(new_topic("t", 2, 3), deadline()).await.unwrap()
    else {
        panic!("the topic already existed")
    };
    let repeated =
        cluster.broker(1).cluster().create_topic(new_topic("t", 2, 3), deadline()).await.unwrap();
    assert_eq!(repeated, Created::Existed(first));
    let conflicting = broker.cluster().create_topic(new_topic("t", 3, 3), deadline()).await;
    assert_eq!(error_kind(conflicting), ErrorKind::TopicExists);
    let bad_count = ErrorKind::InvalidSettings;
    let bad_factor = ErrorKind::InvalidReplicationFactor;
    for (partitions, replicas, expected) in
        [(0, 3, bad_count), (4001, 3, bad_count), (1, 2, bad_factor), (1, 5, bad_factor)]
    {
        let bad = new_topic("bad", partitions, replicas);
        let bad = broker.cluster().create_topic(bad, deadline()).await;
        assert_eq!(error_kind(bad), expected, "{partitions} {replicas}");
    }
    let dry_run = NewTopic { validate_only: true, ..new_topic("only-checked", 1, 3) };
    broker.cluster().create_topic(dry_run, deadline()).await.unwrap();
    assert_eq!(error_kind(broker.cluster().topic(&topic("only-checked"))), ErrorKind::UnknownTopic);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_created_while_a_node_is_starting_has_all_its_replicas() {
    let mut cluster = Cluster::prepare(3, |_| {});
    cluster.start_node(0).await;
    cluster.start_node(1).await;
    let broker = cluster.broker(0).clone();
    let created = eventually("the topic is created", async || {
        let request = NewTopic { replication_factor: None, ..new_topic("t", 1, 3) };
        broker.cluster().create_topic(request, deadline()).await.ok()
    });
    let (created, ()) = tokio::join!(created, cluster.start_node(2));
    let (Created::New(topic) | Created::Existed(topic)) = created;
    assert_eq!(topic.replication_factor, 3, "the default includes the starting node");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_starts_at_the_requested_position() {
    let cluster = Cluster::start(3).await;
    let broker = cluster.broker(0);
    broker.cluster().create_topic(new_topic("t", 1, 3), deadline()).await.unwrap();
    for values in [["a", "b"], ["c", "d"]] {
        broker.replicas().produce(quorum_produce("t", P0, &values)).await.unwrap();
    }
    for (start, expected) in [
        (FetchFrom::Earliest, 0),
        (FetchFrom::Offset(3), 3),
        (FetchFrom::Latest, 4),
        (FetchFrom::Last(1), 3),
        (FetchFrom::Last(100), 0),
        (FetchFrom::Timestamp(0), 0),
        (FetchFrom::Timestamp(1001), 1),
        (FetchFrom::Timestamp(9999), 4),
    ] {
        let fetched = broker.replicas().fetch(linearizable_fetch("t", P0, start)).await.unwrap();
        assert_eq!(fetched.from, expected, "{start:?}");
    }
    let error = broker
        .replicas()
        .fetch(linearizable_fetch("t", P0, FetchFrom::Offset(5)))
        .await
        .unwrap_err();
    assert_eq!((error.kind, error.range), (ErrorKind::OffsetOutOfRange, Some((0, 4))));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_poll_returns_with_the_first_record() {
    let cluster = Cluster::start(3).await;
    cluster.broker(0).cluster().create_topic(new_topic("t", 1, 3), deadline()).await.unwrap();
    for node in 0..3 {
        let poll = Fetch {
            // The wait exceeds the test's deadline, so only a new record can end the poll.
            wait: 2 * DEADLINE,
            bytes_min: 1,
            ..linearizable_fetch("t", P0, FetchFrom::Offset(node as u64))
        };
        let broker = cluster.broker(node).clone();
        let polled = async {
            timeout(DEADLINE, broker.replicas().fetch(poll)).await.expect("a record ends the poll")
        };
        let produced =
            async { cluster.broker(0).replicas().produce(quorum_produce("t", P0, &["x"])).await };
        let (polled, produced) = tokio::join!(polled, produced);
        assert_eq!(fetched_values(&polled.unwrap()), ["x"]);
        assert_eq!(produced.unwrap().base_offset, node as u64);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_conditional_append_reports_the_end_offset() {
    let cluster = Cluster::start(3).await;
    let broker = cluster.broker(0);
    broker.cluster().create_topic(new_topic("t", 1, 3), deadline()).await.unwrap();
    let append_at =
        |end| Produce { expected_end: Some(Offset::new(end)), ..quorum_produce("t", P0, &["x"]) };
    broker.replicas().produce(append_at(0)).await.unwrap();
    for broker in cluster.running() {
        let error = broker.replicas().produce(append_at(0)).await.unwrap_err();
        assert_eq!((error.kind, error.range), (ErrorKind::EndMoved, Some((0, 1))));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_over_the_topic_limit_is_rejected_until_the_limit_is_raised() {
    let cluster = Cluster::start(3).await;
    let mut small = new_topic("t", 1, 3);
    small.config.insert("max.message.bytes".into(), "1024".into());
    cluster.broker(0).cluster().create_topic(small, deadline()).await.unwrap();
    let large = "x".repeat(2000);
    for broker in cluster.running() {
        let rejected = broker.replicas().produce(quorum_produce("t", P0, &[&large])).await;
        assert_eq!(error_kind(rejected), ErrorKind::RecordTooLarge);
    }
    let raise = BTreeMap::from([("max.message.bytes".to_owned(), None)]);
    cluster.broker(2).cluster().alter_topic(&topic("t"), raise, deadline()).await.unwrap();
    for broker in cluster.running() {
        broker.replicas().produce(quorum_produce("t", P0, &[&large])).await.unwrap();
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_are_added_and_spread() {
    let cluster = Cluster::start(3).await;
    let broker = cluster.broker(1);
    broker.cluster().create_topic(new_topic("t", 1, 3), deadline()).await.unwrap();
    let expanded = broker.cluster().add_partitions(&topic("t"), 6, deadline()).await.unwrap();
    assert_eq!(expanded.partitions, 6);
    let view = broker.census().describe(&topic("t")).await.unwrap();
    let mut preferred: Vec<u64> = view.partitions.iter().map(|p| p.replicas[0]).collect();
    preferred.sort_unstable();
    assert_eq!(preferred, [1, 1, 2, 2, 3, 3]);
    broker.replicas().produce(quorum_produce("t", PartitionId(5), &["x"])).await.unwrap();
    let shrink_result = broker.cluster().add_partitions(&topic("t"), 3, deadline()).await;
    assert_eq!(error_kind(shrink_result), ErrorKind::InvalidSettings);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_deletion_also_reaches_a_node_that_was_down() {
    let mut cluster = Cluster::start(3).await;
    cluster.broker(0).cluster().create_topic(new_topic("t", 2, 3), deadline()).await.unwrap();
    cluster.broker(0).replicas().produce(quorum_produce("t", P0, &["x"])).await.unwrap();
    cluster.stop_node(2).await;
    cluster.broker(0).cluster().delete_topic(&topic("t"), deadline()).await.unwrap();
    for broker in cluster.running() {
        assert_eq!(
            error_kind(broker.replicas().produce(quorum_produce("t", P0, &["x"])).await),
            ErrorKind::UnknownTopic
        );
    }
    cluster.start_node(2).await;
    let restarted = cluster.broker(2);
    eventually("the topic is gone", async || {
        restarted.cluster().topic(&topic("t")).is_err().then_some(())
    })
    .await;
    let segments = cluster.configs[2].data.join("segments");
    eventually("the topic's files are deleted", async || {
        let remaining =
            std::fs::read_dir(&segments).unwrap().flatten().map(|entry| entry.file_name());
        (!remaining.into_iter().any(|name| name == "1" || name == "2")).then_some(())
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_leader_fails_over_and_regains_leadership_after_restart() {
    let mut cluster = Cluster::start(3).await;
    cluster.broker(0).cluster().create_topic(new_topic("t", 3, 3), deadline()).await.unwrap();
    cluster.stop_node(0).await;
    for partition in 0..3 {
        for node in [1, 2] {
            cluster
                .broker(node)
                .replicas()
                .produce(quorum_produce("t", PartitionId(partition), &["x"]))
                .await
                .unwrap();
        }
    }
    let health = cluster.broker(1).health().health_report(BLOCKING_AGE_MS).await;
    assert!(!health.healthy);
    assert_eq!(health.nodes_down, [1]);
    cluster.start_node(0).await;
    cluster.wait_until_ready().await;
    eventually("leadership returns to the preferred replicas", async || {
        let view = cluster.broker(1).census().describe(&topic("t")).await.ok()?;
        view.partitions.iter().all(|p| p.leader == p.replicas.first().copied()).then_some(())
    })
    .await;
    eventually("healthy", async || {
        cluster.broker(0).health().health_report(BLOCKING_AGE_MS).await.healthy.then_some(())
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_restarts_without_its_initial_member_list() {
    let mut cluster = Cluster::start(3).await;
    cluster.broker(0).cluster().create_topic(new_topic("t", 3, 3), deadline()).await.unwrap();
    cluster.broker(0).replicas().produce(quorum_produce("t", P0, &["kept"])).await.unwrap();
    let id = cluster.broker(0).cluster().view().cluster_id;
    for node in 0..3 {
        cluster.stop_node(node).await;
        cluster.configs[node].initial.clear();
    }
    for node in 0..3 {
        cluster.start_node(node).await;
    }
    cluster.wait_until_ready().await;
    for broker in cluster.running() {
        assert_eq!(broker.cluster().view().cluster_id, id);
        let fetched = broker
            .replicas()
            .fetch(linearizable_fetch("t", P0, FetchFrom::Earliest))
            .await
            .unwrap();
        assert_eq!(fetched_values(&fetched), ["kept"]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_grows_to_three_and_then_survives_losing_one() {
    let mut cluster = Cluster::prepare(3, |_| {});
    let seed = cluster.configs[0].peer.clone();
    cluster.configs[0].initial.clear();
    for node in 1..3 {
        cluster.configs[node].initial.clear();
        cluster.configs[node].join = vec![seed.clone()];
    }
    for node in 0..3 {
        cluster.start_node(node).await;
    }
    cluster.wait_until_ready().await;
    cluster.broker(2).cluster().create_topic(new_topic("t", 3, 3), deadline()).await.unwrap();
    cluster.broker(1).replicas().produce(quorum_produce("t", P0, &["x"])).await.unwrap();
    // The cluster can survive the loss of a node only once all three are metadata voters.
    eventually("healthy", async || {
        cluster.broker(1).health().health_report(BLOCKING_AGE_MS).await.healthy.then_some(())
    })
    .await;
    cluster.stop_node(0).await;
    cluster.broker(1).cluster().create_topic(new_topic("u", 1, 1), deadline()).await.unwrap();
    cluster.broker(2).replicas().produce(quorum_produce("t", P0, &["y"])).await.unwrap();
    let fetched = cluster
        .broker(1)
        .replicas()
        .fetch(linearizable_fetch("t", P0, FetchFrom::Earliest))
        .await
        .unwrap();
    assert_eq!(fetched_values(&fetched), ["x", "y"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_unhealthy_until_all_initial_members_register() {
    let mut cluster = Cluster::prepare(3, |_| {});
    for node in 0..2 {
        cluster.start_node(node).await;
    }
    for node in 0..2 {
        eventually("two brokers have registered", async || {
            (cluster.broker(node).cluster().view().brokers.len() == 2).then_some(())
        })
        .await;
        let health = cluster.broker(node).health().health_report(BLOCKING_AGE_MS).await;
        assert!(!health.healthy);
        let missing = "node 3 has not registered yet";
        assert!(health.reasons.iter().any(|reason| reason == missing), "{:?}", health.reasons);
    }
    cluster.start_node(2).await;
    cluster.wait_until_ready().await;
    for broker in cluster.running() {
        eventually("healthy", async || {
            broker.health().health_report(BLOCKING_AGE_MS).await.healthy.then_some(())
        })
        .await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_node_reports_health_only_with_current_metadata() {
    let mut cluster = Cluster::start(1).await;
    for _ in 0..10 {
        cluster.stop_node(0).await;
        cluster.start_node(0).await;
        let health = cluster.broker(0).health();
        // A pause between the polls would usually miss the time before the node has caught up.
        let healthy = async {
            while !health.replication_health().await.healthy {
                tokio::task::yield_now().await;
            }
        };
        timeout(DEADLINE, healthy).await.expect("the node becomes healthy");
        cluster.broker(0).cluster().check_caught_up().unwrap();
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_wiped_disk_cannot_rejoin_under_its_old_id() {
    let mut cluster = Cluster::start(3).await;
    cluster.stop_node(2).await;
    std::fs::remove_dir_all(&cluster.configs[2].data).unwrap();
    cluster.start_node(2).await;
    let wiped = cluster.servers[2].as_ref().unwrap();
    let reason = timeout(DEADLINE, wiped.failure()).await.unwrap().why;
    assert!(reason.contains("node 3") && reason.contains("disk"), "{reason}");
    // The other nodes keep working, and neither has accepted the wiped node as the original node 3.
    cluster.broker(0).cluster().create_topic(new_topic("t", 1, 1), deadline()).await.unwrap();
    assert_eq!(cluster.broker(1).health().health_report(BLOCKING_AGE_MS).await.broken, [""; 0]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_serves_one_node_only() {
    let mut cluster = Cluster::start(1).await;
    cluster.stop_node(0).await;
    let other = Config { node_id: 9, initial: Vec::new(), ..cluster.configs[0].clone() };
    let Err(error) = Server::start(other).await else { panic!("node 9 started") };
    let error = error.to_string();
    assert!(error.contains("node 1") && error.contains("node 9"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn trimmed_records_are_out_of_range() {
    let cluster = Cluster::start(3).await;
    cluster.broker(0).cluster().create_topic(new_topic("t", 1, 3), deadline()).await.unwrap();
    cluster.broker(0).replicas().produce(quorum_produce("t", P0, &["a", "b", "c"])).await.unwrap();
    for broker in cluster.running() {
        let tail = broker.replicas().trim(&topic("t"), P0, 2, deadline()).await.unwrap();
        assert_eq!((tail.log_start, tail.high_watermark), (2, 3));
        let error = broker
            .replicas()
            .fetch(linearizable_fetch("t", P0, FetchFrom::Offset(1)))
            .await
            .unwrap_err();
        assert_eq!((error.kind, error.range), (ErrorKind::OffsetOutOfRange, Some((2, 3))));
    }
    // Look up timestamps in a batch whose first two records are trimmed.
    for (timestamp, expected) in [(0, 2), (1001, 2), (1002, 2), (1003, 3)] {
        let start = FetchFrom::Timestamp(timestamp);
        let fetched =
            cluster.broker(0).replicas().fetch(linearizable_fetch("t", P0, start)).await.unwrap();
        assert_eq!(fetched.from, expected, "the first remaining record at or after {timestamp}");
    }
    // Look up timestamps in a batch that is fully trimmed but still on disk.
    cluster.broker(0).replicas().produce(quorum_produce("t", P0, &["d"])).await.unwrap();
    cluster.broker(0).replicas().trim(&topic("t"), P0, 3, deadline()).await.unwrap();
    for timestamp in [0, 1000] {
        let start = FetchFrom::Timestamp(timestamp);
        let fetched =
            cluster.broker(0).replicas().fetch(linearizable_fetch("t", P0, start)).await.unwrap();
        assert_eq!(
            (fetched.from, fetched_values(&fetched)),
            (3, vec!["d".to_owned()]),
            "{timestamp}"
        );
    }
    let out_of_range = cluster.broker(0).replicas().trim(&topic("t"), P0, 9, deadline()).await;
    assert_eq!(error_kind(out_of_range), ErrorKind::OffsetOutOfRange);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_to_a_permanently_removed_broker_is_rerouted() {
    let cluster = Cluster::start(4).await;
    let remaining = cluster.client(0);
    let removed = cluster.client(3);
    let settings = serde_json::json!({ "partitions": 1, "replication_factor": 3 });
    remaining.create_topic("t", settings).await;
    let leaving = serde_json::json!({ "state": "leaving" });
    let response =
        remaining.request(Method::PATCH, "/v1/brokers/4").json(&leaving).send().await.unwrap();
    assert!(response.status().is_success(), "{}", response.text().await.unwrap());
    eventually("broker 4 is removed", async || {
        let brokers = remaining.json("/v1/brokers").await;
        let is_listed = brokers["brokers"].as_array()?.iter().any(|broker| broker["id"] == 4);
        (!is_listed).then_some(())
    })
    .await;
    // A removed broker normally exits. This one keeps running, like a broker that has not yet
    // learned of its removal.
    let rejected = removed.produce("t", &["a"]).await;
    assert_eq!(rejected.status(), StatusCode::SERVICE_UNAVAILABLE);
    let error: serde_json::Value = rejected.json().await.unwrap();
    let actual = (&error["retriable"], &error["outcome"]);
    assert_eq!(actual, (&true.into(), &"not_appended".into()), "{error}");
    cluster.stop().await;
}
