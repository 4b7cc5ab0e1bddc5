//! An upgrade by rolling restart. The newer version is simulated by this binary with a higher feature level.

use crate::cluster::moves::{done, nodes};
use crate::harness::load::Load;
use crate::harness::{Cluster, eventually};
use serde_json::{Value, json};

const EARLIER: &str = "2";
const LATER: &str = "3";

/// Restarts a node with another version, following `docs/operate/upgrades.md`: drain it, then wait until it is safe to stop.
async fn restart(cluster: &mut Cluster, at: usize, version: &str) {
    let (id, other) = (cluster.nodes[at].id.to_string(), (at + 1) % cluster.nodes.len());
    done(cluster, other, &["broker", "drain", &id, "--wait"]).await;
    done(cluster, other, &["cluster", "safe-to-stop", &id, "--wait", "--timeout", "3m"]).await;
    cluster.terminate(at).await;
    let mut command = cluster.command(at);
    command.args(["--feature-level", version]);
    cluster.start_node_as(at, command);
    cluster.until_healthy().await;
    done(cluster, other, &["broker", "undrain", &id]).await;
}

async fn finalize(cluster: &Cluster) -> (u16, Value) {
    let answer = cluster.client.post(cluster.url(0, "/v1/cluster/finalize")).send().await.unwrap();
    (answer.status().as_u16(), answer.json().await.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_upgraded_under_load_and_refuses_older_versions_afterwards() {
    let mut cluster = Cluster::start(nodes(5)).await;
    cluster.create_topic("t", 2, json!({})).await;
    let load = Load::start(&cluster, "t", 2);
    // Until the upgrade is finalized, a node can be downgraded.
    for (at, version) in [(2, LATER), (0, LATER), (2, EARLIER), (1, LATER), (3, LATER), (4, LATER)]
    {
        restart(&mut cluster, at, version).await;
        load.until_more(20).await;
    }
    let (status, refused) = finalize(&cluster).await;
    assert_eq!(status, 409, "{refused}");
    let why = refused["message"].as_str().unwrap();
    assert!(why.contains("broker 3") && why.contains("upgrade them first"), "{why}");

    restart(&mut cluster, 2, LATER).await;
    let (status, view) = finalize(&cluster).await;
    assert_eq!((status, &view["feature_level"]), (200, &json!(3)), "{view}");
    let ledger = load.stop().await;
    assert_eq!(ledger.unknown(), 0, "each write has a definite outcome");
    for partition in 0..2 {
        ledger.check(partition, &cluster.read_all(1, "t", partition).await);
    }

    cluster.terminate(2).await;
    cluster.start_node(2);
    let status = cluster.until_ended(2).await;
    assert!(!status.success(), "{status}");
    let log = cluster.log_text(2);
    assert!(log.contains("feature level 3") && log.contains("install version"), "{log}");
    eventually("the other nodes still serve", async || cluster.get(0, "/v1/topics/t").await).await;
}
