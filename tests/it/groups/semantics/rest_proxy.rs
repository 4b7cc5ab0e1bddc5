//! Negative numeric parameters of REST Proxy v2 select the default.

use crate::harness::broker::{create_topic, produce, topic_partition};
use crate::harness::embedded::{Cluster, eventually};
use reqwest::Method;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn negative_parameters_select_the_default() {
    let cluster = Cluster::start_with(1, |config| config.coordinators = 1).await;
    create_topic(cluster.broker(0), "t", 1).await;
    // Both batches fit into a response of the default size. The smallest size would return only
    // one.
    produce(cluster.broker(0), &topic_partition("t", 0), &["a"]).await;
    produce(cluster.broker(0), &topic_partition("t", 0), &["b"]).await;
    let client = cluster.client(0);
    let instance = json!({
        "name": "c", "auto.offset.reset": "earliest", "consumer.request.timeout.ms": -1, "fetch.min.bytes": "-2",
    });
    let topics = json!({"topics": ["t"]});
    for (path, body) in
        [("/consumers/g", instance), ("/consumers/g/instances/c/subscription", topics)]
    {
        client
            .request(Method::POST, path)
            .json(&body)
            .send()
            .await
            .unwrap()
            .error_for_status()
            .unwrap();
    }
    for path in ["/consumers/g/instances/c/records", "/topics/t/partitions/0/records"] {
        let count = eventually("records are delivered", async || {
            let records = client.json(&format!("{path}?timeout=-1&max_bytes=-1")).await;
            Some(records.as_array()?.len()).filter(|count| *count > 0)
        });
        assert_eq!(count.await, 2, "{path}");
    }
    cluster.stop().await;
}
