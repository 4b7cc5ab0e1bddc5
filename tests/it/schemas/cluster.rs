//! The registry on several nodes. The fault harness has a workload for it as well.

use super::{ORDER, assert_ids_skip, register, variant};
use crate::copies::site::Site;
use crate::harness::eventually;
use crate::harness::http::send;
use crate::tiering::files_in;
use futures::future::join_all;
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::FileExt;

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_agree_on_ids_and_serve_known_ones_without_a_quorum() {
    let mut site = Site::start(3, &[]).await;
    let cluster = &site.cluster;
    let register_through = async |number: usize| {
        let url = cluster.url(number % 3, "/subjects/s/versions");
        let body = json!({"schema": variant(number)});
        let id = eventually("the schema is registered", async || {
            send(cluster.client.post(&url).json(&body)).await.1["id"].as_u64()
        })
        .await;
        for node in 0..3 {
            let url = cluster.url(node, &format!("/schemas/ids/{id}"));
            let response = eventually("the node answers", async || {
                Some(send(cluster.client.get(&url)).await).filter(|(status, _)| *status < 500)
            });
            assert_eq!(response.await, (200, body.clone()));
        }
        id
    };
    let mut ids = join_all((0..12).map(register_through)).await;
    ids.sort_unstable();
    assert_eq!(ids, (1..=12).collect::<Vec<_>>());
    for query in ["", "?permanent=true"] {
        site.send(&format!("DELETE /subjects/s/versions/12{query}"), Value::Null).await;
    }

    site.cluster.kill(1);
    site.cluster.kill(2);
    let status = async |id: u32| {
        send(site.cluster.client.get(site.cluster.url(0, &format!("/schemas/ids/{id}")))).await.0
    };
    assert_eq!(tokio::join!(status(1), status(99)), (200, 503));

    site.cluster.kill(0);
    site.cluster.start_node(1);
    site.cluster.start_node(2);
    assert_eq!(register(&site, "s", ORDER).await, 13);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_that_a_recovery_has_lost_is_not_assigned_again() {
    let mut site = Site::start(3, &[]).await;
    assert_eq!(register(&site, "kept", &variant(1)).await, 1);
    site.cluster.wait_until_in_sync("_schemas").await;
    site.cluster.kill(0);
    assert_eq!(register(&site, "lost", &variant(2)).await, 2);
    site.recover().await;
    assert_ids_skip(&site, 1).await;
    assert_eq!(register(&site, "kept", &variant(1)).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_that_the_metadata_has_lost_does_not_begin_at_the_same_id() {
    let mut site = Site::start(3, &[]).await;
    site.cluster.wait_until_healthy().await;
    site.cluster.kill(0);
    assert_eq!(register(&site, "lost", ORDER).await, 1);
    site.recover().await;
    assert_ids_skip(&site, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_forgets_a_discarded_schema_and_skips_its_id() {
    const LOST: &str = "discarded-subject";
    let mut site = Site::start(1, &[]).await;
    register(&site, "kept", &variant(1)).await;
    register(&site, LOST, &variant(2)).await;
    // After a clean stop, the journal has no copy of the record.
    site.cluster.terminate(0).await;
    site.cluster.start_node(0);
    assert_eq!(site.get("/subjects").await, json!([LOST, "kept"]));
    for path in files_in(&site.cluster.nodes[0].data.join("segments")) {
        let bytes = fs::read(&path).unwrap_or_default();
        if let Some(at) = bytes.windows(LOST.len()).position(|window| window == LOST.as_bytes()) {
            let file = fs::File::options().write(true).open(&path).unwrap();
            file.write_all_at(b"X", u64::try_from(at).unwrap()).unwrap();
        }
    }
    site.run_ok("topic discard _schemas -p 0 --offset 1 --yes").await;
    assert_eq!(site.get("/subjects").await, json!(["kept"]));
    assert_ids_skip(&site, 1).await;
}
