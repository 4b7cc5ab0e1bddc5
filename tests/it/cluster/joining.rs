//! A node that has not joined its cluster yet.

use crate::harness::{Cluster, Options, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn a_joining_node_never_lists_no_brokers() {
    let mut cluster = Cluster::prepare(Options::with_nodes(1));
    // The first node is not started yet, so this one cannot join.
    cluster.join();
    let url = cluster.url(1, "/v1/brokers");
    let response =
        eventually("the node responds", async || cluster.client.get(&url).send().await.ok()).await;
    assert_eq!(response.status(), 503);

    cluster.start_node(0);
    eventually("the node lists both brokers", async || {
        let count = cluster.get(1, "/v1/brokers").await?["brokers"].as_array()?.len();
        assert_ne!(count, 0);
        (count == 2).then_some(())
    })
    .await;
}
