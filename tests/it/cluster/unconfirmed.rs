//! A node whose metadata is out of date deletes nothing, passes no guard, and keeps the name of a
//! deleted topic reserved.

use crate::harness::embedded::{Cluster, eventually, stable_leaders};
use crate::harness::http::send;
use futures::future::join_all;
use serde_json::{Value, json};
use testbed::{Fault, Link};

/// Three nodes, of which one that is not the controller can be cut off.
struct Scene {
    cluster: Cluster,
    links: Vec<Link>,
    stale: usize,
    fresh: usize,
}

impl Scene {
    async fn start() -> Self {
        let mut cluster = Cluster::prepare(3, |config| {
            stable_leaders(config);
            config.retention_check = std::time::Duration::from_millis(100);
        });
        let links = cluster.link_peers();
        for node in 0..3 {
            cluster.start_node(node).await;
        }
        cluster.wait_until_ready().await;
        let controller = cluster.client(0).json("/v1/cluster").await["controller"].as_u64();
        let fresh = usize::try_from(controller.unwrap()).unwrap() - 1;
        Self { cluster, links, stale: (fresh + 1) % 3, fresh }
    }

    /// Creates a topic whose only replica is on `node`.
    async fn create(&self, node: usize, topic: &str, config: Value) {
        let (line, body) = self.creation(node, topic, &config);
        self.cluster.client(self.stale).call(&line, &body).await;
    }

    fn creation(&self, node: usize, topic: &str, config: &Value) -> (String, Value) {
        let id = self.cluster.broker(node).cluster().view().cluster_id;
        let config = config.as_object().unwrap().iter();
        let configs: Vec<_> =
            config.map(|(name, value)| json!({ "name": name, "value": value })).collect();
        let replicas = json!([{ "partition_id": 0, "broker_ids": [node + 1] }]);
        let body =
            json!({ "topic_name": topic, "replicas_assignments": replicas, "configs": configs });
        (format!("POST /v3/clusters/{id}/topics"), body)
    }

    async fn write(&self, node: usize, topic: &str) {
        let line = format!("POST /v1/topics/{topic}/partitions/0/records");
        let records = json!({ "records": [{ "key": "k", "value": "v" }] });
        self.cluster.client(node).call(&line, &records).await;
    }

    async fn count(&self, node: usize, topic: &str) -> usize {
        let path = format!("/v1/topics/{topic}/partitions/0/records?offset=earliest");
        self.cluster.client(node).json(&path).await["records"].as_array().unwrap().len()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_retention_nor_compaction_applies_a_setting_that_was_lifted() {
    let scene = Scene::start().await;
    let Scene { cluster, links, stale, fresh } = &scene;
    let expiring = json!({ "retention.ms": "1" });
    let compacted =
        json!({ "cleanup.policy": "compact", "segment.ms": "1", "max.compaction.lag.ms": "1" });
    for (topic, config) in [("expiring", expiring), ("compacted", compacted)] {
        scene.create(*stale, topic, config.clone()).await;
        scene.create(*fresh, &format!("{topic}-control"), config).await;
    }
    links[*stale].set(Fault::Cut);
    for topic in ["expiring", "compacted"] {
        let lifted = json!({ "cleanup.policy": "delete", "retention.ms": "-1" });
        let line = format!("PATCH /v1/topics/{topic}/config?accept_loss=true");
        cluster.client(*fresh).call(&line, &lifted).await;
    }
    // The other node's passes show that the cut-off one has had the time for several.
    for _ in 0..3 {
        for (topic, left) in [("expiring", 0), ("compacted", 1)] {
            let control = format!("{topic}-control");
            for _ in 0..2 {
                scene.write(*stale, topic).await;
                scene.write(*fresh, &control).await;
            }
            let is_cleaned = async || (scene.count(*fresh, &control).await <= left).then_some(());
            eventually("the control is cleaned", is_cleaned).await;
        }
    }
    links[*stale].set(Fault::None);
    for topic in ["expiring", "compacted"] {
        assert_eq!(scene.count(*stale, topic).await, 6, "{topic}");
    }
    scene.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guard_sees_a_queue_that_was_created_before_the_request() {
    let scene = Scene::start().await;
    let Scene { cluster, links, stale, fresh } = &scene;
    scene.create(*fresh, "t", json!({})).await;
    scene.write(*fresh, "t").await;
    cluster
        .client(*stale)
        .call(
            "PUT /v1/groups/g/offsets",
            &json!({ "offsets": [{ "topic": "t", "partition": 0, "offset": 1 }] }),
        )
        .await;
    links[*stale].set(Fault::Cut);
    eventually("the queue is created", async || {
        let creation = cluster.client(*fresh).line("PUT /v1/queues/q", &json!({ "topics": ["t"] }));
        (send(creation).await.0 < 300).then_some(())
    })
    .await;
    let requests = [
        ("DELETE /v1/topics/t", Value::Null),
        ("POST /v1/topics/t/partitions/0/trim", json!({ "offset": 1 })),
        ("PATCH /v1/topics/t/config", json!({ "retention.ms": "1" })),
    ];
    let send_all = || {
        let client = cluster.client(*stale);
        let requests = requests.iter().map(|(line, body)| send(client.line(line, body)));
        join_all(requests.collect::<Vec<_>>())
    };
    let (replies, ()) = tokio::join!(send_all(), async {
        // The requests reach the node while it still lacks the queue.
        cluster.client(*stale).metrics().await;
        links[*stale].set(Fault::None);
    });
    assert!(replies.iter().all(|(status, _)| *status >= 409), "{replies:?}");
    let are_refused =
        async || send_all().await.iter().all(|(status, _)| *status == 409).then_some(());
    eventually("the guard refuses them", are_refused).await;
    assert_eq!(scene.count(*fresh, "t").await, 1);
    scene.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_is_not_reused_while_its_deleted_topic_can_acknowledge_writes() {
    let scene = Scene::start().await;
    let Scene { cluster, links, stale, fresh } = &scene;
    scene.create(*stale, "t", json!({})).await;
    links[*stale].set(Fault::Cut);
    let client = cluster.client(*fresh);
    client.call("DELETE /v1/topics/t?accept_loss=true", &Value::Null).await;
    scene.write(*stale, "t").await;

    let (line, topic) = scene.creation(*fresh, "t", &json!({}));
    let (status, error) = send(client.line(&line, &topic)).await;
    assert!(status >= 500, "the name is reused while the deleted topic accepts writes: {error}");
    links[*stale].set(Fault::None);
    let is_created = async || (send(client.line(&line, &topic)).await.0 < 300).then_some(());
    eventually("the name is released", is_created).await;
    assert_eq!(scene.count(*stale, "t").await, 0);
    scene.cluster.stop().await;
}
