//! A client stays in its cluster, wherever an address leads.

use crate::harness::cli::{code_and_stderr, run_at, run_on_node, stdout_at};
use crate::harness::http::{header, send, values};
use crate::harness::{Cluster, DEADLINE, Options};
use client::{Client, NewTopic, TopicName, WriteOutcome};
use serde_json::{Value, json};

const RECORDS: &str = "/v1/topics/t/partitions/0/records?offset=0";

#[tokio::test(flavor = "multi_thread")]
async fn an_advertised_address_of_another_cluster_is_reported_and_not_used() {
    let other = Cluster::start(Options::with_nodes(1)).await;
    let mut options = Options::with_nodes(1);
    options.flags.push(format!("--advertise-http={}", other.nodes[0].http));
    options.flags.push(format!("--advertise-kafka={}", other.nodes[0].kafka));
    let own = Cluster::start(options).await;
    for cluster in [&own, &other] {
        cluster.http(0).create_topic("t", json!({"partitions": 1})).await;
    }
    other.http(0).produce("t", &["foreign"]).await;
    let server = &own.nodes[0].http;
    let producer = Client::new(&own.http_addresses(), DEADLINE).producer().build().unwrap();
    for value in ["a", "b"] {
        producer.send("t", "key", value).await.unwrap().await.unwrap();
    }
    assert_eq!(values(&other.http(0).json(RECORDS).await), ["foreign"]);
    assert_eq!(stdout_at(server, &["consume", "t", "-e"]).await, "a\nb\n");

    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("bundle.json");
    let doctor = run_on_node(&own, 0, &["doctor", "--bundle", path.to_str().unwrap()]).await;
    let findings: Vec<Value> = serde_json::from_slice(&doctor.stdout).unwrap();
    let count = |what: &str, level: &str| {
        findings.iter().filter(|it| it["what"] == what && it["level"] == level).count()
    };
    assert_eq!((count("addresses", "problem"), count("memory", "unknown")), (2, 1), "{findings:?}");
    let other_id = other.http(0).json("/v1/cluster").await["cluster_id"].take();
    assert!(!std::fs::read_to_string(path).unwrap().contains(other_id.as_str().unwrap()));

    let (code, error) = code_and_stderr(run_at(server, &["bench", "produce"]).await);
    assert!(code != 0 && error.contains("another cluster"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_neither_fails_over_to_another_cluster_nor_follows_its_address_there() {
    let mut own = Cluster::start(Options::with_nodes(1)).await;
    let listed = Cluster::start(Options::with_nodes(1)).await;
    let client = Client::new(&[own.http_addresses(), listed.http_addresses()].concat(), DEADLINE);
    client.topics().await.unwrap();
    own.kill(0);
    std::fs::remove_dir_all(&own.nodes[0].data).unwrap();
    own.start_node(0);
    own.wait_until_healthy().await;

    let error =
        client.create(&TopicName::new("t").unwrap(), &NewTopic::default()).await.unwrap_err();
    assert!(error.to_string().contains("another cluster"), "{error}");
    assert_eq!(error.outcome(), WriteOutcome::NotAppended);
    for cluster in [&own, &listed] {
        assert_eq!(cluster.http(0).json("/v1/topics").await["topics"], json!([]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_serves_only_requests_for_its_own_cluster() {
    let cluster = Cluster::start(Options::with_nodes(1)).await;
    let node = cluster.http(0);
    node.create_topic("t", json!({"partitions": 1})).await;
    let asked = node.get("/v1/topics").header("cluster-id", "*").send().await.unwrap();
    let other = uuid::Uuid::new_v4().to_string();
    for (id, status) in [(header(&asked, "cluster-id"), 200), (other, 421), ("x".to_owned(), 400)] {
        assert_eq!(send(node.get(RECORDS).header("cluster-id", &id)).await.0, status, "{id}");
        for path in [format!("{RECORDS}&cluster_id={id}"), format!("/v1/topics/t?cluster_id={id}")]
        {
            assert_eq!(send(node.get(&path)).await.0, status, "{path}");
        }
    }
}
