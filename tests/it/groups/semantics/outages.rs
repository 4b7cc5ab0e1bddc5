//! An outage of the coordinator does not count against its members' sessions.

use super::members::{ClassicMember, is_unavailable};
use crate::harness::{Cluster, Options, eventually};
use crate::kafka::Connection;
use protocol::kafka::ErrorCode;
use reqwest::StatusCode;
use serde_json::json;
use std::time::Duration;

const SESSION_MS: u16 = 5000;
const OUTAGE: Duration = Duration::from_secs(6);

/// Pauses the nodes that `nodes_to_pause` selects by the coordinator's index, for longer than the
/// members' sessions.
async fn assert_sessions_survive(nodes: usize, nodes_to_pause: impl Fn(usize) -> Vec<usize>) {
    let options = Options { nodes, ..Options::three("segment") }.with_flag("--coordinators", 1);
    let cluster = Cluster::start(options).await;
    let post = async |node_index: usize, path: &str, body| {
        cluster
            .client
            .post(cluster.url(node_index, path))
            .json(&body)
            .send()
            .await
            .unwrap()
            .status()
    };
    // This member creates the coordinator, which may take longer than a short session.
    assert_eq!(post(0, "/v1/groups/first/members", json!({})).await, StatusCode::CREATED);
    let id = cluster.get(0, "/v1/groups/first").await.unwrap()["coordinator"].as_u64().unwrap();
    let coordinator = usize::try_from(id).unwrap() - 1;

    let connection = Connection::connect(&cluster.nodes[coordinator].kafka).await;
    let mut classic = ClassicMember::new(connection, "classic", &[]);
    classic.request.session_timeout_ms = SESSION_MS.into();
    classic.join().await;
    assert_eq!(classic.sync(&[]).await.error_code, 0);
    let member = json!({"member_id": "m", "delivery": "client", "session_timeout_ms": SESSION_MS});
    assert_eq!(post(coordinator, "/v1/groups/g/members", member).await, StatusCode::CREATED);
    assert_eq!(classic.heartbeat().await, ErrorCode::NONE);

    for node in nodes_to_pause(coordinator) {
        cluster.pause(node).await;
    }
    tokio::time::sleep(OUTAGE).await;
    for node in nodes_to_pause(coordinator) {
        cluster.resume(node);
    }

    let http = eventually("the coordinator serves HTTP members", async || {
        let status = post(coordinator, "/v1/groups/g/members/m/heartbeat", json!({})).await;
        (!status.is_server_error()).then_some(status)
    });
    let kafka = eventually("the coordinator serves classic members", async || {
        // The resumed nodes may have elected another leader.
        for node in &cluster.nodes {
            classic.connection = Connection::connect(&node.kafka).await;
            let code = classic.heartbeat().await;
            if !is_unavailable(code.0) {
                return Some(code);
            }
        }
        None
    });
    assert_eq!(tokio::join!(http, kafka), (StatusCode::OK, ErrorCode::NONE));

    for name in ["g", "classic"] {
        eventually("the silent member expires", async || {
            let group = cluster.get(coordinator, &format!("/v1/groups/{name}")).await?;
            (group["members"] == json!([])).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_survive_a_pause_of_the_coordinator() {
    assert_sessions_survive(1, |coordinator| vec![coordinator]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_survive_the_loss_of_the_quorum() {
    assert_sessions_survive(3, |coordinator| vec![(coordinator + 1) % 3, (coordinator + 2) % 3])
        .await;
}
