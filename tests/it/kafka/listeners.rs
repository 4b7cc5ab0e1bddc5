//! Clients keep working at every step of a rolling restart that changes the listeners.

use super::{Connection, PRODUCE, produce_request};
use crate::harness::cli::ottla_json;
use crate::harness::{Cluster, Options, eventually, free_addresses};
use protocol::kafka as api;
use serde_json::json;

/// Restarts a node as an orchestrator does, with `listeners` as its `--kafka`.
async fn restart(cluster: &mut Cluster, node: usize, listeners: String) {
    let id = cluster.nodes[node].id.to_string();
    ottla_json(cluster, node, &["cluster", "safe-to-stop", &id, "--wait", "--timeout", "3m"]).await;
    cluster.terminate(node).await;
    cluster.nodes[node].kafka = listeners;
    cluster.start_node(node);
    eventually("the node is ready", async || cluster.get(node, "/readyz/caught-up").await).await;
}

async fn metadata(address: &str) -> (Vec<String>, Vec<api::metadata::ResponseTopic>) {
    let request = api::metadata::Request { topics: None, ..Default::default() };
    let response = Connection::connect(address).await.call(9, &request).await;
    let brokers = response.brokers.iter().map(|it| format!("{}:{}", it.host, it.port));
    (brokers.collect(), response.topics)
}

/// Checks that a client of any address finds exactly these brokers, and can write everywhere.
async fn assert_clients_work(addresses: &[String]) {
    let address_of = |id: i32| addresses.get(usize::try_from(id - 1).ok()?);
    for bootstrap in addresses {
        eventually("a producer reaches every leader", async || {
            let (brokers, topics) = metadata(bootstrap).await;
            assert!(brokers.iter().all(|it| addresses.contains(it)), "{bootstrap}: {brokers:?}");
            for partition in &topics.first()?.partitions {
                assert_ne!(partition.error_code, api::ErrorCode::LISTENER_NOT_FOUND.0);
                let mut request = produce_request("t", &["a"]);
                request.topic_data[0].partition_data[0].index = partition.partition_index;
                let mut leader = Connection::connect(address_of(partition.leader_id)?).await;
                let response = leader.call(PRODUCE, &request).await;
                (response.responses[0].partition_responses[0].error_code == 0).then_some(())?;
            }
            (brokers == addresses).then_some(())
        })
        .await;
        let find = api::find_coordinator::Request { key: "g".to_owned(), ..Default::default() };
        let found = eventually("a consumer finds its coordinator", async || {
            let found = Connection::connect(bootstrap).await.call(3, &find).await;
            (found.error_code == 0).then_some(found)
        })
        .await;
        assert_eq!(address_of(found.node_id), Some(&format!("{}:{}", found.host, found.port)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn naming_the_listener_and_adding_another_interrupts_no_client() {
    let mut cluster = Cluster::start(Options::with_nodes(3)).await;
    cluster.create_topic("t", 3, json!({})).await;
    let inside: Vec<String> = cluster.nodes.iter().map(|node| node.kafka.clone()).collect();
    let outside = free_addresses(3);
    let listeners = |node: usize| format!("external={},internal={}", outside[node], inside[node]);

    restart(&mut cluster, 0, listeners(0)).await;
    assert_clients_work(&inside).await;
    assert_eq!(metadata(&outside[0]).await.0, outside[..1]);
    let view = cluster.get(0, "/v1/cluster").await.unwrap();
    assert_eq!(view["brokers"][0]["kafka"], json!({"external": outside[0], "internal": inside[0]}));
    let missing = r#"the Kafka listener "external" is missing on brokers 2, 3"#;
    eventually("health and the log name the incomplete listener", async || {
        let health = cluster.get(1, "/v1/cluster/health").await?;
        let problem =
            health["problems"].as_array()?.iter().find(|problem| problem["kind"] == "settings")?;
        let is_reported = problem["message"].as_str()?.starts_with(missing);
        (is_reported && cluster.log_text(0).contains(missing)).then_some(())
    })
    .await;

    for node in [1, 2] {
        restart(&mut cluster, node, listeners(node)).await;
        assert_clients_work(&inside).await;
    }
    cluster.wait_until_healthy().await;
    assert_clients_work(&outside).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_listener_can_be_renamed_and_removed() {
    let mut cluster = Cluster::prepare(Options::with_nodes(3));
    let (inside, outside) = (free_addresses(3), free_addresses(3));
    for (node, (inside, outside)) in inside.iter().zip(&outside).enumerate() {
        cluster.nodes[node].kafka = format!("in={inside},out={outside}");
        cluster.start_node(node);
    }
    cluster.wait_until_healthy().await;
    cluster.create_topic("t", 3, json!({})).await;
    eventually("every broker has registered its listeners", async || {
        for address in &outside {
            (metadata(address).await.0 == outside).then_some(())?;
        }
        Some(())
    })
    .await;

    restart(&mut cluster, 0, format!("in={},public={}", inside[0], outside[0])).await;
    assert_clients_work(&outside).await;
    cluster.wait_until_healthy().await;

    restart(&mut cluster, 0, format!("in={}", inside[0])).await;
    assert_clients_work(&inside).await;
    eventually("clients of the removed listener get no substitute", async || {
        (metadata(&outside[1]).await.0 == outside[1..]).then_some(())
    })
    .await;
}
