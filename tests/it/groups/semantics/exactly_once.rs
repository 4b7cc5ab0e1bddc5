//! The manual's recipe for exactly-once processing over HTTP holds when nodes stop and processes
//! are replaced.

use crate::harness::embedded::{Cluster, eventually, stable_leaders};
use crate::harness::http::values;
use crate::http::transactions::stable_page;
use crate::queues::worker::Worker;
use serde_json::{Value, json};

async fn start_with_input_and_output(nodes: u64) -> Cluster {
    let cluster = Cluster::start_with(nodes, stable_leaders).await;
    for topic in ["in", "out"] {
        cluster.client(0).create_topic(topic, json!({})).await;
    }
    cluster
}

/// Joins with the instance id `w1`, and returns the member id.
async fn join_as_static_member(http: &Worker, member_id: Option<&str>) -> String {
    let options = json!({
        "topics": ["in"], "auto_offset_reset": "earliest", "auto_commit": false, "instance_id": "w1", "member_id": member_id,
    });
    http.call("POST groups/g/members", options).await["member_id"].as_str().unwrap().to_owned()
}

async fn poll_one_record(http: &Worker, member: &str) -> Value {
    eventually("a poll returns a record", async || {
        let page =
            http.0.json(&format!("/v1/groups/g/members/{member}/records?max_records=1")).await;
        (!values(&page).is_empty()).then_some(page)
    })
    .await
}

/// Copies the record of a poll, and returns the status of the transaction.
async fn copy(http: &Worker, member: &str, page: &Value) -> u16 {
    let body = json!({
        "records": [{ "topic": "out", "value": values(page)[0] }],
        "group": "g", "member_id": member, "generation": page["generation"],
        "offsets": [{ "topic": "in", "partition": 0, "offset": page["partitions"][0]["next_offset"] }],
    });
    http.try_call("POST transactions", body).await.0
}

#[tokio::test(flavor = "multi_thread")]
async fn a_committed_record_is_not_delivered_again_when_the_node_that_sent_it_stops() {
    let mut cluster = start_with_input_and_output(3).await;
    cluster.client(0).produce("in", &["a", "b"]).await.error_for_status().unwrap();
    let member = join_as_static_member(&Worker(cluster.client(0)), Some("w1")).await;
    let coordinator = cluster.client(0).json("/v1/groups/g").await["coordinator"].as_u64().unwrap();
    let coordinator = usize::try_from(coordinator).unwrap() - 1;
    let other = (coordinator + 1) % 3;

    let http = Worker(cluster.client(other));
    let page = poll_one_record(&http, &member).await;
    assert_eq!((values(&page), copy(&http, &member, &page).await), (vec!["a"], 200));
    cluster.stop_node(other).await;
    assert_eq!(
        values(&poll_one_record(&Worker(cluster.client(coordinator)), &member).await),
        ["b"]
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_process_cannot_commit() {
    for member_id in [Some("w1"), None] {
        let cluster = start_with_input_and_output(1).await;
        let http = Worker(cluster.client(0));
        http.0.produce("in", &["a"]).await.error_for_status().unwrap();
        let old = join_as_static_member(&http, member_id).await;
        let old_page = poll_one_record(&http, &old).await;
        let new = join_as_static_member(&http, member_id).await;
        let new_page = poll_one_record(&http, &new).await;
        assert_ne!((&old, &old_page["delivery"]), (&new, &new_page["delivery"]));
        assert_eq!(copy(&http, &old, &old_page).await, 409, "before its successor");
        assert_eq!(copy(&http, &new, &new_page).await, 200);
        assert_eq!(copy(&http, &old, &old_page).await, 409, "after its successor");
        assert_eq!(values(&stable_page(&http.0, "out", 0).await), ["a"]);
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_that_continues_after_a_rejected_join_fences_its_predecessor() {
    let cluster = start_with_input_and_output(1).await;
    let http = Worker(cluster.client(0));
    http.0.produce("in", &["a"]).await.error_for_status().unwrap();
    let options = json!({ "topics": ["in"], "auto_offset_reset": "earliest", "auto_commit": false, "member_id": "w1" });
    http.call("POST groups/g/members", options.clone()).await;
    let old_page = poll_one_record(&http, "w1").await;
    assert_eq!(http.try_call("POST groups/g/members", options).await.0, 409);
    let new_page = http.0.json("/v1/groups/g/members/w1/records?delivery=0&wait_ms=30000").await;
    assert_eq!(copy(&http, "w1", &new_page).await, 200);
    assert_eq!(copy(&http, "w1", &old_page).await, 409);
    cluster.stop().await;
}
