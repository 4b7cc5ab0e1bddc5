//! The current build opens data directories written by earlier releases without losing anything.

use super::contents::{self, PASSWORD, append, idempotent_requests};
use super::deployment::{Binary, Deployment, Layout};
use super::{level_eight, level_five, level_seven, level_six, unfinished};
use crate::harness::records::now_ms;
use crate::harness::{eventually, http};
use protocol::levels::{FEATURE_LEVEL, FLOOR_LEVEL};
use reqwest::Method;
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

/// A release and what its fixtures hold.
struct Release {
    name: &'static str,
    feature_level: u32,
    topics: usize,
}

/// Defines one test for each stored cluster of a release.
macro_rules! release {
    ($module:ident, $release:expr) => {
        mod $module {
            use super::Release;
            release!(@ $release; one_segment_node 0, three_killed_segment_nodes 1, one_sled_node 2, three_killed_sled_nodes 3);
        }
    };
    (@ $release:expr; $($name:ident $layout:literal),*) => {
        $(#[tokio::test(flavor = "multi_thread")]
        async fn $name() {
            super::assert_opens_without_loss($release, super::Layout::ALL[$layout]).await;
        })*
    };
}

release!(written_by_86fdaec, Release { name: "86fdaec", feature_level: 1, topics: 4 });
release!(written_by_b5cbde0, Release { name: "b5cbde0", feature_level: 1, topics: 4 });
release!(written_by_0ca5845a, Release { name: "0ca5845a", feature_level: 3, topics: 7 });
release!(written_by_e3ae931c, Release { name: "e3ae931c", feature_level: 5, topics: 12 });
release!(written_by_1acc75d7, Release { name: "1acc75d7", feature_level: 6, topics: 14 });
release!(written_by_5a6de9b2, Release { name: "5a6de9b2", feature_level: 7, topics: 16 });
release!(written_by_23a17fc2, Release { name: "23a17fc2", feature_level: 8, topics: 19 });

/// Clusters that run 0.6.0, and have not finalized the upgrade to it.
mod written_by_5a6de9b2_at_level_six {
    use super::Release;

    const RELEASE: Release = Release { name: "5a6de9b2/unfinalized", feature_level: 6, topics: 14 };
    release!(@ RELEASE; one_segment_node 0, three_killed_segment_nodes 1);
}

/// Clusters that run 0.7.0, and have not finalized the upgrade to it.
mod written_by_23a17fc2_at_level_seven {
    use super::Release;

    const RELEASE: Release = Release { name: "23a17fc2/unfinalized", feature_level: 7, topics: 16 };
    release!(@ RELEASE; one_segment_node 0, three_killed_segment_nodes 1);
}

async fn assert_opens_without_loss(release: Release, layout: Layout) {
    let Release { name: release, feature_level, topics } = release;
    let mut fixture: Value =
        serde_json::from_slice(&fs::read(layout.file(release, "json")).unwrap()).unwrap();
    // The queues have not chosen a back-off, so they follow the default.
    let queues = fixture["contents"].get_mut("queues").and_then(Value::as_array_mut);
    for queue in queues.into_iter().flatten() {
        queue["config"]["backoff_ms"] = 1000.into();
    }
    let expected = &fixture["contents"];
    let client_state = &fixture["kept"];
    assert_eq!(expected["topics"].as_array().unwrap().len(), topics, "the fixture is complete");
    let mut deployment = Deployment::prepare(Binary::current(), layout);
    unpack(&deployment, &fs::read(layout.file(release, "tar.zst")).unwrap());
    let data = deployment.cluster.nodes[0].data.to_str().unwrap().to_owned();
    deployment.run_json(&format!("inspect --data {data} --engine {}", layout.engine)).await;
    if expected.get("user").is_some() {
        deployment.secure(expected["cluster_id"].as_str());
    }
    if feature_level >= 6 {
        level_six::check_manifests(&deployment).await;
    }

    let opened_ms = now_ms();
    deployment.start_nodes(&Vec::from_iter(0..layout.nodes)).await;
    // The nodes know where they ran, so their unpacked directories look like a clone.
    let is_taken_over = feature_level >= 8;
    if is_taken_over {
        let cluster = deployment.get("/v1/cluster").await["cluster_id"].take();
        deployment.run_json(&format!("recover tier --cluster {}", cluster.as_str().unwrap())).await;
    }
    deployment.cluster.wait_until_healthy().await;
    if feature_level >= 5 {
        level_five::check_repacked(&deployment).await;
    }
    assert_contains(&contents::read_contents(&deployment).await, expected, "contents");
    if feature_level >= FLOOR_LEVEL {
        let level = deployment.get("/v1/cluster").await["feature_level"].take();
        assert_eq!(level, feature_level, "it can be rolled back to that level's release");
    }
    assert_eq!(deployment.compare(&[]).await["differing"], 0);
    for request in idempotent_requests(&deployment, client_state) {
        deployment.send(request).await;
    }
    check_other_content_is_refused(&deployment).await;
    let producer = deployment.call(Method::POST, "/v1/producers", &json!({})).await;
    assert_ne!(producer["producer_id"], client_state["producer_id"]);
    if deployment.is_secure() {
        check_credentials(&deployment, client_state).await;
    }
    if client_state.get("receipt").is_some() {
        unfinished::check_transactions(&deployment).await;
    }
    if feature_level >= 7 {
        level_seven::check_payments(&deployment, &client_state["level_seven"]).await;
    }
    if feature_level >= 8 {
        level_eight::check_keys(&deployment, &client_state["level_eight"]).await;
    }

    // The repeated requests appended nothing, and finishing the upgrade loses nothing.
    let level = deployment.run_json("cluster finalize").await["feature_level"].take();
    assert_eq!(level, FEATURE_LEVEL);
    deployment.stop().await;
    deployment.start().await;
    assert_contains(
        &contents::read_contents(&deployment).await,
        expected,
        "contents after finalize",
    );
    let appended = append(&deployment, "trimmed/records", json!([{ "value": "new" }])).await;
    assert_eq!(appended["offsets"][0]["offset"], 6);
    if let Some(receipt) = client_state.get("receipt") {
        unfinished::check_transactions(&deployment).await;
        unfinished::check_queue(&deployment, receipt).await;
    }
    if feature_level >= 5 {
        level_five::check_repacked(&deployment).await;
        level_five::check_schedule(&deployment, client_state["due_ms"].as_i64().unwrap()).await;
        level_five::check_schemas(&deployment, &client_state["schema"], is_taken_over).await;
    }
    if feature_level == 5 {
        level_five::check_restorable(&deployment).await;
    }
    if feature_level >= 6 {
        level_six::check_jobs(&deployment).await;
        let deleted_topic_id = client_state["deleted_topic_id"].as_str().unwrap();
        level_six::check_ownership(&deployment, deleted_topic_id).await;
    }
    if feature_level >= 7 {
        let kept = &client_state["level_seven"];
        level_seven::check_payments(&deployment, kept).await;
        level_seven::check_reset(&deployment, kept).await;
        level_seven::check_history(&deployment, kept, opened_ms).await;
    }
    if feature_level >= 8 {
        level_eight::check_keys(&deployment, &client_state["level_eight"]).await;
        level_eight::check_version(&deployment, &client_state["level_eight"]).await;
    }
}

/// A key that was stored without a fingerprint must not hide the records of another request.
async fn check_other_content_is_refused(deployment: &Deployment) {
    let request = deployment.request(Method::POST, "/v1/topics/orders/partitions/0/records");
    let request = request.header("idempotency-key", "order-17");
    let response = request.json(&json!({ "records": [{ "value": "other" }] })).send().await;
    assert_eq!(response.unwrap().json::<Value>().await.unwrap()["error_code"], 42209);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_cluster_serves_nothing_while_a_broker_is_absent_until_it_is_finalized() {
    let layout = Layout::ALL[1];
    let mut deployment = Deployment::prepare(Binary::current(), layout);
    unpack(&deployment, &fs::read(layout.file("86fdaec", "tar.zst")).unwrap());
    for node in [0, 1] {
        deployment.cluster.start_node_with(node, deployment.server_command(node));
    }
    let node = deployment.cluster.http(0);
    eventually("the node names the step", async || {
        let response = deployment.request(Method::GET, "/readyz").send().await.ok()?;
        response.text().await.ok()?.contains("ottla cluster finalize").then_some(())
    })
    .await;
    let append = "POST /v1/topics/trimmed/records?timeout_ms=200";
    let records = json!({ "records": [{ "value": "new" }] });
    let (status, refusal) = http::send(node.line(append, &records)).await;
    assert_eq!(status, 503, "{refusal}");
    assert_eq!(deployment.get("/v1/cluster").await["feature_level"], 1);
    let health = deployment.get("/v1/cluster/health").await;
    assert!(health["reasons"].to_string().contains("at feature level 1"), "{health}");

    assert_eq!(deployment.run_json("cluster finalize").await["feature_level"], FLOOR_LEVEL);
    let appended = contents::append(&deployment, "trimmed/records", records["records"].clone());
    assert_eq!(appended.await["offsets"][0]["offset"], 6);
    deployment.start_nodes(&[2]).await;
    deployment.cluster.wait_until_healthy().await;
    assert_eq!(deployment.compare(&[]).await["differing"], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_stop_does_not_raise_the_level_without_the_operator() {
    let layout = Layout::ALL[0];
    let mut deployment = Deployment::prepare(Binary::current(), layout);
    unpack(&deployment, &fs::read(layout.file("86fdaec", "tar.zst")).unwrap());
    // The second start shows that the first, which had all brokers, has changed nothing.
    for is_last in [false, true] {
        deployment.cluster.start_node_with(0, deployment.server_command(0));
        eventually("the node has registered, and names the step", async || {
            let response = deployment.request(Method::GET, "/v1/cluster").send().await.ok()?;
            let cluster: Value = response.json().await.ok()?;
            let is_registered = cluster["brokers"][0]["feature_level"] == FEATURE_LEVEL;
            let ready = deployment.request(Method::GET, "/readyz").send().await.ok()?;
            (is_registered && ready.text().await.ok()?.contains("cluster finalize")).then_some(())
        })
        .await;
        assert_eq!(deployment.get("/v1/cluster").await["feature_level"], 1);
        if !is_last {
            deployment.stop().await;
        }
    }
    assert_eq!(deployment.run_json("cluster finalize").await["feature_level"], FEATURE_LEVEL);
    deployment.cluster.wait_until_healthy().await;
}

pub fn unpack(deployment: &Deployment, archive: &[u8]) {
    let tar = deployment.file("data.tar");
    fs::write(&tar, zstd::decode_all(archive).unwrap()).unwrap();
    let mut extract = Command::new("tar");
    extract.args(["--extract", "--no-same-owner", "--file", &tar]).current_dir(deployment.data());
    assert!(extract.status().unwrap().success());
}

/// Checks that the stored password and token authenticate, and that the stored ACLs apply.
async fn check_credentials(deployment: &Deployment, client_state: &Value) {
    let ca = deployment.file("security/ca.crt");
    let file = deployment.file("credentials");
    let token = client_state["token"]["token"].as_str().unwrap();
    for (secret, topic, is_allowed) in [
        (PASSWORD, "orders", true),
        (token, "orders", true),
        (PASSWORD, "stamped", false),
        ("a wrong password", "orders", false),
    ] {
        fs::write(&file, format!("alice:{secret}")).unwrap();
        let args = ["--ca", &ca, "--credentials", &file, "consume", topic, "--no-follow"];
        let output = deployment.run(&args).await;
        let has_read = output.status.success() && !output.stdout.is_empty();
        assert_eq!(has_read, is_allowed, "{secret} on {topic}: {output:?}");
    }
}

/// Asserts that `actual` equals `expected`, except that its objects may have more fields.
fn assert_contains(actual: &Value, expected: &Value, path: &str) {
    match (actual, expected) {
        (Value::Object(actual), Value::Object(expected)) => {
            for (name, expected) in expected {
                let actual = actual.get(name).unwrap_or_else(|| panic!("{path}.{name} is gone"));
                assert_contains(actual, expected, &format!("{path}.{name}"));
            }
        }
        (Value::Array(actual), Value::Array(expected)) if actual.len() == expected.len() => {
            for (index, (actual, expected)) in actual.iter().zip(expected).enumerate() {
                assert_contains(actual, expected, &format!("{path}[{index}]"));
            }
        }
        _ => assert_eq!(actual, expected, "{path}"),
    }
}
